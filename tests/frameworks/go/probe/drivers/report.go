// Package drivers describes how a SQLite driver behaves.
//
// mattn.txt and modernc.txt are the results of native builds with go-sqlite3 1.14 and modernc.org/sqlite 1.40, on a new file and with
// TZ=Europe/Berlin. They are recorded, because the first needs cgo and Debian 13 lacks the second.
package drivers

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

const schema = `
CREATE TABLE users (id INTEGER PRIMARY KEY, name varchar(9) NOT NULL UNIQUE CHECK (name != ''), at datetime, active boolean);
CREATE TABLE notes (id REFERENCES users ON DELETE CASCADE, at TEXT, day DATE, PRIMARY KEY (at, id));
CREATE VIEW recent AS SELECT at AS seen FROM users;
CREATE TRIGGER guard BEFORE UPDATE OF id ON users BEGIN SELECT RAISE(ABORT, 'it''s fixed'); END;
INSERT INTO users VALUES (1, 'a', '2024-01-02 03:04:05', 1);
INSERT INTO notes VALUES (1, '2024-01-02', '2024-01-03')`

// One on each line.
const statements = `SELECT * FROM users
SELECT n.*, u.at AS "when", active flag FROM main.users AS u LEFT JOIN notes n ON n.id = u.id
SELECT * FROM users JOIN notes USING (id)
SELECT * FROM users NATURAL LEFT JOIN notes
SELECT DISTINCT max(at) at, (at) b, +at c, 'at' d, at ISNULL e, NOT active f, 1 IS DISTINCT FROM 2 g, rowid FROM [users]
WITH notes(x, y) AS (SELECT at, active FROM users) SELECT y, z, (SELECT seen FROM recent) s FROM (SELECT y, x z FROM notes)
SELECT day FROM (users, notes) UNION ALL SELECT 1700000000 UNION ALL VALUES (1700000000123), ('2024-01-02T03:04Z'), ('soon'), (1.5), (x'')
UPDATE OR ABORT users SET active = 0 RETURNING id
INSERT INTO users (id, name) VALUES (1, 'b')
INSERT INTO users (name) VALUES ('a')
INSERT INTO users (name) VALUES ('')
INSERT INTO users (name) VALUES (NULL)
INSERT INTO users (id, name) VALUES ('x', 'b')
INSERT INTO notes SELECT * FROM notes
UPDATE users SET id = 2
SELECT absent FROM users
SELECT 1 FROM absent
PRAGMA journal_mode = WAL`

type report struct{ strings.Builder }

func (r *report) failed(err error) bool {
	if coded, ok := err.(interface{ Code() int }); ok {
		fmt.Fprintf(r, "  %T %d %v\n", err, coded.Code(), err)
	} else if err != nil {
		fields, _ := json.Marshal(err)
		fmt.Fprintf(r, "  %T %s %v\n", err, fields, err)
	}
	return err != nil
}

func (r *report) exec(db *sql.DB, script string, args ...any) {
	if result, err := db.Exec(script, args...); !r.failed(err) {
		changed, _ := result.RowsAffected()
		fmt.Fprintln(r, "  changed", changed)
	}
}

func (r *report) query(db *sql.DB, text string, args ...any) {
	fmt.Fprintln(r, text)
	rows, err := db.Query(text, args...)
	if r.failed(err) {
		return
	}
	for rows.Next() {
		types, _ := rows.ColumnTypes()
		values, targets := make([]any, len(types)), []any{}
		for i := range values {
			targets = append(targets, &values[i])
		}
		r.failed(rows.Scan(targets...))
		for i, column := range types {
			fmt.Fprintf(r, "  %s/%v %T(%[3]v)", column.DatabaseTypeName(), column.ScanType(), values[i])
		}
		fmt.Fprintln(r)
	}
	r.failed(rows.Err())
}

// Report needs an empty database.
func Report(driver, file string) string {
	r := new(report)
	open := func(mattn, modernc string) *sql.DB {
		db, err := sql.Open(driver, "file:"+file+"?"+map[string]string{"sqlite3": mattn, "sqlite": modernc}[driver])
		r.failed(err)
		return db
	}
	plain, reader := open("", ""), open("mode=ro", "mode=ro")
	strict := open("_fk=on&_timeout=20&_journal=WAL&_sync=1&_loc=auto&_txlock=immediate",
		"_pragma=foreign_keys(1)&_pragma=busy_timeout(20)&_pragma=journal_mode(WAL)&_pragma=synchronous(1)&_time_format=sqlite")
	numbers := open("_loc=Asia/Tokyo", "_time_integer_format=unix_milli&_inttotime=true")
	r.exec(plain, schema)
	for text := range strings.SplitSeq(statements, "\n") {
		r.query(plain, text)
	}
	r.query(plain, "SELECT $2, $1", "a", true)
	r.query(plain, "SELECT :b, @a", sql.Named("a", 1), sql.Named("b", 2), 3)
	r.query(plain, "SELECT :a", 1)
	r.query(plain, "SELECT ?, ?", 1)
	r.exec(plain, "UPDATE users SET name = ?; UPDATE users SET name = name || ?", "x", "y")

	// Each pool keeps its own options.
	for i, db := range []*sql.DB{strict, reader, plain, numbers} {
		r.exec(db, "INSERT INTO notes (id, at) VALUES (9, ?)", i)
		r.exec(db, "UPDATE users SET at = ?", time.Date(2024, 7, 1, 2, 3, 4, 5e6, time.Local))
		r.query(db, "SELECT name, at, at || '' FROM users")
	}

	// A new connection can read during a transaction, but not write.
	strict.SetMaxIdleConns(0)
	if tx, err := plain.Begin(); !r.failed(err) {
		_, err := tx.Exec("DELETE FROM notes")
		r.failed(err)
		r.query(strict, "SELECT count(*) FROM notes")
		r.exec(strict, "DELETE FROM users")
		r.failed(tx.Rollback())
	}
	r.exec(plain, "DROP TABLE users; CREATE TABLE users (id, name, at TEXT, active); INSERT INTO users SELECT count(*), 0, '2024-01-02', 1 FROM notes")
	r.query(plain, "SELECT * FROM users")
	return r.String()
}
