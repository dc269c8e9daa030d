package main

import "slices"

// A function is an entry of the code section.
type function struct {
	// Its position in that section.
	index int
	// The type of each local, without the parameters.
	locals []byte
	code   []instruction
}

// Go has fewer registers than this, and gives each at most one local.
const localsMax = 128

// rewriteFunctions lets rewrite change the code of each function whose instructions are all known.
func rewriteFunctions(entries []byte, rewrite func(*function)) ([]byte, error) {
	r, rewritten := reader{rest: entries}, make([]byte, 0, len(entries)+len(entries)/16)
	for f := new(function); len(r.rest) > 0; f.index++ {
		entry := r.take(r.number())
		body := reader{rest: entry}
		f.locals, f.code = f.locals[:0], f.code[:0]
		for groups := body.number(); groups > 0 && !body.failed && len(f.locals) <= localsMax; groups-- {
			count := min(body.number(), localsMax+1)
			f.locals = append(f.locals, slices.Repeat(body.take(1), int(count))...)
		}
		declarations := entry[:len(entry)-len(body.rest)]
		for len(body.rest) > 0 {
			f.code = append(f.code, body.instruction())
		}
		if !body.failed && len(f.locals) <= localsMax {
			rewrite(f)
			entry = slices.Concat(declarations, []byte(slices.Concat(f.code...)))
		}
		rewritten = append(append(rewritten, number(uint64(len(entry)))...), entry...)
	}
	if r.failed {
		return nil, errMalformed
	}
	return rewritten, nil
}
