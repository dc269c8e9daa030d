package main

import (
	"bytes"
	_ "embed"
	"encoding/binary"
	"errors"
	"slices"
)

// An empty module with the types of imports.wit. With that section, a node makes a component of a module.
//
//go:embed imports.wasm
var importTypes []byte

const (
	moduleHeader = "\x00asm\x01\x00\x00\x00"

	typeSection, importSection, functionSection, exportSection, codeSection = 1, 2, 3, 7, 10
)

// The host calls this function (old, old size, alignment, size) for each list and string that it returns.
// Go code cannot run within a host call, so it only advances a cursor, which the caller has set. The cursor
// is at address 4096, which Go's linker reserves for the arguments of GOOS=js.
var allocator = []byte{
	0x00,             // no further locals
	0x41, 0x80, 0x20, // i32.const 4096
	0x41, 0x80, 0x20, 0x28, 0x02, 0x00, // the cursor
	0x20, 0x02, 0x6a, 0x41, 0x01, 0x6b, // + alignment - 1
	0x41, 0x00, 0x20, 0x02, 0x6b, 0x71, // & -alignment
	0x22, 0x00, // local.tee start
	0x20, 0x03, 0x6a, 0x22, 0x01, // + size, local.tee end
	0x36, 0x02, 0x00, // i32.store
	0x20, 0x01, 0x41, 0x01, 0x6b, // end - 1
	0x41, 0x10, 0x76, 0x41, 0x01, 0x6a, // >> 16, + 1
	0x3f, 0x00, 0x6b, 0x22, 0x01, // - memory.size, local.tee missing
	0x41, 0x00, 0x4a, 0x04, 0x40, // if > 0
	0x20, 0x01, 0x40, 0x00, 0x1a, 0x0b, // memory.grow; the host traps if that has failed
	0x20, 0x00, 0x0b, // return start
}

var errMalformed = errors.New("it is not a complete Wasm module")

// completeModule shortens jumps, and adds the allocator and the types of the imports. Go imports only functions.
func completeModule(core []byte) ([]byte, error) {
	rest, ok := bytes.CutPrefix(core, []byte(moduleHeader))
	if !ok {
		return nil, errMalformed
	}
	module, counts, extended := []byte(moduleHeader), map[byte]uint64{}, 0
	for sections := (reader{rest: rest}); len(sections.rest) > 0; {
		id := sections.take(1)[0]
		body := sections.take(sections.number())
		entries := reader{rest: body}
		if counts[id] = entries.number(); entries.failed {
			return nil, errMalformed
		}
		if id == codeSection {
			var err error
			if entries.rest, err = withDirectJumps(entries.rest); err != nil {
				return nil, err
			}
		}
		if entry := allocatorEntry(id, counts); entry != nil {
			body = slices.Concat(number(counts[id]+1), entries.rest, entry)
			extended++
		}
		module = append(append(module, id), sized(body)...)
	}
	if extended != 4 {
		return nil, errMalformed
	}
	return append(module, importTypes[len(moduleHeader):]...), nil
}

func allocatorEntry(section byte, counts map[byte]uint64) []byte {
	const function, i32 = 0x60, 0x7f
	switch section {
	case typeSection:
		return []byte{function, 4, i32, i32, i32, i32, 1, i32}
	case functionSection:
		return number(counts[typeSection])
	case exportSection:
		return slices.Concat(sized([]byte("cabi_import_realloc")), []byte{0}, number(counts[importSection]+counts[functionSection]))
	case codeSection:
		return sized(allocator)
	}
	return nil
}

func number(n uint64) []byte   { return binary.AppendUvarint(nil, n) }
func sized(data []byte) []byte { return append(number(uint64(len(data))), data...) }
