// A connection that stands in for one to a file, for the drivers in _overlay.

package sqlite

import (
	"context"
	"database/sql/driver"
	"fmt"
	"os"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// A Dialect has what differs between drivers.
type Dialect interface {
	// Bind returns an argument for each parameter of a statement. It gets the count of the script's earlier parameters.
	Bind(parameters []string, earlier int, args []driver.NamedValue) ([]driver.NamedValue, error)
	StoreTime(time.Time) driver.Value
	// Load converts a stored value. Its declared type is in upper case.
	Load(value driver.Value, declared string) driver.Value
	// ColumnType gets the column's value in the current row, or in the first before that is read.
	ColumnType(value driver.Value, declared string, isRead bool) ColumnType
	Error(code int, message string) error
}

type ColumnType struct {
	Name string
	Scan reflect.Type
	// 0 if the type has none.
	Length int64
}

// A Conn has its own settings, as a connection to a file does.
type Conn struct {
	core    conn
	dialect Dialect
}

var projectDirectory, _ = os.Getwd()

// The node manages the journal, so these pragmas only report its state.
var journalPragmas = map[string]string{
	"JOURNAL_MODE":       "SELECT 'wal' AS journal_mode",
	"WAL_AUTOCHECKPOINT": "SELECT 0 AS wal_autocheckpoint",
	"WAL_CHECKPOINT":     "SELECT 0 AS busy, 0 AS log, 0 AS checkpointed",
}

func (s *Source) Open(dialect Dialect) (*Conn, error) {
	current, _ := os.Getwd()
	label, err := s.label(os.Getenv("EUSTON_SQLITE_FILES"), projectDirectory, current)
	if err != nil {
		return nil, dialect.Error(cannotOpenCode, fmt.Sprintf("%s: %v", Describe(cannotOpenCode), err))
	}
	c := &Conn{conn{db: databaseNamed(label), settings: settings{}, lockWait: lockWait}, dialect}
	for name := range sessionPragmas {
		c.core.settings[name] = ""
	}
	// This is SQLite's default, but not the node's. A migration that rebuilds a table would delete the rows that refer to it.
	c.core.settings["FOREIGN_KEYS"] = "PRAGMA foreign_keys = 0"
	for _, pragma := range s.Pragmas {
		if err := c.configure("PRAGMA " + pragma); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// configure runs a pragma that is not among the settings only once, because it waits for the open transaction.
func (c *Conn) configure(script string) error {
	if _, isDone := c.core.db.configured.Load(script); isDone {
		return nil
	}
	err := c.do(context.Background(), script)
	if all := split(script); err == nil && len(all) == 1 && c.core.settings.assignedBy(all[0]) == "" {
		c.core.db.configured.Store(script, true)
	}
	return err
}

func (c *Conn) runScript(ctx context.Context, statements []statement, args []driver.NamedValue) (*result, error) {
	earlier := 0
	return c.core.runEach(statements, func(s statement) (*result, error) {
		bound, err := c.dialect.Bind(s.parameters(), earlier, args)
		if earlier += len(bound); err != nil {
			return nil, err
		}
		values := make([]driver.Value, len(bound))
		for i, arg := range bound {
			if moment, ok := arg.Value.(time.Time); ok {
				arg.Value = c.dialect.StoreTime(moment)
			}
			values[i] = storedValue(arg.Value)
			if err := checkText(values[i], arg.Ordinal); err != nil {
				return nil, err
			}
		}
		return c.run(ctx, s, values)
	})
}

func (c *Conn) run(ctx context.Context, s statement, values []driver.Value) (*result, error) {
	pragma, value := s.pragma()
	if report := journalPragmas[pragma]; report != "" {
		s = split(report)[0]
	} else if pragma == "BUSY_TIMEOUT" && value == "" {
		s = split(fmt.Sprintf("SELECT %d AS timeout", c.core.lockWait.Milliseconds()))[0]
	}
	found, err := c.core.run(ctx, s, values)
	c.core.db.types.notice(s)
	if err != nil && err != ctx.Err() {
		return nil, c.failure(s, err)
	}
	if millis, invalid := strconv.Atoi(unquoted(value)); err == nil && pragma == "BUSY_TIMEOUT" && invalid == nil {
		c.core.lockWait = time.Duration(millis) * time.Millisecond
	}
	return found, err
}

// lookUp runs a query of the schema.
func (c *Conn) lookUp(query string, values ...driver.Value) ([]driver.Value, error) {
	found, err := c.core.run(context.Background(), statement{query, []string{"SELECT"}}, values)
	if err != nil {
		return nil, err
	}
	return found.values, nil
}

// failure asks the schema where a message does not determine the code. If that fails, the less specific code applies.
func (c *Conn) failure(s statement, err error) error {
	message, _, _ := strings.Cut(err.Error(), " in "+s.text+" at offset ")
	code := codeOf(message)
	switch verb := s.verb(); {
	case code == uniqueCode:
		_, columns, _ := strings.Cut(message, ": ")
		table, _, _ := strings.Cut(columns, ".")
		key, _ := c.lookUp("SELECT group_concat(?1 || '.' || name, ', ' ORDER BY pk) FROM pragma_table_info(?1) WHERE pk", table)
		if len(key) == 1 && key[0] == columns {
			code = primaryKeyCode
		}
	case code == genericCode && (verb == "INSERT" || verb == "REPLACE" || verb == "UPDATE" || verb == "DELETE"):
		if raising, _ := c.lookUp("SELECT 1 FROM sqlite_schema WHERE type = 'trigger' AND instr(sql, quote(?))", message); len(raising) > 0 {
			code = triggerCode
		}
	}
	return c.dialect.Error(code, message)
}

func (c *Conn) ExecContext(ctx context.Context, script string, args []driver.NamedValue) (driver.Result, error) {
	return c.runScript(ctx, split(script), args)
}

func (c *Conn) QueryContext(ctx context.Context, script string, args []driver.NamedValue) (driver.Rows, error) {
	statements := split(script)
	found, err := c.runScript(ctx, statements, args)
	if err != nil || len(found.columns) == 0 {
		return found, err
	}
	return c.typedRows(statements[len(statements)-1], found)
}

func (c *Conn) Exec(script string, args []driver.Value) (driver.Result, error) {
	return c.ExecContext(context.Background(), script, numbered(args))
}

func (c *Conn) Query(script string, args []driver.Value) (driver.Rows, error) {
	return c.QueryContext(context.Background(), script, numbered(args))
}

func numbered(values []driver.Value) (args []driver.NamedValue) {
	for i, value := range values {
		args = append(args, driver.NamedValue{Ordinal: i + 1, Value: value})
	}
	return args
}

func (c *Conn) do(ctx context.Context, script string) error {
	_, err := c.ExecContext(ctx, script, nil)
	return err
}

// BeginTx ignores the options, as the original drivers do.
func (c *Conn) BeginTx(ctx context.Context, _ driver.TxOptions) (driver.Tx, error) {
	return c, c.do(ctx, "BEGIN")
}

func (c *Conn) Begin() (driver.Tx, error)                  { return c, c.do(context.Background(), "BEGIN") }
func (c *Conn) Commit() error                              { return c.do(context.Background(), "COMMIT") }
func (c *Conn) Rollback() error                            { return c.do(context.Background(), "ROLLBACK") }
func (c *Conn) Ping(ctx context.Context) error             { return c.do(ctx, "SELECT 1") }
func (c *Conn) Prepare(script string) (driver.Stmt, error) { return prepared{c, script}, nil }
func (c *Conn) AutoCommit() bool                           { return len(c.core.levels) == 0 }
func (c *Conn) Close() error                               { return c.core.Close() }
