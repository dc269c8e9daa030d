// So that a goroutine can resume anywhere, Go compiles a function to
//
//	loop  block ... block  local.get 0  br_table  end  CODE  end  CODE ...  end
//
// and each jump to `i32.const N  local.set 0  br LOOP`. That costs an indirect branch and the engine's
// check for interruption. This file makes the entry and the forward jumps direct.

package main

import "slices"

// A dispatch is the start of such a function.
type dispatch struct {
	// The positions of the br_table, and of the instruction before the blocks.
	at, loop int
	blocks   int
	// The block that each value of local 0 leaves. The innermost one is 0.
	table []int
}

func findDispatch(code []instruction) (d dispatch, found bool) {
	d.at = slices.IndexFunc(code, func(i instruction) bool { return i[0] == opBrTable })
	if d.at < 2 || !code[d.at-1].is(opLocalGet, 0) {
		return d, false
	}
	d.table, d.loop = code[d.at].labels(), d.at-2
	for d.loop > 0 && code[d.loop].is(opBlock, emptyBlockType) {
		d.loop--
	}
	d.blocks = d.at - 2 - d.loop
	return d, len(d.table) > 0 && slices.Max(d.table) < d.blocks
}

func bypassTable(code []instruction) {
	d, found := findDispatch(code)
	if !found {
		return
	}
	if code[d.loop].is(opLoop, emptyBlockType) && !redirectJumps(code[d.at:], d.table, d.blocks) {
		code[d.loop] = instruction{opBlock, emptyBlockType}
	}
	code[d.at-1] = slices.Concat(instruction{opLocalGet, 0, opI32Eqz}, op(opBrIf, d.table[0]), code[d.at-1])
}

// isJump reports whether the code ends with a jump to a constant target, given that it ends with a branch to the loop.
func isJump(code []instruction) bool {
	last := len(code) - 1
	return last >= 2 && code[last][0] == opBr && code[last-1].is(opLocalSet, 0) && code[last-2][0] == opI32Const
}

// redirectJumps reports whether a branch to the loop remains. The code begins with the br_table.
func redirectJumps(code []instruction, table []int, blocks int) (loops bool) {
	// The depth of the loop, and how many of the table's blocks are still open.
	depth, open := blocks, blocks
	for i := 1; i < len(code) && depth >= 0; i++ {
		switch kind := code[i][0]; {
		case kind == opBlock || kind == opLoop || kind == opIf:
			depth++
		case kind == opEnd:
			depth--
			open = min(open, depth)
		case slices.Contains(code[i].labels(), depth):
			if isJump(code[:i+1]) {
				if target := blocks - selectedBy(code[i-2], table); target <= open {
					code[i] = op(opBr, depth-target)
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
