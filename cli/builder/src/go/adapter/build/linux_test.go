package main

import (
	"fmt"
	values "go/constant"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// usesOf returns declarations that compile only if each name of a package has the type and the value that it has on Linux.
func usesOf(p *types.Package) (uses string) {
	text := func(t types.Type) string { return types.TypeString(t, (*types.Package).Name) }
	for _, name := range p.Scope().Names() {
		object, qualified := p.Scope().Lookup(name), p.Name()+"."+name
		switch object := object.(type) {
		case *types.Const:
			if !object.Exported() {
				continue
			} else if text(object.Type()) == "syscall.Errno" || object.Val().Kind() != values.Int {
				uses += fmt.Sprintf("const _ = %s\n", qualified)
			} else {
				uses += fmt.Sprintf("var _ = [1]int{}[%s - (%s)]\n", qualified, object.Val())
			}
		case *types.Func, *types.Var:
			if object.Exported() {
				uses += fmt.Sprintf("var _ %s = %s\n", text(object.Type()), qualified)
			}
		case *types.TypeName:
			if !object.Exported() {
				continue
			}
			uses += fmt.Sprintf("var _ %s\n", qualified)
			if fields, ok := object.Type().Underlying().(*types.Struct); ok {
				for field := range fields.Fields() {
					if kind := text(field.Type()); field.Exported() && !strings.HasPrefix(field.Name(), "X_") && !strings.Contains(kind, "._") {
						uses += fmt.Sprintf("func _(v %s) { var _ %s = v.%s }\n", qualified, kind, field.Name())
					}
				}
			}
			for method := range types.NewMethodSet(types.NewPointer(object.Type())).Methods() {
				if method.Obj().Exported() {
					uses += fmt.Sprintf("func _(v *%s) { var _ %s = v.%s }\n", qualified, text(method.Type()), method.Obj().Name())
				}
			}
		}
	}
	return uses
}

// The toolchain's own copy of x/sys is the module.
func TestEveryNameOfLinuxHasItsTypeAndValue(t *testing.T) {
	dir := t.TempDir()
	check(t, os.CopyFS(dir+"/sys/unix", os.DirFS(filepath.Join(goCommand(t, "env", "GOROOT"), "src/cmd/vendor", unixPath))))
	write(t, dir, files{
		"go.mod":     "module app\ngo 1.26\nrequire golang.org/x/sys v0.0.0\nreplace golang.org/x/sys => ./sys",
		"sys/go.mod": "module golang.org/x/sys\ngo 1.26",
	})
	t.Chdir(dir)
	for name, value := range (files{"GOOS": "linux", "GOARCH": "amd64", "GOFLAGS": "-trimpath", "GOWORK": "off"}) {
		t.Setenv(name, value)
	}
	native := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(goCommand(t, "list", "-export", "-f", "{{.Export}}", path))
	})
	program := "package main\nimport (\"syscall\"; \"time\"; \"unsafe\"; \"" + unixPath + "\"; \"sync\")\nfunc main() {}\n"
	for _, path := range []string{"syscall", unixPath} {
		p, err := native.Import(path)
		check(t, err)
		program += usesOf(p)
	}
	if count := strings.Count(program, "\n"); count < 10_000 {
		t.Fatalf("only %d names", count)
	}
	write(t, ".", files{"main.go": program})
	_, err := buildHere(t, ".")
	check(t, err)
}
