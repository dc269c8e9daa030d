package main

import "path/filepath"

// The SQLite drivers that open replicated databases, and their directories in _overlay. A later file replaces an earlier one.
var replacedDrivers = map[string][]string{
	"github.com/mattn/go-sqlite3":   {"mattn"},
	"modernc.org/sqlite":            {"modernc"},
	"modernc.org/sqlite/lib":        {"modernc-lib"},
	"github.com/glebarez/go-sqlite": {"modernc", "glebarez"},
}

// addDriverPackage puts it into the standard library, so that go.mod needs no entry for it.
func addDriverPackage(t *toolchain, adapter string) error {
	return t.files.addTree(filepath.Join(adapter, "sqlite"), t.source("database/sql/euston/sqlite"))
}

// addDriver registers the driver "euston" in database/sql.
func addDriver(t *toolchain, adapter string) error {
	if err := addDriverPackage(t, adapter); err != nil {
		return err
	}
	if err := t.files.addTree(filepath.Join(adapter, "_overlay/sql"), t.source("database/sql")); err != nil {
		return err
	}
	return prologue("database/sql/convert.go", "convertAssignRows", "if sqliteTime(dest, src) { return nil }").apply(t)
}

// replaceDrivers leaves a permitted stub, with which the program needs no database.
func (a *adaptation) replaceDrivers(all []*pkg) (found bool, _ error) {
	for _, p := range all {
		overlays := replacedDrivers[p.ImportPath]
		if overlays == nil || p.Dir == "" || a.choices[p.ImportPath] != nil || allowsStub(p) {
			continue
		}
		found, a.choices[p.ImportPath] = true, new(choice)
		if _, err := a.replace(p, overlays...); err != nil {
			return false, err
		}
		if err := addDriverPackage(a.toolchain, a.adapter); err != nil {
			return false, err
		}
	}
	return found, nil
}
