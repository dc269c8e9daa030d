// Wasm has no signals with which Go could preempt a goroutine. So loops and recursive functions count their rounds,
// and regularly let the runtime check the time slice; _overlay/std/runtime/euston_preemption.go has its part.
// Once the slice is over, the next check of the stack guard yields. A loop that may reach no such check
// saves its locals and suspends itself, as Go's asynchronous preemption would.

package main

import (
	"bytes"
	"errors"
	"slices"
	"strings"
)

const (
	// A power of two. Each check reads the host's clock.
	roundsPerCheck = 4096

	// Go's calling convention: the place at which a function continues, a copy of the stack pointer, and two globals.
	resumeLocal, stackLocal             = 0, 1
	stackGlobal, gGlobal, scratchGlobal = 0, 2, 3
	// A program counter is this plus the function's position, shifted by resumeBits, plus the value of resumeLocal.
	firstFunctionPC, resumeBits = 0x1000, 16

	// The frame of asyncPreempt has this many words, below its return address.
	savedLocalsMax = 48
)

// The check of the stack guard, at the start of every function with a frame that is not nosplit.
var guardCheck = []byte{opLocalGet, stackLocal, opGlobalGet, gGlobal, opI32WrapI64, opI32Load, 2, 16}

var errNoRuntime = errors.New("it lacks the names of the runtime's functions")

// A preemption has what is known of a module. Its indexes of functions include the imports.
type preemption struct {
	names            map[int]string
	checksGuard      map[int]bool
	imports, counter int
	check, suspend   int
}

func newPreemption(names map[int]string, entries []byte, imports, counter int) (*preemption, error) {
	p := &preemption{names, map[int]bool{}, imports, counter, -1, -1}
	for r, index := (reader{rest: entries}), imports; len(r.rest) > 0; index++ {
		p.checksGuard[index] = bytes.Contains(r.take(r.number()), guardCheck)
		switch names[index] {
		case "runtime.checkAtJump":
			p.check = index
		case "runtime.suspendAtJump":
			p.suspend = index
		}
	}
	if p.check < 0 || p.suspend < 0 {
		return nil, errNoRuntime
	}
	return p, nil
}

// The runtime yields by itself. The adapter's part of package syscall relies on switching only at calls.
func isExempt(name string) bool {
	return strings.HasPrefix(name, "runtime.") || strings.HasPrefix(name, "internal_runtime_") || strings.HasPrefix(name, "syscall.")
}

func (p *preemption) callsBarrier(s segment) bool {
	return slices.ContainsFunc(s.callees, func(callee int) bool {
		name := p.names[callee]
		return strings.HasPrefix(name, "runtime.gcWriteBarrier") || name == "runtime.wbMove" || name == "runtime.wbZero"
	})
}

// canYield leaves out the runtime, whose functions may check the guard only while they hold a lock.
func (p *preemption) canYield(s segment) bool {
	return slices.ContainsFunc(s.callees, func(callee int) bool { return p.checksGuard[callee] && !isExempt(p.names[callee]) })
}

func (p *preemption) addTo(f *function) {
	self := p.imports + f.index
	if len(f.code) < 2 || !f.code[0].is(opGlobalGet, stackGlobal) || !f.code[1].is(opLocalSet, stackLocal) || isExempt(p.names[self]) {
		return
	}
	var entry []instruction
	if flow, ok := readFlow(f.code); ok {
		entry = p.countLoops(f, flow)
	}
	if slices.ContainsFunc(f.code, func(i instruction) bool { return i[0] == opCall && i.index() == self }) {
		entry = slices.Concat(entry, p.count(), []instruction{{opI32Eqz}, {opIf, emptyBlockType}}, p.requestYield(), []instruction{{opEnd}})
	}
	f.code = slices.Insert(f.code, 2, entry...)
}

// count leaves 0 when a check is due.
func (p *preemption) count() []instruction {
	return []instruction{
		op(opGlobalGet, p.counter), {opI32Const, 1}, {opI32Add}, op(opGlobalSet, p.counter),
		op(opGlobalGet, p.counter), constant(opI32Const, roundsPerCheck-1), {opI32And},
	}
}

