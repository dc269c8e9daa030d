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

	customSection, typeSection, importSection, functionSection = 0, 1, 2, 3
	globalSection, exportSection, codeSection                  = 6, 7, 10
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

type section struct {
	id byte
	// A custom section has the length of its name in place of a count.
	count   uint64
	entries []byte
}

// customName returns "" for any other section.
func (s section) customName() string {
	if s.id != customSection {
		return ""
	}
	return string((&reader{rest: s.entries}).take(s.count))
}

type sections []*section

func readSections(core []byte) (all sections, _ error) {
	rest, ok := bytes.CutPrefix(core, []byte(moduleHeader))
	if !ok {
		return nil, errMalformed
	}
	for r := (reader{rest: rest}); len(r.rest) > 0; {
		id := r.take(1)[0]
		body := reader{rest: r.take(r.number())}
		count := body.number()
		if body.failed {
			return nil, errMalformed
		}
		all = append(all, &section{id, count, body.rest})
	}
	return all, nil
}

// find returns an empty section if the module has none such.
func (all sections) find(id byte, customName string) *section {
	if at := slices.IndexFunc(all, func(s *section) bool { return s.id == id && s.customName() == customName }); at >= 0 {
		return all[at]
	}
	return new(section)
}

// add returns the entry's position.
func (s *section) add(entry []byte) uint64 {
	s.count, s.entries = s.count+1, slices.Concat(s.entries, entry)
	return s.count - 1
}

// completeModule rewrites jumps, and adds the allocator and the types of the imports. Go imports only functions.
func completeModule(core []byte, omitNames bool) ([]byte, error) {
	all, err := readSections(core)
	if err != nil {
		return nil, err
	}
	for _, id := range []byte{typeSection, functionSection, globalSection, exportSection, codeSection} {
		if all.find(id, "").id != id {
			return nil, errMalformed
		}
	}
	imports, code := all.find(importSection, "").count, all.find(codeSection, "")
	counter := all.find(globalSection, "").add([]byte{typeI32, 1, opI32Const, 0, opEnd})
	preemption, err := newPreemption(functionNames(all), code.entries, int(imports), int(counter))
	if err != nil {
		return nil, err
	}
	code.entries, err = rewriteFunctions(code.entries, func(f *function) {
		preemption.addTo(f)
		bypassTable(f.code)
	})
	if err != nil {
		return nil, err
	}
	addAllocator(all, imports)
	module := []byte(moduleHeader)
	for _, s := range all {
		// Of Go's custom sections, a node uses only the names, for the place of a trap. Go's own traces come from its data.
		if s.id == customSection && (omitNames || s.customName() != "name") {
			continue
		}
		count := number(s.count)
		module = append(append(module, s.id), number(uint64(len(count)+len(s.entries)))...)
		module = append(append(module, count...), s.entries...)
	}
	return append(module, importTypes[len(moduleHeader):]...), nil
}

func addAllocator(all sections, imports uint64) {
	const function = 0x60
	kind := all.find(typeSection, "").add([]byte{function, 4, typeI32, typeI32, typeI32, typeI32, 1, typeI32})
	index := imports + all.find(functionSection, "").add(number(kind))
	all.find(exportSection, "").add(slices.Concat(sized([]byte("cabi_import_realloc")), []byte{0}, number(index)))
	all.find(codeSection, "").add(sized(allocator))
}

// functionNames reads the section in which Go's linker has replaced each character but letters, digits and dots by "_".
func functionNames(all sections) map[int]string {
	const subsection = 1
	s, names := all.find(customSection, "name"), map[int]string{}
	r := reader{rest: s.entries[len(s.customName()):]}
	if r.number() == subsection {
		r = reader{rest: r.take(r.number())}
		for r.number(); len(r.rest) > 0; {
			index := int(r.number())
			names[index] = string(r.take(r.number()))
		}
	}
	return names
}

func number(n uint64) []byte   { return binary.AppendUvarint(nil, n) }
func sized(data []byte) []byte { return append(number(uint64(len(data))), data...) }
