package main

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// goFunction returns a function with two locals of 64 bits. Each segment is a list of words: `jumpN` and `ifN` go to
// a segment, `callN` ends the segment with a call, and `getN` and `setN` use a local.
func goFunction(segments ...string) []byte {
	table := []int{len(segments) - 1}
	for n := range segments {
		table = append(table, n)
	}
	code := slices.Concat(instruction{2, 1, typeI32, 2, 0x7e, opGlobalGet, 0, opLocalSet, 1, opBlock, 0x40, opLoop, 0x40},
		bytes.Repeat([]byte{opBlock, 0x40}, len(segments)), op(opLocalGet, 0), op(opBrTable, table...), op(opEnd))
	for n, segment := range segments {
		loop := len(segments) - 1 - n
		for _, word := range strings.Fields(segment) {
			last := word[len(word)-1] - '0'
			code = append(code, map[string]instruction{
				"jump": {opI32Const, last, opLocalSet, 0, opBr, byte(loop)},
				"if":   {opI32Const, 1, opIf, 0x40, opI32Const, last, opLocalSet, 0, opBr, byte(loop + 1), opEnd},
				"call": {opI32Const, 0, opCall, last, opBrIf, byte(loop + 1)},
				"get":  {opLocalGet, last, opDrop},
				"set":  {opI64Const, 0, opLocalSet, last},
			}[word[:len(word)-1]]...)
		}
		code = append(code, opEnd)
	}
	return sized(append(code, opUnreachable, opEnd, opI32Const, 1, opEnd))
}

// additions names what preemption adds to a function.
func additions(entries []byte, name string) (string, error) {
	p := &preemption{map[int]string{0: name, 3: "main.checked", 4: "runtime.wbMove", 5: "runtime.mallocgc"}, map[int]bool{3: true, 5: true}, 0, 8, 1, 2}
	var found []string
	_, err := rewriteFunctions(entries, func(f *function) {
		p.addTo(f)
		for at, i := range f.code {
			switch {
			case i.is(opCall, 1):
				found = append(found, "check")
			case i.is(opCall, 2):
				found = append(found, "suspend")
			case i[0] == opI32Store+1 && at > 0:
				found = append(found, "save"+string('0'+rune(f.code[at-1].index())))
			case i[0] == opI32Eq && at > 0:
				found = append(found, "except"+string('0'+rune(f.code[at-1].index())))
			}
		}
	})
	return strings.Join(found, " "), err
}

func TestEachKindOfLoopGetsOnlyWhatItNeeds(t *testing.T) {
	for name, one := range map[string]struct {
		want     string
		segments []string
	}{
		"no loop":                  {"", []string{"jump2", "jump3", "jump1", ""}},
		"no call":                  {"check save2 suspend", []string{"set2", "get2 set3 get3 if1", ""}},
		"a call that checks":       {"check", []string{"set2", "get2 call3", "if1", ""}},
		"a conditional call":       {"check suspend", []string{"", "if3", "call3", "if1", ""}},
		"a call of the runtime":    {"check suspend", []string{"", "call5", "if1", ""}},
		"recursion":                {"check", []string{"if2", "call0", ""}},
		"a whole barrier":          {"check suspend", []string{"", "if4", "call4", "", "if1", ""}},
		"a barrier's test last":    {"check except3 except1 suspend", []string{"jump4", "call4", "", "if5", "if3 jump1", ""}},
		"a barrier's stores first": {"check except1 except1 suspend", []string{"jump2", "if6", "if5", "call4", "jump1", "jump1", ""}},
	} {
		if got, err := additions(goFunction(one.segments...), "main.f"); got != one.want || err != nil {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for _, exempt := range []string{"runtime.f", "internal_runtime_maps.f", "syscall.f"} {
		if got, _ := additions(goFunction("", "if1", ""), exempt); got != "" {
			t.Errorf("%s: %q", exempt, got)
		}
	}
}

func FuzzASuspensionAlwaysFollowsACheck(f *testing.F) {
	random := rand.New(rand.NewPCG(8, 4))
	for range 1000 {
		damaged := goFunction("set2", "get2 if4", "call4", "", "if1", "")
		damaged[random.IntN(len(damaged))] = byte(random.Uint32() >> (24 + random.IntN(8)))
		f.Add(damaged)
	}
	f.Fuzz(func(t *testing.T, entries []byte) {
		before, _ := additions(entries, "runtime.f")
		if after, _ := additions(entries, "main.f"); strings.Count(after, "suspend")-strings.Count(before, "suspend") > strings.Count(after, "check") {
			t.Errorf("%x: %s", entries, after)
		}
	})
}
