package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// A toolchain runs the go command that the project selects, for Wasm and with an overlay.
type toolchain struct {
	env struct{ GOROOT, GOMODCACHE, GOMOD, GOWORK, GOFLAGS, GOVERSION string }
	// Those of GOFLAGS and then the project's, and the latter alone.
	flags, projectFlags buildFlags
	files               *overlay
	// Set by adaptStandardLibrary.
	linux *linuxNames
}

func newToolchain(work string) (*toolchain, error) {
	t := &toolchain{files: newOverlay(work)}
	command := exec.Command("go", "env", "-json", "GOROOT", "GOMODCACHE", "GOMOD", "GOWORK", "GOFLAGS", "GOVERSION")
	command.Stderr = os.Stderr
	text, err := command.Output()
	if err == nil {
		err = json.Unmarshal(text, &t.env)
	}
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	if t.projectFlags, err = parseProjectFlags(os.Getenv(flagsVariable)); err != nil {
		return nil, err
	}
	t.flags = append(parseGOFLAGS(t.env.GOFLAGS), t.projectFlags...)
	if own := t.flags.value("overlay"); own != "" {
		if err := t.files.include(own); err != nil {
			return nil, fmt.Errorf("cannot read the overlay in GOFLAGS: %w", err)
		}
	}
	if t.isCached(t.env.GOROOT) {
		link := filepath.Join(work, "goroot")
		err = os.Symlink(t.env.GOROOT, link)
		t.env.GOROOT = link
	}
	return t, err
}

// isCached reports whether a path is in the module cache. Go accepts overlays there only through a link.
func (t *toolchain) isCached(path string) bool {
	relative, err := filepath.Rel(t.env.GOMODCACHE, path)
	return err == nil && filepath.IsLocal(relative)
}

func (t *toolchain) source(name string) string { return filepath.Join(t.env.GOROOT, "src", name) }

func (t *toolchain) withOverlay(verb string, args ...string) ([]byte, error) {
	index, err := t.files.save()
	if err != nil {
		return nil, err
	}
	// The same source must give the same bytes, or each deployment would replace the pods.
	flags := []string{verb, "-overlay", index, "-trimpath"}
	if t.flags.value("buildvcs") == "" {
		flags = append(flags, "-buildvcs=false")
	}
	return t.run(slices.Concat(flags, t.projectFlags.arguments(), t.flags.keepingNames().arguments(), args)...)
}

func (t *toolchain) run(args ...string) ([]byte, error) {
	command := exec.Command(filepath.Join(t.env.GOROOT, "bin", "go"), args...)
	command.Env = append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0", "GOTOOLCHAIN=local", "GOROOT="+t.env.GOROOT)
	command.Stderr = os.Stderr
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w", args[0], err)
	}
	return output, nil
}
