// The top-level declarations of a package for one system, without type checking.

package main

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

type parsedFile struct {
	path, text string
	syntax     *ast.File
	// By the name that the file uses.
	imports map[string]string
}

func parseFile(name, text string) (*parsedFile, error) {
	syntax, err := parser.ParseFile(token.NewFileSet(), name, text, 0)
	if err != nil {
		return nil, err
	}
	f := &parsedFile{name, text, syntax, map[string]string{}}
	for _, one := range syntax.Imports {
		imported, _ := strconv.Unquote(one.Path.Value)
		if one.Name != nil {
			f.imports[one.Name.Name] = imported
		} else {
			f.imports[path.Base(imported)] = imported
		}
	}
	return f, nil
}

// parseDir reads the files of a directory that a build for the system selects, except those that `skip` has.
func parseDir(files *overlay, dir, system, arch string, skip []*parsedFile) (parsed []*parsedFile, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	paths := map[string]bool{}
	for _, entry := range entries {
		paths[filepath.Join(dir, entry.Name())] = true
	}
	for path, content := range files.Replace {
		if filepath.Dir(path) == dir {
			paths[path] = content != ""
		}
	}
	for _, f := range skip {
		paths[f.path] = false
	}
	context := build.Context{
		GOOS: system, GOARCH: arch, Compiler: "gc", ReleaseTags: build.Default.ReleaseTags,
		OpenFile: func(path string) (io.ReadCloser, error) { return os.Open(files.actual(path)) },
	}
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		if !paths[path] || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			continue
		}
		if matches, err := context.MatchFile(dir, filepath.Base(path)); err != nil {
			return nil, err
		} else if !matches {
			continue
		}
		text, err := files.read(path)
		if err != nil {
			return nil, err
		}
		f, err := parseFile(path, text)
		if err != nil {
			return nil, err
		}
		parsed = append(parsed, f)
	}
	return parsed, nil
}

func (f *parsedFile) span(node ast.Node) (start, end int) {
	return int(node.Pos() - f.syntax.FileStart), int(node.End() - f.syntax.FileStart)
}

func (f *parsedFile) source(node ast.Node) string {
	start, end := f.span(node)
	return f.text[start:end]
}

// A declaration has one name. That of a method is its type's, a dot, and its own.
type declaration struct {
	*parsedFile
	name string
	kind token.Token
	// A *ast.FuncDecl or *ast.TypeSpec, or the *ast.ValueSpec of a variable, or the name of a constant.
	node ast.Node
	// What encloses a node that is not a function.
	group *ast.GenDecl
}

func declarationsOf(files []*parsedFile) (all []declaration) {
	for _, f := range files {
		for _, top := range f.syntax.Decls {
			if function, ok := top.(*ast.FuncDecl); ok {
				name := function.Name.Name
				if function.Recv != nil && len(function.Recv.List) == 1 {
					name = strings.TrimPrefix(f.source(function.Recv.List[0].Type), "*") + "." + name
				}
				all = append(all, declaration{f, name, token.FUNC, function, nil})
				continue
			}
			group := top.(*ast.GenDecl)
			for _, spec := range group.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					all = append(all, declaration{f, spec.Name.Name, token.TYPE, spec, group})
				case *ast.ValueSpec:
					for _, name := range spec.Names {
						if group.Tok == token.CONST {
							all = append(all, declaration{f, name.Name, token.CONST, name, group})
						} else {
							all = append(all, declaration{f, name.Name, token.VAR, spec, group})
						}
					}
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(d declaration) bool { return d.name == "_" || d.name == "init" })
}

func byName(all []declaration) map[string]declaration {
	named := make(map[string]declaration, len(all))
	for _, d := range all {
		named[d.name] = d
	}
	return named
}

// owner returns a method's type, or else the name.
func (d declaration) owner() string {
	owner, _, _ := strings.Cut(d.name, ".")
	return owner
}

// references returns the names from outside a node that it uses, with a dot before each field and method,
// and the names of the imports that it uses.
func (f *parsedFile) references(node ast.Node) (names, imports []string) {
	var visit func(ast.Node) bool
	visit = func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok && x.Obj == nil && f.imports[x.Name] != "" {
				imports = append(imports, x.Name)
			} else {
				ast.Inspect(n.X, visit)
			}
			names = append(names, "."+n.Sel.Name)
			return false
		case *ast.KeyValueExpr:
			// A key that is a name is a field or a constant.
			if _, ok := n.Key.(*ast.Ident); ok {
				ast.Inspect(n.Value, visit)
				return false
			}
		case *ast.Ident:
			if n.Obj == nil || n.Obj.Pos() < node.Pos() || n.Obj.Pos() >= node.End() {
				names = append(names, n.Name)
			}
		}
		return true
	}
	ast.Inspect(node, visit)
	return names, imports
}

// types has an element for each parameter or result.
func (f *parsedFile) types(fields *ast.FieldList) (all []string) {
	if fields != nil {
		for _, field := range fields.List {
			all = append(all, slices.Repeat([]string{f.source(field.Type)}, max(len(field.Names), 1))...)
		}
	}
	return all
}

// without returns the source of a node, or of the file, with "_" for the names of some constants, and nothing
// for some other declarations. Those must be in the order of the source. Line numbers stay.
func (f *parsedFile) without(start, end int, omitted []declaration) string {
	var text strings.Builder
	for _, d := range omitted {
		node := d.node
		if d.kind != token.CONST && d.group != nil && !d.group.Lparen.IsValid() {
			node = d.group
		}
		if from, to := f.span(node); d.parsedFile == f && start <= from && to <= end {
			text.WriteString(f.text[start:from] + strings.Repeat("\n", strings.Count(f.text[from:to], "\n")))
			if start = to; d.kind == token.CONST {
				text.WriteString("_")
			}
		}
	}
	return text.String() + f.text[start:end]
}
