package main

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// It has the four sections that the allocator needs, without entries.
const emptyModule = moduleHeader + "\x01\x01\x00\x03\x01\x00\x07\x01\x00\x0a\x01\x00"

func TestOnlyAWholeModuleIsAccepted(t *testing.T) {
	for length := range len(emptyModule) + 1 {
		if _, err := completeModule([]byte(emptyModule[:length])); (err == nil) != (length == len(emptyModule)) {
			t.Errorf("%d bytes: %v", length, err)
		}
	}
}

func FuzzACompletedModuleHasWholeSections(f *testing.F) {
	random := rand.New(rand.NewPCG(6, 4))
	for range 200 {
		damaged := []byte(emptyModule)
		damaged[random.IntN(len(damaged))] = byte(random.Uint32())
		f.Add(damaged)
	}
	f.Fuzz(func(t *testing.T, core []byte) {
		if module, err := completeModule(core); err == nil {
			if _, err := completeModule(module); err != nil || !bytes.HasSuffix(module, importTypes[len(moduleHeader):]) {
				t.Errorf("%x: %v", core, err)
			}
		}
	})
}
