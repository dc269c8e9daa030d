package main

import (
	"archive/zip"
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

type files = map[string]string

var adapterDir, _ = filepath.Abs("..")

// A library whose only implementation is for Linux, and a program that prints its text.
var (
	library = files{
		"lib.go":       "package lib\nvar Text = text",
		"lib_linux.go": "package lib\nimport \"syscall\"\nconst _, text = syscall.MSG_PEEK, \"from the library\"",
	}
	program = files{
		"go.mod":  "module app\ngo 1.26\nrequire example.com/lib v1.0.0",
		"main.go": "package main\nimport \"example.com/lib\"\nfunc main() { println(lib.Text) }",
	}
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, dir string, all files) {
	for name, text := range all {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o777))
	}
}

func goCommand(t *testing.T, args ...string) string {
	output, err := exec.Command("go", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return strings.TrimSpace(string(output))
}

// enterProject changes to a new copy of the program, whose library comes from a module proxy on disk.
func enterProject(t *testing.T, library files) {
	var archive bytes.Buffer
	writer, dir := zip.NewWriter(&archive), t.TempDir()
	for name, text := range library {
		file, err := writer.Create("example.com/lib@v1.0.0/" + name)
		check(t, err)
		file.Write([]byte(text))
	}
	check(t, writer.Close())
	write(t, dir+"/example.com/lib/@v", files{
		"v1.0.0.zip": archive.String(), "v1.0.0.mod": "module example.com/lib\n", "v1.0.0.info": `{"Version": "v1.0.0"}`,
	})
	for name, value := range (files{"GOPROXY": "file://" + dir, "GOSUMDB": "off", "GOMODCACHE": dir + "/cache", "GOFLAGS": "-modcacherw"}) {
		t.Setenv(name, value)
	}
	write(t, dir+"/my app", program)
	t.Chdir(dir + "/my app")
	goCommand(t, "mod", "tidy")
}

func buildHere(t *testing.T, entry string) (string, error) {
	err := run(options{adapter: adapterDir, work: t.TempDir(), output: "app.wasm"}, []string{entry})
	module, _ := os.ReadFile("app.wasm")
	return string(module), err
}

func TestEveryKindOfProjectIsBuiltWithoutChangesToIt(t *testing.T) {
	built := files{}
	for name, prepare := range map[string]func(*testing.T){
		"module":    func(*testing.T) {},
		"vendor":    func(t *testing.T) { goCommand(t, "mod", "vendor") },
		"workspace": func(t *testing.T) { goCommand(t, "-C", "..", "work", "init", "my app") },
		"downloaded toolchain": func(t *testing.T) {
			root := os.Getenv("GOMODCACHE") + "/toolchain"
			check(t, os.Symlink(goCommand(t, "env", "GOROOT"), root))
			t.Setenv("GOROOT", root)
		},
	} {
		t.Run(name, func(t *testing.T) {
			enterProject(t, library)
			prepare(t)
			before := goCommand(t, "mod", "edit", "-print")
			module, err := buildHere(t, ".")
			check(t, err)
			if !strings.Contains(module, "from the library") || goCommand(t, "mod", "edit", "-print") != before {
				t.Error("the library is missing, or go.mod has changed")
			}
			built[name] = module
		})
	}
	if built["module"] != built["downloaded toolchain"] {
		t.Error("the same source in another directory gave other bytes")
	}
}

func TestADNSServerNeedsNoControlMessages(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, ".", files{
		"go.mod":                "module app\ngo 1.26\nrequire " + dnsPath + " v1.0.0\nreplace " + dnsPath + " => ./dns",
		"main.go":               "package main\nimport \"" + dnsPath + "\"\nfunc main() { println(dns.Text) }",
		"dns/go.mod":            "module " + dnsPath,
		"dns/udp.go":            "//go:build !darwin\n\npackage dns\nvar Text = \"with the messages\"",
		"dns/udp_no_control.go": "//go:build darwin\n\npackage dns\nvar Text = \"without the messages\"",
	})
	module, err := buildHere(t, ".")
	check(t, err)
	if !strings.Contains(module, "without the messages") {
		t.Error("the package has its file for control messages")
	}
}

