//go:build go1.26

// Package sqlite stands in for modernc.org/sqlite and for its fork by glebarez, and opens the databases of `sqlite-files`.
package sqlite

import (
	"database/sql"
	"database/sql/driver"
	"database/sql/euston/sqlite"
	"fmt"
	"strconv"
)

type (
	Driver             struct{ hooks []ConnectionHookFn }
	ExecQuerierContext = sqlite.ExecQuerier
	ConnectionHookFn   func(conn ExecQuerierContext, dsn string) error
)

var registered Driver

func init() { sql.Register("sqlite", &registered) }

func RegisterConnectionHook(hook ConnectionHookFn)             { registered.RegisterConnectionHook(hook) }
func (d *Driver) RegisterConnectionHook(hook ConnectionHookFn) { d.hooks = append(d.hooks, hook) }

func takeOptions(source *sqlite.Source) (d dialect) {
	source.Pragmas = append(source.Pragmas, source.Options["_pragma"]...)
	source.Take("_pragma")
	if d.timeFormat = source.Take("_time_format", "sqlite"); isGlebarez {
		return dialect{timeFormat: "sqlite"}
	}
	if unit := source.Take("_time_integer_format", "unix", "unix_milli", "unix_micro", "unix_nano"); unit != "" {
		d.timeFormat = unit
	}
	d.numbersAreTimes, _ = strconv.ParseBool(source.Take("_inttotime", "0", "1", "f", "t", "false", "true"))
	return d
}

func (d *Driver) Open(name string) (driver.Conn, error) {
	source, err := sqlite.ParseSource(name)
	if err != nil {
		return nil, err
	}
	c, err := source.Open(takeOptions(source))
	if err != nil {
		return nil, err
	}
	for _, hook := range d.hooks {
		if err := hook(c, name); err != nil {
			c.Close()
			return nil, fmt.Errorf("connection hook: %w", err)
		}
	}
	return c, nil
}

type (
	FunctionContext struct{}

	scalar    = func(*FunctionContext, []driver.Value) (driver.Value, error)
	collation = func(_, _ string) int
)

func RegisterScalarFunction(name string, _ int32, _ scalar) error {
	return sqlite.Unsupported("the Go function " + name + " of RegisterScalarFunction")
}

func RegisterCollationUtf8(name string, _ collation) error {
	return sqlite.Unsupported("the collation " + name + " of RegisterCollationUtf8")
}

func MustRegisterScalarFunction(name string, n int32, f scalar) {
	panic(RegisterScalarFunction(name, n, f))
}
func MustRegisterCollationUtf8(name string, f collation) { panic(RegisterCollationUtf8(name, f)) }

var (
	RegisterDeterministicScalarFunction     = RegisterScalarFunction
	MustRegisterDeterministicScalarFunction = MustRegisterScalarFunction
)
