package main

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// It has the sections that the allocator and the counter need, and two empty functions with the runtime's names.
const emptyModule = moduleHeader + "\x01\x01\x00\x03\x01\x00\x06\x01\x00\x07\x01\x00\x0a\x07\x02\x02\x00\x0b\x02\x00\x0b" +
	"\x00\x34\x04name\x01\x2d\x02\x00\x13runtime.checkAtJump\x01\x15runtime.suspendAtJump"

func TestOnlyAWholeModuleIsAccepted(t *testing.T) {
	for length := range len(emptyModule) + 1 {
		if _, err := completeModule([]byte(emptyModule[:length]), false); (err == nil) != (length == len(emptyModule)) {
			t.Errorf("%d bytes: %v", length, err)
		}
	}
}

func TestOnlyTheNamesAreKeptOfTheCustomSections(t *testing.T) {
	for _, omitNames := range []bool{false, true} {
		module, err := completeModule([]byte(emptyModule+"\x00\x0b\x0ago:buildid"), omitNames)
		if err != nil || bytes.Contains(module, []byte("go:buildid")) || bytes.Contains(module, []byte("runtime.checkAtJump")) == omitNames {
			t.Errorf("%v: %q, %v", omitNames, module[:min(len(module), 200)], err)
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
		if module, err := completeModule(core, false); err == nil {
			if _, err := completeModule(module, false); err != nil || !bytes.HasSuffix(module, importTypes[len(moduleHeader):]) {
				t.Errorf("%x: %v", core, err)
			}
		}
	})
}
