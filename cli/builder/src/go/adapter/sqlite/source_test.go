package sqlite

import (
	"fmt"
	"strings"
	"testing"
)

func labelOf(name string) (string, error) {
	source, err := ParseSource(name)
	if err != nil {
		return "", err
	}
	return source.label(`{"data/a b": "default"}`, "/app", "/app/data")
}

func TestASourceNamesAListedFileOrTheRemedy(t *testing.T) {
	for name, want := range map[string]string{
		"./a b?_txlock=IMMEDIATE":                    "default<nil>",
		"file:///app/data/a%20b?mode=rwc":            "default<nil>",
		"file://localhost/app/data/a b?cache=shared": "default<nil>",
		"a%20b":                `add "/app/data/a%20b" = "db2" to sqlite-files`,
		"file:a b?mode=memory": ":memory:",
		"a b?vfs=unix":         "the option vfs",
		"a b?_txlock=never":    "the option _txlock",
	} {
		if got := fmt.Sprint(labelOf(name)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

func FuzzASourceHasALabelOrAnError(f *testing.F) {
	addRandom(f, "", strings.Split("file:|a b|/|.|?|&|=|%|mode|ro|:memory:", "|"))
	f.Fuzz(func(t *testing.T, name string) {
		if label, err := labelOf(name); (label == "default") != (err == nil) {
			t.Errorf("got %q and %v", label, err)
		}
	})
}
