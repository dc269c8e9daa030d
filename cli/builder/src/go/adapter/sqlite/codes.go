// SQLite's result codes, of which the host passes on only the messages. See https://sqlite.org/rescode.html.

package sqlite

import (
	"cmp"
	"strings"
)

const (
	genericCode    = 1
	cannotOpenCode = 14
	primaryKeyCode = 1555
	triggerCode    = 1811
	uniqueCode     = 2067
)

// The results of sqlite3_errstr, for the primary codes that a replicated database can give.
var descriptions = map[int]string{
	genericCode: "SQL logic error", 5: "database is locked", 6: "database table is locked", 7: "out of memory",
	8: "attempt to write a readonly database", 9: "interrupted", 10: "disk I/O error", 11: "database disk image is malformed",
	13: "database or disk is full", cannotOpenCode: "unable to open database file", 18: "string or blob too big",
	19: "constraint failed", 20: "datatype mismatch", 23: "authorization denied",
}

// The starts of the messages that differ from their code's description.
var messageStarts = map[int]string{
	23: "not authorized", 275: "CHECK constraint failed", 787: "FOREIGN KEY constraint failed",
	1299: "NOT NULL constraint failed", uniqueCode: "UNIQUE constraint failed", 3091: "cannot store ",
}

// Describe takes a primary or extended code.
func Describe(code int) string { return cmp.Or(descriptions[code&0xff], "unknown error") }

func codeOf(message string) int {
	for _, table := range []map[int]string{messageStarts, descriptions} {
		for code, start := range table {
			if strings.HasPrefix(message, start) {
				return code
			}
		}
	}
	return genericCode
}
