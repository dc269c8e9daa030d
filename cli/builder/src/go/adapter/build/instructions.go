package main

import "encoding/binary"

const (
	opUnreachable, opReturn, opCall, opDrop = 0x00, 0x0f, 0x10, 0x1a
	opBlock, opLoop, opIf, opEnd            = 0x02, 0x03, 0x04, 0x0b
	opBr, opBrIf, opBrTable                 = 0x0c, 0x0d, 0x0e
	opLocalGet, opLocalSet, opLocalTee      = 0x20, 0x21, 0x22
	opGlobalGet, opGlobalSet                = 0x23, 0x24
	opI32Load, opI32Store                   = 0x28, 0x36
	opI32Const, opI64Const, opI32WrapI64    = 0x41, 0x42, 0xa7
	opI32Eqz, opI32Eq                       = 0x45, 0x46
	opI32Add, opI32Sub, opI32And, opI32ShrU = 0x6a, 0x6b, 0x71, 0x76

	typeI32, typeF64, emptyBlockType = 0x7f, 0x7c, 0x40
)

// A reader of the binary format returns zeros once it has failed.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) take(length uint64) (taken []byte) {
	if length > uint64(len(r.rest)) {
		*r = reader{failed: true}
		return nil
	}
	taken, r.rest = r.rest[:length], r.rest[length:]
	return taken
}

func (r *reader) number() uint64 {
	value, width := binary.Uvarint(r.rest)
	if width <= 0 {
		*r = reader{failed: true}
		return 0
	}
	r.rest = r.rest[width:]
	return value
}

// An instruction is an opcode and its immediates.
type instruction []byte

// instruction knows only those that Go emits by default, and fails at any other. The reader must not be empty.
func (r *reader) instruction() instruction {
	start := r.rest
	var numbers uint64
	switch op := r.take(1)[0]; {
	case op <= 0x01 || op == 0x05 || op == opEnd || op == 0x0f || op == 0x1a || op == 0x1b || 0x45 <= op && op <= 0xc4:
	case op <= opIf || op == opBr || op == opBrIf || op == 0x10 || 0x20 <= op && op <= 0x24 || 0x3f <= op && op <= 0x42:
		numbers = 1
	case op == 0x11 || 0x28 <= op && op <= 0x3e: // call_indirect, loads and stores
		numbers = 2
	case op == opBrTable:
		numbers = min(r.number(), 1<<32) + 1
	case op == 0x43:
		r.take(4)
	case op == 0x44:
		r.take(8)
	case op == 0xfc:
		if kind := r.number(); kind == 10 || kind == 11 { // memory.copy and memory.fill
			numbers = 12 - kind
		} else if kind > 7 {
			*r = reader{failed: true}
		}
	default:
		*r = reader{failed: true}
	}
	for numbers > 0 && !r.failed {
		if next := r.take(1); next != nil && next[0] < 0x80 {
			numbers--
		}
	}
	return start[:len(start)-len(r.rest)]
}

func (i instruction) is(op, immediate byte) bool {
	return len(i) == 2 && i[0] == op && i[1] == immediate
}

// op returns an instruction whose immediates are indexes, depths or offsets.
func op(code byte, immediates ...int) instruction {
	i := instruction{code}
	for _, n := range immediates {
		i = binary.AppendUvarint(i, uint64(n))
	}
	return i
}

// constant takes no negative value.
func constant(code byte, value uint64) instruction {
	i := instruction{code}
	for ; value >= 0x40; value >>= 7 {
		i = append(i, byte(value)|0x80)
	}
	return append(i, byte(value))
}

// index returns the first immediate.
func (i instruction) index() int { return int((&reader{rest: i[1:]}).number() & (1<<30 - 1)) }

// labels returns the depths to which a branch may go, and nothing for another instruction.
func (i instruction) labels() (depths []int) {
	r := reader{rest: i[1:]}
	if i[0] == opBrTable {
		r.number()
	} else if i[0] != opBr && i[0] != opBrIf {
		return nil
	}
	for len(r.rest) > 0 {
		depths = append(depths, int(r.number()&(1<<30-1)))
	}
	return depths
}
