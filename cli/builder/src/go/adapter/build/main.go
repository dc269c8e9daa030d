// Build compiles an unchanged Go program for Euston. build.sh starts it; cli/builder/README.md has the method.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

type options struct {
	adapter, work, output string
	test, vet             bool
}

func main() {
	var o options
	flag.StringVar(&o.adapter, "adapter", "", "the adapter's directory")
	flag.StringVar(&o.work, "work", "", "a directory for temporary files")
	flag.StringVar(&o.output, "o", ".euston/build/app.wasm", "the file to write")
	flag.BoolVar(&o.test, "test", false, "build the package's tests")
	flag.BoolVar(&o.vet, "vet", false, "run go vet with these arguments on the changed standard library")
	flag.Parse()
	if err := run(o, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(o options, args []string) error {
	tool, err := newToolchain(o.work)
	if err != nil {
		return err
	}
	if err := adaptStandardLibrary(tool, o.adapter); err != nil {
		return err
	}
	if o.vet {
		_, err := tool.withOverlay("vet", args...)
		return err
	}
	if len(args) != 1 {
		return errors.New("name one main package, such as ./cmd/server")
	}
	entry, core := packagePattern(args[0]), filepath.Join(o.work, "core.wasm")
	if o.test {
		_, err = tool.withOverlay("test", "-c", "-vet=off", "-o", core, entry)
	} else if err = adaptPackages(tool, o.adapter, entry); err == nil {
		_, err = tool.withOverlay("build", "-o", core, entry)
	}
	if err != nil {
		return err
	}
	return writeModule(core, o.output, tool.flags.omitsNames())
}

// packagePattern also accepts a directory without "./", which Go would take for an import path.
func packagePattern(entry string) string {
	if info, err := os.Stat(entry); err == nil && info.IsDir() && filepath.IsLocal(entry) || strings.HasPrefix(entry, "-") {
		return "./" + filepath.Clean(entry)
	}
	return entry
}

func writeModule(core, output string, omitNames bool) error {
	module, err := os.ReadFile(core)
	if err != nil {
		return err
	}
	if module, err = completeModule(module, omitNames); err != nil {
		return fmt.Errorf("cannot use what Go has built (does GOFLAGS set -buildmode?): %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(output), 0o777); err != nil {
		return err
	}
	partial := fmt.Sprintf("%s.%d", output, os.Getpid())
	defer os.Remove(partial)
	if err := os.WriteFile(partial, module, 0o666); err != nil {
		return err
	}
	return os.Rename(partial, output)
}
