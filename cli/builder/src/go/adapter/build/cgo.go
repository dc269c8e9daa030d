package main

import "regexp"

type cgoUse int

const (
	noCgo cgoUse = iota
	// The package provides for builds without cgo.
	optionalCgo
	// It compiles without cgo, but then only returns errors.
	stubWithoutCgo
	requiredCgo
)

var mentionsCgo = regexp.MustCompile(`(?i)\bcgo(\b|_enabled)`)

// classifyCgo compares a package's files for Wasm with those of a native build with cgo.
func classifyCgo(sources []sourceFile, tags []string) cgoUse {
	var cgoBytes, selectedBytes int
	var unconditional, hasFallback, fallbackComplains bool
	for _, file := range sources {
		native := file.isForLinux("amd64", true, tags)
		if file.selected {
			selectedBytes += len(file.text)
			hasFallback = hasFallback || !native
			fallbackComplains = fallbackComplains || !native && file.hasString(mentionsCgo.MatchString)
		} else if native && file.importsC() {
			cgoBytes += len(file.text)
			unconditional = unconditional || !mentionsCgo.MatchString(constraintLine.FindString(file.text))
		}
	}
	switch {
	case cgoBytes == 0:
		return noCgo
	case unconditional && !hasFallback:
		return requiredCgo
	// In a package that is mostly Go, such a message concerns one feature.
	case fallbackComplains && cgoBytes > selectedBytes:
		return stubWithoutCgo
	}
	return optionalCgo
}
