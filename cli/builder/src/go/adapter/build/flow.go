// The control flow of a function in the form that jumps.go describes.

package main

import "slices"

// A segment is the code after the end of one of the table's blocks. It is a basic block of Go's compiler,
// or the part of one up to a call or after it.
type segment struct {
	next    []int
	callees []int
	// The basic block continues in the next segment.
	endsWithCall bool
}

// A jump is the `br` at a position in the code, between two segments.
type jump struct{ at, from, to int }

type flow struct {
	dispatch
	segments []segment
	backward []jump
	// The positions of the branches that go to the loop or leave it, and of the loop's end.
	outward []int
	end     int
	// The locals that a segment reads before it has written them. No other has a value at a jump.
	carried []int
}

// readFlow fails for a function without jumps, and for forms that only assembly has.
func readFlow(code []instruction) (f flow, ok bool) {
	if f.dispatch, ok = findDispatch(code); !ok || !code[f.loop].is(opLoop, emptyBlockType) {
		return f, false
	}
	// The first element stands for the br_table, and is dropped at the end.
	segments := make([]segment, f.blocks+1)
	var written [localsMax + 1]bool
	current, nested := -1, 0
	for f.end = f.at + 1; f.end < len(code); f.end++ {
		i, s := code[f.end], &segments[current+1]
		switch loop := f.blocks - 1 - current + nested; i[0] {
		case opBlock, opLoop, opIf:
			nested++
		case opEnd:
			if nested > 0 {
				nested--
				break
			}
			if loop == 0 {
				f.segments = segments[1:]
				slices.Sort(f.carried)
				return f, true
			}
			last := code[f.end-1][0]
			if last != opBr && last != opReturn && last != opUnreachable {
				s.next, s.endsWithCall = append(s.next, current+1), last == opBrIf
			}
			current, written = current+1, [localsMax + 1]bool{}
		case opCall:
			s.callees = append(s.callees, i.index())
		case opLocalGet, opLocalSet, opLocalTee:
			local := i.index()
			if local > localsMax {
				return f, false
			} else if i[0] != opLocalGet {
				written[local] = written[local] || nested == 0
			} else if !written[local] && !slices.Contains(f.carried, local) {
				f.carried = append(f.carried, local)
			}
		case opBr, opBrIf:
			depth := i.index()
			if depth < nested {
				break
			}
			if depth < loop || depth == loop && !isJump(code[:f.end+1]) || current < 0 {
				return f, false
			}
			if f.outward = append(f.outward, f.end); depth == loop {
				to := selectedBy(code[f.end-2], f.table)
				if s.next = append(s.next, to); to <= current {
					f.backward = append(f.backward, jump{f.end, current, to})
				}
			}
		case opBrTable:
			return f, false
		}
	}
	return f, false
}

// repeating returns the backward jumps that can run again without passing a segment that `avoided` selects.
// Go also jumps backward outside loops.
func (f flow) repeating(avoided func(segment) bool) (jumps []jump) {
	reached := map[int][]bool{}
	for _, j := range f.backward {
		if reached[j.to] == nil {
			reached[j.to] = f.reachable(j.to, avoided)
		}
		if reached[j.to][j.from] {
			jumps = append(jumps, j)
		}
	}
	return jumps
}

func (f flow) reachable(start int, avoided func(segment) bool) []bool {
	reached := make([]bool, len(f.segments))
	for pending := []int{start}; len(pending) > 0; {
		s := pending[len(pending)-1]
		if pending = pending[:len(pending)-1]; !reached[s] && !avoided(f.segments[s]) {
			reached[s], pending = true, append(pending, f.segments[s].next...)
		}
	}
	return reached
}

// withinBarriers returns the segments that begin after a test of the write barrier's flag, and before the
// stores that depend on it. Go compiles these as a test, a block with the barrier, perhaps an empty one without
// it, and the block of the stores.
func (f flow) withinBarriers(callsBarrier func(segment) bool) []bool {
	within, barrier := make([]bool, len(f.segments)), make([]bool, len(f.segments))
	for n, s := range f.segments {
		barrier[n] = callsBarrier(s) || n > 0 && barrier[n-1] && f.segments[n-1].endsWithCall
	}
	for n, s := range f.segments {
		if barrier[n] || slices.ContainsFunc(s.next, func(next int) bool { return barrier[next] }) {
			for _, next := range s.next {
				within[next] = true
			}
		}
	}
	return within
}
