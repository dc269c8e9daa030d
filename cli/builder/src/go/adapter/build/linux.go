// Gives the packages syscall and golang.org/x/sys/unix every name that they have on Linux for x86-64, whose
// sizes Go's types have on Wasm too.

package main

import (
	"go/token"
	"path/filepath"
	"slices"
	"strings"
)

const (
	unixPath    = "golang.org/x/sys/unix"
	derivedFile = "euston_derived.go"
)

// Linux's constants always replace those of wasip1, so that a derived one cannot equal another of its kind.
// So do these types, with their methods, and these functions.
var linuxReplaces = strings.Fields("Signal Stat_t Rusage SysProcAttr Dirent direntIno direntReclen direntNamlen")

// linuxNames is what deriving package syscall has found.
type linuxNames struct {
	errnos      errnoMap
	implemented map[string]declaration
	// The derived functions that fail, as in "unix.Mount".
	failing map[string]bool
}

func deriveSyscall(t *toolchain) (*linuxNames, error) {
	tables := t.source("syscall/tables_wasip1.go")
	wasiErrors, err := t.files.read(tables)
	if err != nil {
		return nil, err
	}
	linuxErrors, err := t.files.read(t.source("syscall/zerrors_linux_amd64.go"))
	if err != nil {
		return nil, err
	}
	names := &linuxNames{errnos: newErrnoMap(wasiErrors, linuxErrors), failing: map[string]bool{}}
	if err := t.files.write(tables, names.errnos.withLinuxMessages(wasiErrors, linuxErrors)); err != nil {
		return nil, err
	}
	dir := t.source("syscall")
	wasmFiles, err := parseDir(t.files, dir, "wasip1", "wasm", nil)
	if err != nil {
		return nil, err
	}
	linuxFiles, err := parseDir(t.files, dir, "linux", "amd64", wasmFiles)
	if err != nil {
		return nil, err
	}
	linux := declarationsOf(linuxFiles)
	kept, replaced := partitionPort(declarationsOf(wasmFiles), byName(linux))
	for _, f := range wasmFiles {
		if text := f.without(0, len(f.text), replaced); text != f.text {
			if err := t.files.write(f.path, text); err != nil {
				return nil, err
			}
		}
	}
	names.implemented = byName(kept)
	return names, names.write(t.files, dir, newDerivation("syscall", linux, names.implemented, names.implemented))
}

func partitionPort(port []declaration, linux map[string]declaration) (kept, replaced []declaration) {
	for _, d := range port {
		if d.kind == token.CONST && linux[d.name].kind == token.CONST || slices.Contains(linuxReplaces, d.owner()) {
			replaced = append(replaced, d)
		} else {
			kept = append(kept, d)
		}
	}
	return kept, replaced
}

// deriveUnix completes the directory, in which the overlay has replaced the package's files for Wasm.
func (names *linuxNames) deriveUnix(files *overlay, dir string) error {
	own, err := parseDir(files, dir, "wasip1", "wasm", nil)
	if err != nil {
		return err
	}
	// The package's own files that suit every system are no longer in the overlay.
	linux, err := parseDir(newOverlay(""), dir, "linux", "amd64", nil)
	if err != nil {
		return err
	}
	return names.write(files, dir, newDerivation("unix", declarationsOf(linux), byName(declarationsOf(own)), names.implemented))
}

func (names *linuxNames) write(files *overlay, dir string, d *derivation) error {
	for name := range d.failing {
		names.failing[d.name+"."+name] = true
	}
	return files.write(filepath.Join(dir, derivedFile), names.errnos.renumber(d.source()))
}