func TestTheScriptAppliesFlagsOnlyToTheProject(t *testing.T) {
	enterProject(t, files{"lib.go": "//go:build extra\n\npackage lib\nvar Text = \"from the tag\"", "other.go": "//go:build !extra\n\npackage lib\nvar Text int"})
	goCommand(t, "mod", "vendor")
	write(t, ".", files{
		"own overlay": `{"Replace": {"extra.go": "extra.txt"}}`,
		"extra.txt":   "//go:build extra && unix\n\npackage main\nvar version string\nfunc init() { println(\"from the overlay\", version) }",
	})
	t.Setenv("GOFLAGS", `-mod=vendor -tags=other -ldflags=-X=main.version=overridden '-overlay=own overlay'`)
	t.Setenv(flagsVariable, `["-tags", "extra", "-ldflags=-s -X 'main.version=from the flags'"]`)
	t.Setenv("GOOS", "windows")
	output, err := exec.Command("sh", adapterDir+"/build.sh", "--", ".").CombinedOutput()
	module, _ := os.ReadFile(".euston/build/app.wasm")
	for text, want := range map[string]bool{"from the overlay": true, "from the tag": true, "from the flags": true, "\x04name\x01": false} {
		if bytes.Contains(module, []byte(text)) != want {
			t.Errorf("%q: %v: %s", text, err, output)
		}
	}
}

func TestAnotherReleaseIsRefusedByName(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for _, release := range []string{"go1.25.9", "go1.28.0"} {
		write(t, dir, files{"go": "#!/bin/sh\necho " + release})
		output, err := exec.Command("sh", adapterDir+"/build.sh", ".").CombinedOutput()
		if err == nil || !strings.Contains(string(output), release+" is not supported") {
			t.Errorf("%v: %s", err, output)
		}
	}
}

func TestAPackageThatCannotWorkIsNamed(t *testing.T) {
	const withCgo = "package lib\n// Large enough to be the main part of the package, as the bindings of a C library are.\nimport \"C\"\n"
	const withoutCgo, needsCgo = "//go:build !cgo\n\npackage lib\nconst _ = ", "package example.com/lib needs cgo"
	for name, one := range map[string]struct {
		files
		want string
	}{
		"cgo":          {files{"c.go": withCgo}, needsCgo},
		"stub":         {files{"c.go": withCgo, "go.go": withoutCgo + `"requires cgo"`}, needsCgo},
		"optional cgo": {files{"c.go": withCgo, "go.go": withoutCgo + `"slower"`}, ""},
		"other system": {files{"a.go": "package lib\nimport \"syscall\"\nvar _ = syscall.Kqueue"}, "undefined: syscall.Kqueue"},
	} {
		t.Run(name, func(t *testing.T) {
			maps.Copy(one.files, files{"lib.go": "package lib\nvar Text int"})
			enterProject(t, one.files)
			if _, err := buildHere(t, "."); one.want == "" {
				check(t, err)
			} else if err == nil || !strings.Contains(err.Error(), one.want) || !strings.HasSuffix(err.Error(), "app -> example.com/lib") {
				t.Errorf("got %v", err)
			}
			if name == "stub" {
				t.Setenv(stubsVariable, "example.com/lib")
				_, err := buildHere(t, ".")
				check(t, err)
			}
		})
	}
}

func TestAnOwnPackageAvoidsAFailingCallIfItsOtherFilesCompile(t *testing.T) {
	enterProject(t, library)
	for _, one := range []struct{ call, other, want string }{
		{"Flock", "text", "from Linux"}, {"Mount", "text", "from another system"}, {"Mount", "incomplete", "from Linux"},
	} {
		write(t, ".", files{
			"main.go":    "package main\nfunc main() { println(text) }",
			"a_linux.go": "package main\nimport \"syscall\"\nvar _, text = syscall." + one.call + ", \"from Linux\"",
			"other.go":   "//go:build !linux\n\npackage main\nvar " + one.other + " = \"from another system\"",
		})
		if module, err := buildHere(t, "."); err != nil || !strings.Contains(module, one.want) {
			t.Errorf("%v: %v", one, err)
		}
	}
}

func TestADependencyGetsItsLinuxFilesForANameThatItsImporterLacks(t *testing.T) {
	for declaration, use := range map[string]string{"func Text": "lib.Text", "func (Terminal) Text": "lib.Terminal{}.Text"} {
		enterProject(t, files{
			"lib.go":       "package lib\ntype Terminal struct{}",
			"lib_linux.go": "package lib\n" + declaration + `() string { return "from Linux" }`,
		})
		write(t, ".", files{"main.go": "package main\nimport \"example.com/lib\"\nfunc main() { println(" + use + "()) }"})
		if module, err := buildHere(t, "."); err != nil || !strings.Contains(module, "from Linux") {
			t.Errorf("%s: %v", use, err)
		}
	}
}

func TestTheEntryMustBeOneMainPackage(t *testing.T) {
	enterProject(t, library)
	for entry, want := range (files{"example.com/lib": "is not one main package", "./absent": "directory not found"}) {
		if _, err := buildHere(t, entry); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", entry, err)
		}
	}
}