// requestYield passes a program counter at which no goroutine can be suspended.
func (p *preemption) requestYield() []instruction {
	return []instruction{{opI64Const, 0}, {opGlobalSet, scratchGlobal}, {opI32Const, 0}, op(opCall, p.check), {opDrop}}
}

// countLoops sends the jumps of loops through a new last segment. It returns code for the function's entry.
func (p *preemption) countLoops(f *function, flow flow) (entry []instruction) {
	jumps := flow.repeating(func(segment) bool { return false })
	if len(jumps) == 0 {
		return nil
	}
	// The new block moves the loop one level outward, and takes its depth.
	for _, at := range flow.outward {
		if _, counted := slices.BinarySearchFunc(jumps, at, func(j jump, at int) int { return j.at - at }); !counted {
			f.code[at] = op(f.code[at][0], f.code[at].index()+1)
		}
	}
	last := slices.Concat([]instruction{{opUnreachable}, {opEnd}}, p.count(), []instruction{{opBrIf, 0}})
	if save, restore, ok := transferLocals(f, flow); ok && len(flow.repeating(p.canYield)) > 0 {
		last = slices.Concat(last, p.askToSuspend(f, flow, jumps), save, []instruction{{opI32Const, 0}, op(opCall, p.suspend), {opReturn}})
		// asyncPreempt resumes the function with a higher bit set.
		entry = slices.Concat(
			[]instruction{{opLocalGet, resumeLocal}, {opI32Const, resumeBits}, {opI32ShrU}, {opIf, emptyBlockType}},
			[]instruction{{opLocalGet, resumeLocal}, constant(opI32Const, 1<<resumeBits-1), {opI32And}, {opLocalSet, resumeLocal}},
			restore, []instruction{{opEnd}})
	} else {
		last = slices.Concat(last, p.requestYield(), []instruction{{opBr, 0}})
	}
	f.code = slices.Insert(slices.Insert(f.code, flow.end, last...), flow.loop+1, instruction{opBlock, emptyBlockType})
	return entry
}

// askToSuspend continues the loop unless the runtime wants the goroutine suspended. Go's tables of unsafe points are
// too coarse on Wasm to show the sequences of write barriers, during which a collection must not start or end.
func (p *preemption) askToSuspend(f *function, flow flow, jumps []jump) []instruction {
	code := []instruction{
		constant(opI64Const, uint64(firstFunctionPC+f.index)<<resumeBits), {opGlobalSet, scratchGlobal},
		{opLocalGet, resumeLocal}, op(opCall, p.check), {opI32Eqz}, {opBrIf, 0},
	}
	within := flow.withinBarriers(p.callsBarrier)
	for _, j := range jumps {
		if within[j.to] {
			code = append(code, instruction{opLocalGet, resumeLocal}, f.code[j.at-2], instruction{opI32Eq}, instruction{opBrIf, 0})
		}
	}
	return code
}

// transferLocals returns the code that writes the locals to the place of asyncPreempt's frame, and the code that reads them.
func transferLocals(f *function, flow flow) (save, restore []instruction, ok bool) {
	locals := slices.DeleteFunc(slices.Clone(flow.carried), func(local int) bool { return local <= stackLocal })
	if len(locals) == 0 || len(locals) > savedLocalsMax {
		return nil, nil, len(locals) == 0
	}
	toFrame := []instruction{{opLocalGet, stackLocal}, constant(opI32Const, 8*savedLocalsMax+8), {opI32Sub}, {opLocalSet, stackLocal}}
	save, restore = toFrame, slices.Clone(toFrame)
	for word, local := range locals {
		if local > len(f.locals) || f.locals[local-1] < typeF64 || f.locals[local-1] > typeI32 {
			return nil, nil, false
		}
		// The loads and the stores have the order i32, i64, f32, f64, and the types the reverse.
		kind := typeI32 - f.locals[local-1]
		save = append(save, instruction{opLocalGet, stackLocal}, op(opLocalGet, local), op(opI32Store+kind, 2, 8*word))
		restore = append(restore, instruction{opLocalGet, stackLocal}, op(opI32Load+kind, 2, 8*word), op(opLocalSet, local))
	}
	return save, append(restore, instruction{opGlobalGet, stackGlobal}, instruction{opLocalSet, stackLocal}), true
}
