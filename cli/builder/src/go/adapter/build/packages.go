package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A pkg is a result of go list.
type pkg struct {
	ImportPath, Name, Dir            string
	Standard, DepOnly                bool
	GoFiles, IgnoredGoFiles, Imports []string
	Module                           *module
	Error                            *struct{ Err string }
}

type module struct {
	Path, Version, Dir, GoMod string
	Main                      bool
}

func (p *pkg) isOwn() bool { return !p.DepOnly || p.Module != nil && p.Module.Main }

// list returns a program's packages, each after its imports. If it compiles them, Error has the compiler's messages.
func (t *toolchain) list(entry string, compile bool) (all []*pkg, _ error) {
	const fields = "-json=ImportPath,Name,Dir,Standard,DepOnly,GoFiles,IgnoredGoFiles,Imports,Module,Error"
	output, err := t.withOverlay("list", "-e", "-deps", fmt.Sprint("-export=", compile), fields, entry)
	if err != nil {
		return nil, err
	}
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		all = append(all, new(pkg))
		if err := decoder.Decode(all[len(all)-1]); err != nil {
			return nil, err
		}
	}
	first := slices.IndexFunc(all, func(p *pkg) bool { return !p.DepOnly })
	if first < 0 || first != len(all)-1 || all[first].Name != "main" && all[first].Error == nil {
		return nil, fmt.Errorf("the entry %s is not one main package; set `entry` in euston.toml to one such as ./cmd/server", entry)
	}
	return all, nil
}

// importChain tells why a package is in the program.
func importChain(all []*pkg, path string) string {
	chain := path
	for range all {
		var importer *pkg
		for _, p := range all {
			if slices.Contains(p.Imports, path) {
				importer = p
			}
		}
		if importer == nil {
			break
		}
		path = importer.ImportPath
		chain = path + " -> " + chain
	}
	return chain
}

// editableDir returns the directory in which an overlay can change a package. For one in the module cache,
// the overlay's go.mod or go.work replaces its module by a link.
func (t *toolchain) editableDir(p *pkg) (string, error) {
	if p.Module == nil || !t.isCached(p.Dir) {
		return p.Dir, nil
	}
	verb, manifest := "mod", t.env.GOMOD
	if t.env.GOWORK != "" && t.env.GOWORK != "off" {
		verb, manifest = "work", t.env.GOWORK
	}
	name := p.Module.Path + "@" + p.Module.Version
	link, err := filepath.Abs(filepath.Join(".euston/go-modules", strings.NewReplacer("/", "+", "@", "+").Replace(name)))
	if err != nil {
		return "", err
	}
	if err := ensureLink(p.Module.Dir, link); err != nil {
		return "", err
	}
	// The program records this path, so it must be the same in every checkout.
	relative, err := filepath.Rel(filepath.Dir(manifest), link)
	if err != nil {
		return "", err
	}
	if other := t.flags.value("modfile"); other != "" {
		if manifest, err = filepath.Abs(other); err != nil {
			return "", err
		}
	}
	edited, err := t.run(verb, "edit", "-print", "-replace", name+"=./"+relative, t.files.actual(manifest))
	if err != nil {
		return "", err
	}
	// An old module has no go.mod in its directory.
	t.files.Replace[filepath.Join(link, "go.mod")] = p.Module.GoMod
	return link + strings.TrimPrefix(p.Dir, p.Module.Dir), t.files.write(manifest, string(edited))
}

func ensureLink(target, link string) error {
	if current, _ := os.Readlink(link); current == target {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(link), 0o777); err != nil {
		return err
	}
	if err := os.RemoveAll(link); err != nil {
		return err
	}
	return os.Symlink(target, link)
}
