package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// A toolchain runs the go command that the project selects, for Wasm and with an overlay.
type toolchain struct {
	env   struct{ GOROOT, GOMODCACHE, GOMOD, GOWORK, GOFLAGS, GOVERSION string }
	flags map[string]string
	files *overlay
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
	t.flags = parseFlags(t.env.GOFLAGS)
	if own := t.flags["overlay"]; own != "" {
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

var flagPattern = regexp.MustCompile(`"([^"]*)"|'([^']*)'|(\S+)`)

// parseFlags splits GOFLAGS, in which quotes may enclose a whole flag.
func parseFlags(text string) map[string]string {
	flags := map[string]string{}
	for _, match := range flagPattern.FindAllStringSubmatch(text, -1) {
		name, value, _ := strings.Cut(match[1]+match[2]+match[3], "=")
		flags[strings.TrimLeft(name, "-")] = value
	}
	return flags
}

func (t *toolchain) tags() []string {
	return strings.Fields(strings.ReplaceAll(t.flags["tags"], ",", " "))
}

func (t *toolchain) withOverlay(verb string, args ...string) ([]byte, error) {
	index, err := t.files.save()
	if err != nil {
		return nil, err
	}
	// The same source must give the same bytes, or each deployment would replace the pods.
	flags := []string{verb, "-overlay", index, "-trimpath"}
	if _, chosen := t.flags["buildvcs"]; !chosen {
		flags = append(flags, "-buildvcs=false")
	}
	return t.run(append(flags, args...)...)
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
