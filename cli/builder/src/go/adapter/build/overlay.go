package main

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// An overlay is what the go command sees in place of files on disk.
type overlay struct {
	work string
	// From a path to the file with its content, or to "" if it is removed.
	Replace map[string]string
}

func newOverlay(work string) *overlay { return &overlay{work, map[string]string{}} }

// include adds the project's own overlay, since the go command takes only one.
func (o *overlay) include(index string) error {
	text, err := os.ReadFile(index)
	if err != nil {
		return err
	}
	var own overlay
	if err := json.Unmarshal(text, &own); err != nil {
		return err
	}
	for path, content := range own.Replace {
		if path, err = filepath.Abs(path); err != nil {
			return err
		}
		o.Replace[path] = content
	}
	return nil
}

func (o *overlay) actual(path string) string {
	if content, ok := o.Replace[path]; ok {
		return content
	}
	return path
}

func (o *overlay) read(path string) (string, error) {
	text, err := os.ReadFile(o.actual(path))
	return string(text), err
}

func (o *overlay) write(path, text string) error {
	// Compiler messages show this name.
	copy := filepath.Join(o.copies(), path)
	if err := os.MkdirAll(filepath.Dir(copy), 0o777); err != nil {
		return err
	}
	o.Replace[path] = copy
	return os.WriteFile(copy, []byte(text), 0o666)
}

func (o *overlay) copies() string { return filepath.Join(o.work, "overlay") }

func (o *overlay) remove(path string) { o.Replace[path] = "" }

// addTree shows the files below one directory, without tests, in another.
func (o *overlay) addTree(from, to string) error {
	return fs.WalkDir(os.DirFS(from), ".", func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".s") {
			o.Replace[filepath.Join(to, name)] = filepath.Join(from, name)
		}
		return err
	})
}

// save returns the argument for -overlay.
func (o *overlay) save() (string, error) {
	text, err := json.Marshal(o)
	if err != nil {
		return "", err
	}
	index := filepath.Join(o.work, "overlay.json")
	return index, os.WriteFile(index, text, 0o666)
}
