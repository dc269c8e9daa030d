// So that a goroutine can resume anywhere, Go compiles a function to
//
//	loop  block ... block  local.get 0  br_table  end  CODE  end  CODE ...  end
//
// and each jump to `i32.const N  local.set 0  br LOOP`. That costs an indirect branch and the engine's
// check for interruption. This file makes the entry and the forward jumps direct.

package main

import "slices"

const emptyBlockType = 0x40

// withDirectJumps rewrites the entries of a code section.
func withDirectJumps(functions []byte) ([]byte, error) {
	r, rewritten := reader{rest: functions}, make([]byte, 0, len(functions)+len(functions)/16)
	var code []instruction
	for len(r.rest) > 0 {
		function := r.take(r.number())
		body := reader{rest: function}
		for groups := body.number(); groups > 0 && !body.failed; groups-- {
			body.number()
			body.take(1)
		}
		locals := function[:len(function)-len(body.rest)]
		for code = code[:0]; len(body.rest) > 0; {
			code = append(code, body.instruction())
		}
		if !body.failed {
			bypassTable(code)
			function = slices.Concat(locals, []byte(slices.Concat(code...)))
		}
		rewritten = append(append(rewritten, number(uint64(len(function)))...), function...)
	}
	if r.failed {
		return nil, errMalformed
	}
	return rewritten, nil
}

func bypassTable(code []instruction) {
	at := slices.IndexFunc(code, func(i instruction) bool { return i[0] == opBrTable })
	if at < 2 || !code[at-1].is(opLocalGet, 0) || len(code[at].labels()) == 0 {
		return
	}
	table, loop := code[at].labels(), at-2
	for loop > 0 && code[loop].is(opBlock, emptyBlockType) {
		loop--
	}
	blocks := at - 2 - loop
	if slices.Max(table) >= blocks {
		return
	}
	if code[loop].is(opLoop, emptyBlockType) && !redirectJumps(code[at:], table, blocks) {
		code[loop] = instruction{opBlock, emptyBlockType}
	}
	code[at-1] = slices.Concat(instruction{opLocalGet, 0, opI32Eqz, opBrIf}, number(uint64(table[0])), code[at-1])
}

// redirectJumps reports whether a branch to the loop remains. The code begins with the br_table.
func redirectJumps(code []instruction, table []int, blocks int) (loops bool) {
	// The depth of the loop, and how many of the table's blocks are still open.
	depth, open := blocks, blocks
	for i := 1; i < len(code) && depth >= 0; i++ {
		switch op := code[i][0]; {
		case op == opBlock || op == opLoop || op == opIf:
			depth++
		case op == opEnd:
			depth--
			open = min(open, depth)
		case slices.Contains(code[i].labels(), depth):
			if op == opBr && code[i-1].is(opLocalSet, 0) && code[i-2][0] == opI32Const {
				if target := blocks - selectedBy(code[i-2], table); target <= open {
					code[i] = append(instruction{opBr}, number(uint64(depth-target))...)
					continue
				}
			}
			loops = true
		}
	}
	return loops
}

// The last entry is the default, which a negative constant selects too.
func selectedBy(constant instruction, table []int) int {
	last, r := len(table)-1, reader{rest: constant[1:]}
	if constant[len(constant)-1]&0x40 != 0 {
		return table[last]
	}
	return table[min(r.number(), uint64(last))]
}
