// The data source names of drivers for files, and the key `sqlite-files`.

package sqlite

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
)

// Unsupported is the name of a call or option that needs SQLite in the program, or its file.
type Unsupported string

func (name Unsupported) Error() string {
	return string(name) + " is not available for a replicated database"
}

func (Unsupported) Unwrap() error { return errors.ErrUnsupported }

// A Source is a parsed data source name.
type Source struct {
	// Empty for a database in memory.
	path string
	// The options that the driver has not taken yet.
	Options url.Values
	// Without the word PRAGMA.
	Pragmas []string
}

// ParseSource takes the options that all drivers share, and those of https://sqlite.org/uri.html.
func ParseSource(name string) (s *Source, err error) {
	name, query, _ := strings.Cut(name, "?")
	name, isURI := strings.CutPrefix(name, "file:")
	s = &Source{path: name}
	if s.Options, err = url.ParseQuery(query); err != nil {
		return nil, err
	}
	// Transactions take turns, which satisfies every value of the last two.
	mode := s.Take("mode", "ro", "rw", "rwc", "memory")
	s.Take("cache", "shared", "private")
	s.Take("_txlock", "deferred", "immediate", "exclusive")
	if isURI {
		if rest, ok := strings.CutPrefix(name, "//localhost/"); ok {
			name = "/" + rest
		}
		if s.path, err = url.PathUnescape(name); mode == "ro" {
			s.Pragmas = []string{"query_only = 1"}
		}
	}
	if s.path == ":memory:" || isURI && mode == "memory" {
		s.path = ""
	}
	return s, err
}

// Take removes an option and returns its value. It leaves a value that is none of the choices, which Open then refuses.
func (s *Source) Take(name string, choices ...string) string {
	value := s.Options.Get(name)
	if len(choices) > 0 && value != "" {
		if value = strings.ToLower(value); !slices.Contains(choices, value) {
			return ""
		}
	}
	s.Options.Del(name)
	return value
}

// label finds the database in the value of EUSTON_SQLITE_FILES, whose relative paths start at the project's directory.
func (s *Source) label(variable, project, current string) (string, error) {
	if names := slices.Sorted(maps.Keys(s.Options)); len(names) > 0 {
		// The value may be a password.
		return "", Unsupported("the option " + names[0] + ", or its value,")
	}
	if s.path == "" {
		return "", errors.New("temporary databases and :memory: are not supported")
	}
	var files map[string]string
	if variable != "" && json.Unmarshal([]byte(variable), &files) != nil {
		return "", errors.New(`EUSTON_SQLITE_FILES must map files to the labels of databases, as in {"app.db": "default"}`)
	}
	wanted := absolute(current, s.path)
	for _, file := range slices.Sorted(maps.Keys(files)) {
		if absolute(project, file) == wanted {
			return files[file], nil
		}
	}
	free := "default"
	for i := 2; slices.Contains(slices.Collect(maps.Values(files)), free); i++ {
		free = fmt.Sprint("db", i)
	}
	if absolute(project, s.path) == wanted {
		wanted = path.Clean(s.path)
	}
	return "", fmt.Errorf("add %q = %q to sqlite-files under [stores] in euston.toml", wanted, free)
}

func absolute(directory, name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(directory, name)
}
