package main

import (
	"go/build"
	"go/build/constraint"
	"go/parser"
	"go/scanner"
	"go/token"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A sourceFile is a Go file of a package, whether or not this build selects it.
type sourceFile struct {
	name, text string
	selected   bool
}

func readSources(files *overlay, p *pkg) (sources []sourceFile, _ error) {
	for i, name := range slices.Concat(p.GoFiles, p.IgnoredGoFiles) {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := files.read(filepath.Join(p.Dir, name))
		if err != nil {
			return nil, err
		}
		sources = append(sources, sourceFile{name, text, i < len(p.GoFiles)})
	}
	return sources, nil
}

// isForLinux reports whether a build for Linux selects the file.
func (f sourceFile) isForLinux(arch string, cgo bool, tags []string) bool {
	context := build.Context{
		GOOS: "linux", GOARCH: arch, Compiler: "gc", CgoEnabled: cgo, BuildTags: tags, ReleaseTags: build.Default.ReleaseTags,
		OpenFile: func(string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(f.text)), nil },
	}
	matches, err := context.MatchFile("", f.name)
	return err == nil && matches && (cgo || !f.importsC())
}

func (f sourceFile) importsC() bool {
	parsed, _ := parser.ParseFile(token.NewFileSet(), f.name, f.text, parser.ImportsOnly)
	for _, one := range parsed.Imports {
		if one.Path.Value == `"C"` {
			return true
		}
	}
	return false
}

func (f sourceFile) hasString(matches func(string) bool) bool {
	var tokens scanner.Scanner
	tokens.Init(token.NewFileSet().AddFile(f.name, -1, len(f.text)), []byte(f.text), nil, 0)
	for {
		switch _, kind, literal := tokens.Scan(); kind {
		case token.EOF:
			return false
		case token.STRING:
			if value, err := strconv.Unquote(literal); err == nil && matches(value) {
				return true
			}
		}
	}
}

var (
	constraintLine = regexp.MustCompile(`(?m)^//(go:build| *\+build)\b.*`)
	// The suffix hides one such as _linux.
	enabledSuffix = "_euston.go"
)

// withoutConstraints keeps only a Go version, which selects the file's language version.
func withoutConstraints(text string) string {
	parsed, _ := parser.ParseFile(token.NewFileSet(), "", text, parser.PackageClauseOnly)
	end := max(int(parsed.Package)-1, 0)
	return constraintLine.ReplaceAllStringFunc(strings.TrimPrefix(text[:end], "\uFEFF"), func(line string) string {
		if parsed, err := constraint.Parse(line); err == nil && constraint.IsGoBuild(line) && constraint.GoVersion(parsed) != "" {
			return "//go:build " + constraint.GoVersion(parsed)
		}
		return "//"
	}) + text[end:]
}

// enableFile adds a file to the build whatever its name and its constraints are.
func enableFile(files *overlay, path string) error {
	text, err := files.read(path)
	if err != nil {
		return err
	}
	return files.write(enabledPath(path), withoutConstraints(text))
}

func enabledPath(path string) string {
	dir, name := filepath.Split(strings.TrimSuffix(path, ".go"))
	return dir + strings.ReplaceAll(name, ".", "_") + enabledSuffix
}
