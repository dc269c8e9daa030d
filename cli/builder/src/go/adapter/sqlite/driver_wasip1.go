// Package sqlite is the database/sql driver for the replicated database.
package sqlite

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"time"
	"unicode/utf8"
)

// Driver takes a database's label, such as "default", as the data source.
type Driver struct{}

func (Driver) Open(label string) (driver.Conn, error) {
	if !utf8.ValidString(label) {
		return nil, errors.New("the database's name is not valid UTF-8")
	}
	db := databaseNamed(label)
	return &conn{db: db, settings: db.settings, lockWait: lockWait}, nil
}

type conn struct {
	db       *database
	settings settings
	lockWait time.Duration
	// See levelsAfter. The connection has the database's turn while this is not empty.
	levels   []string
	readOnly bool
}

func (c *conn) runScript(ctx context.Context, script string, args []driver.NamedValue) (*result, error) {
	statements := split(script)
	if len(args) > 0 && len(statements) != 1 {
		return nil, errors.New("a call with arguments must have exactly one statement")
	}
	return c.runEach(statements, func(s statement) (*result, error) {
		values, err := s.bind(args)
		if err != nil {
			return nil, err
		}
		return c.run(ctx, s, values)
	})
}

// runEach returns the last statement's result.
func (c *conn) runEach(statements []statement, run func(statement) (*result, error)) (last *result, err error) {
	for _, s := range statements {
		if !utf8.ValidString(s.text) {
			return nil, errors.New("the statement is not valid UTF-8")
		}
	}
	last, wasOpen := new(result), len(c.levels) > 0
	for _, s := range statements {
		if last, err = run(s); err != nil {
			// A transaction that the script began would block all other connections.
			if !wasOpen {
				c.abandon()
			}
			return nil, err
		}
	}
	return last, nil
}

func (c *conn) run(ctx context.Context, s statement, values []driver.Value) (*result, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	wasOpen := len(c.levels) > 0
	if !wasOpen && !c.db.tryAcquire() {
		if !c.db.needsTurn(c, s) {
			return c.db.run(&c.db.second, c, s, values)
		}
		if err := c.db.acquire(ctx, c.lockWait); err != nil {
			return nil, err
		}
	}
	found, err := c.db.run(&c.db.main, c, s, values)
	after := s.levelsAfter(c.levels)
	if err == nil {
		c.levels = after
	} else if wasOpen && after == nil || !wasOpen && needsNewSession(err) {
		// To database/sql, a transaction is over after a failed commit, but SQLite may keep it open.
		c.levels = nil
		c.db.reset()
	}
	if len(c.levels) == 0 {
		c.endTurn()
	}
	return found, err
}

func (c *conn) endTurn() {
	if c.readOnly {
		if _, err := c.db.run(&c.db.main, c, statement{text: "PRAGMA query_only = OFF"}, nil); err != nil {
			c.db.reset()
		}
	}
	c.levels, c.readOnly = nil, false
	c.db.release()
}

func (c *conn) do(ctx context.Context, script string) error {
	_, err := c.runScript(ctx, script, nil)
	return err
}

// BeginTx accepts every isolation level, because transactions are serializable.
func (c *conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if !options.ReadOnly || len(c.levels) > 0 {
		return c, c.do(ctx, "BEGIN")
	}
	if err := c.db.acquire(ctx, c.lockWait); err != nil {
		return nil, err
	}
	c.levels, c.readOnly = []string{""}, true
	if err := c.do(ctx, "PRAGMA query_only = ON; BEGIN"); err != nil {
		c.abandon()
		return nil, err
	}
	return c, nil
}

func (c *conn) Begin() (driver.Tx, error)      { return c, c.do(context.Background(), "BEGIN") }
func (c *conn) Commit() error                  { return c.do(context.Background(), "COMMIT") }
func (c *conn) Rollback() error                { return c.do(context.Background(), "ROLLBACK") }
func (c *conn) Ping(ctx context.Context) error { return c.do(ctx, "SELECT 1") }

func (c *conn) Close() error {
	c.abandon()
	return nil
}

func (c *conn) abandon() {
	if len(c.levels) > 0 {
		c.db.reset()
		c.readOnly = false
		c.endTurn()
	}
}

func (c *conn) ExecContext(ctx context.Context, script string, args []driver.NamedValue) (driver.Result, error) {
	return c.runScript(ctx, script, args)
}

func (c *conn) QueryContext(ctx context.Context, script string, args []driver.NamedValue) (driver.Rows, error) {
	return c.runScript(ctx, script, args)
}

// Prepare keeps only the text. The host caches compiled statements.
func (c *conn) Prepare(script string) (driver.Stmt, error) { return prepared{c, script}, nil }

// An ExecQuerier runs scripts.
type ExecQuerier interface {
	driver.ExecerContext
	driver.QueryerContext
}

type prepared struct {
	conn   ExecQuerier
	script string
}

func (prepared) Close() error  { return nil }
func (prepared) NumInput() int { return -1 }

// database/sql calls the methods with a context instead.
func (prepared) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }
func (prepared) Query([]driver.Value) (driver.Rows, error)  { return nil, errors.ErrUnsupported }

func (p prepared) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return p.conn.ExecContext(ctx, p.script, args)
}

func (p prepared) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return p.conn.QueryContext(ctx, p.script, args)
}

type result struct {
	columns []string
	// The unread rows, one after another.
	values                []driver.Value
	lastInsertID, changes int64
}

func (r *result) LastInsertId() (int64, error) { return r.lastInsertID, nil }
func (r *result) RowsAffected() (int64, error) { return r.changes, nil }
func (r *result) Columns() []string            { return r.columns }
func (r *result) Close() error                 { return nil }

func (r *result) Next(row []driver.Value) error {
	if len(r.values) == 0 {
		return io.EOF
	}
	r.values = r.values[copy(row, r.values):]
	return nil
}
