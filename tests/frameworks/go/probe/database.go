package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/mattn/go-sqlite3"
	_ "modernc.org/sqlite"

	"services/probe/drivers"
)

func scalar[T any](db interface{ QueryRow(string, ...any) *sql.Row }, query string, args ...any) (value T) {
	ok(db.QueryRow(query, args...).Scan(&value))
	return value
}

func init() {
	ctx := context.Background()
	open := func() *sql.DB { return must(sql.Open("euston", "default")) }
	podChecks["mattn"] = func(say report) { say(drivers.Report("sqlite3", "mattn.db")) }
	podChecks["modernc"] = func(say report) { say(drivers.Report("sqlite", "modernc.db")) }
	podChecks["refused-sql"] = func(say report) {
		say(must(sql.Open("sqlite3", "other.db")).Ping())
		say(must(sql.Open("sqlite", "modernc.db?_fk=1")).Ping())
		hook := func(c *sqlite3.SQLiteConn) error { return c.RegisterFunc("abs", math.Abs, true) }
		say(errorOf((&sqlite3.SQLiteDriver{ConnectHook: hook}).Open("mattn.db")))
	}
	podChecks["sql-values"] = func(say report) {
		db, moment := open(), time.Date(2024, 2, 29, 1, 2, 3, 4, time.FixedZone("", 3600))
		for _, value := range []any{math.MinInt64, 1.5, "é\x00", "", []byte{255}, []byte{}, nil, true} {
			say(fmt.Sprintf("%#v", scalar[any](db, "SELECT ?", value)))
		}
		say(scalar[time.Time](db, "SELECT ?", moment).Equal(moment), scalar[*time.Time](db, "SELECT datetime(?)", moment))
		say(scalar[string](db, "SELECT $2 || $1", "a", "b"), scalar[string](db, "SELECT :y || :x", sql.Named("x", 1), sql.Named("y", 2)))
		say(len(scalar[[]byte](db, "SELECT zeroblob(5000000)")), errorOf(db.Exec("SELECT ?", "\xff")))
		say(must(sql.Open("euston", "other")).Ping())
	}
	podChecks["sql-transactions"] = func(say report) {
		db := open()
		must(db.Exec("DROP TABLE IF EXISTS counts; CREATE TABLE counts (id INTEGER PRIMARY KEY, n)"))
		inserted := must(must(db.Prepare("INSERT INTO counts VALUES (?, 0)")).Exec(7))
		say(must(inserted.LastInsertId()), must(inserted.RowsAffected()), errorOf(db.Exec("BEGIN; INSERT INTO counts VALUES (7, 0)")))

		// More than the 64 connections that the host allows, and each waits within its transaction.
		var all sync.WaitGroup
		failures := make([]error, 70)
		for i := range failures {
			all.Go(func() {
				tx, err := db.Begin()
				if failures[i] = err; err == nil {
					n := scalar[int](tx, "SELECT n FROM counts")
					time.Sleep(time.Millisecond)
					failures[i] = errors.Join(errorOf(tx.Exec("UPDATE counts SET n = ?", n+1)), tx.Commit())
				}
			})
		}
		all.Wait()
		say(errors.Join(failures...), scalar[int](db, "SELECT n FROM counts"))

		cancelled, cancel := context.WithCancel(ctx)
		must(must(db.BeginTx(cancelled, nil)).Exec("UPDATE counts SET n = 0"))
		brief, stop := context.WithTimeout(ctx, 10*time.Millisecond)
		defer stop()
		say(errorOf(db.ExecContext(brief, "DELETE FROM counts")), scalar[int](db, "SELECT n FROM counts"))
		cancel()

		reader := must(db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true}))
		say(errorOf(reader.Exec("DELETE FROM counts")), reader.Rollback(), scalar[int](db, "UPDATE counts SET n = n + 1 RETURNING n"))

		must(db.Exec("PRAGMA foreign_keys = ON; CREATE TABLE IF NOT EXISTS notes (id REFERENCES counts DEFERRABLE INITIALLY DEFERRED)"))
		for range 2 {
			tx := must(db.Begin())
			must(tx.Exec("INSERT INTO notes VALUES (8)"))
			say(tx.Commit(), scalar[int](db, "SELECT count(*) FROM notes"))
		}
	}
}
