//go:build go1.26

// Package sqlite3 stands in for github.com/mattn/go-sqlite3, and opens the databases of `sqlite-files`.
package sqlite3

import (
	"cmp"
	"database/sql"
	"database/sql/driver"
	"database/sql/euston/sqlite"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// A build can change it with -X.
var driverName = "sqlite3"

func init() {
	if driverName != "" {
		sql.Register(driverName, new(SQLiteDriver))
	}
}

type SQLiteDriver struct {
	Extensions  []string
	ConnectHook func(*SQLiteConn) error
}

const booleans = "0 1 no yes false true off on"

// The options _PRAGMA and _ALIAS. One without choices takes a number.
var pragmaOptions = []struct{ pragma, alias, choices string }{
	{"busy_timeout", "timeout", ""},
	{"auto_vacuum", "vacuum", "0 1 2 none full incremental"},
	{"cache_size", "", ""},
	{"case_sensitive_like", "cslike", booleans},
	{"foreign_keys", "fk", booleans},
	{"ignore_check_constraints", "", booleans},
	{"journal_mode", "journal", "delete truncate persist memory wal off"},
	{"locking_mode", "locking", "normal"},
	{"query_only", "", booleans},
	{"recursive_triggers", "rt", booleans},
	{"secure_delete", "", "0 no false off"},
	{"synchronous", "sync", "0 1 2 3 off normal full extra"},
}

func takeOptions(source *sqlite.Source) (d dialect, err error) {
	source.Take("_mutex", "no", "full")
	for _, option := range pragmaOptions {
		choices := strings.Fields(option.choices)
		value := cmp.Or(source.Take("_"+cmp.Or(option.alias, option.pragma), choices...), source.Take("_"+option.pragma, choices...))
		if value == "" {
			continue
		}
		if _, err := strconv.Atoi(value); err != nil && len(choices) == 0 {
			return d, fmt.Errorf("invalid _%s: %w", option.pragma, err)
		}
		source.Pragmas = append(source.Pragmas, option.pragma+" = "+value)
	}
	if zone := source.Take("_loc"); strings.EqualFold(zone, "auto") {
		d.zone = time.Local
	} else if zone != "" {
		if d.zone, err = time.LoadLocation(zone); err != nil {
			return d, fmt.Errorf("invalid _loc: %w", err)
		}
	}
	return d, nil
}

func (d *SQLiteDriver) Open(name string) (driver.Conn, error) {
	if len(d.Extensions) > 0 {
		return nil, sqlite.Unsupported("SQLiteDriver.Extensions")
	}
	source, err := sqlite.ParseSource(name)
	if err != nil {
		return nil, err
	}
	conversions, err := takeOptions(source)
	if err != nil {
		return nil, err
	}
	c := new(SQLiteConn)
	if c.Conn, err = source.Open(conversions); err != nil {
		return nil, err
	}
	if d.ConnectHook != nil {
		if err := d.ConnectHook(c); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

type SQLiteConn struct{ *sqlite.Conn }

type missing = sqlite.Unsupported

func (*SQLiteConn) LoadExtension(_, _ string) error            { return missing("LoadExtension") }
func (*SQLiteConn) RegisterAggregator(string, any, bool) error { return missing("RegisterAggregator") }
func (*SQLiteConn) RegisterFunc(string, any, bool) error       { return missing("RegisterFunc") }
func (*SQLiteConn) Serialize(string) ([]byte, error)           { return nil, missing("Serialize") }
func (*SQLiteConn) Deserialize([]byte, string) error           { return missing("Deserialize") }

func (*SQLiteConn) RegisterCollation(string, func(_, _ string) int) error {
	return missing("RegisterCollation")
}

// These cannot return an error.

func (*SQLiteConn) RegisterCommitHook(func() int) { panic(missing("RegisterCommitHook")) }
func (*SQLiteConn) RegisterRollbackHook(func())   { panic(missing("RegisterRollbackHook")) }

func (*SQLiteConn) RegisterAuthorizer(func(_ int, _, _, _ string) int) {
	panic(missing("RegisterAuthorizer"))
}

func (*SQLiteConn) RegisterUpdateHook(func(_ int, _, _ string, _ int64)) {
	panic(missing("RegisterUpdateHook"))
}
