package main

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"testing"
)

func withDirectJumps(functions []byte) ([]byte, error) {
	return rewriteFunctions(functions, func(f *function) { bypassTable(f.code) })
}

// entry returns an entry of the code section, without locals.
func entry(code string) []byte {
	body, _ := hex.DecodeString("00" + strings.ReplaceAll(code, " ", ""))
	return sized(body)
}

// Three blocks, and a table that selects the end of each.
const (
	blocks, table = "0240 0240 0240", "2000 0e02000102 0b"
	before, after = "0340" + blocks + table, blocks + "2000 45 0d00" + table
)

var jumpCases = map[string][2]string{
	"forward, within an if": {before + "0440 4102 2100 0c03 0b 0b 0b 0b 0b", "0240" + after + "0440 4102 2100 0c02 0b 0b 0b 0b 0b"},
	"backward":              {before + "0b 0440 4101 2100 0c02 0b 0b 0b 0b", "0340" + after + "0b 0440 4101 2100 0c02 0b 0b 0b 0b"},
	"computed":              {before + "2001 2100 0c02 0b 0b 0b 0b", "0340" + after + "2001 2100 0c02 0b 0b 0b 0b"},
	"within a constant":     {before + "44 410221000c020000 0b 0b 0b 0b", "0240" + after + "44 410221000c020000 0b 0b 0b 0b"},
	"unknown instruction":   {before + "fd 4102 2100 0c02 0b 0b 0b 0b", before + "fd 4102 2100 0c02 0b 0b 0b 0b"},
}

func TestOnlyConstantForwardJumpsBecomeDirect(t *testing.T) {
	for name, pair := range jumpCases {
		if got, err := withDirectJumps(entry(pair[0])); err != nil || !bytes.Equal(got, entry(pair[1])) {
			t.Errorf("%s: %x, %v", name, got, err)
		}
	}
}

func FuzzASecondRewriteChangesNothing(f *testing.F) {
	random := rand.New(rand.NewPCG(6, 4))
	for range 500 {
		damaged := entry(jumpCases["forward, within an if"][0])
		damaged[random.IntN(len(damaged))] = byte(random.Uint32() >> (24 + random.IntN(8)))
		f.Add(damaged)
	}
	f.Fuzz(func(t *testing.T, functions []byte) {
		if once, err := withDirectJumps(functions); err == nil {
			if twice, err := withDirectJumps(once); err != nil || !bytes.Equal(once, twice) {
				t.Errorf("%x: %v", functions, err)
			}
		}
	})
}
