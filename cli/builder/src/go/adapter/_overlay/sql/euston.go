package sql

import (
	"database/sql/euston/sqlite"
	"time"
)

func init() { Register("euston", sqlite.Driver{}) }

// The host does not tell a column's declared type, so text becomes a time where the program asks for one.
func sqliteTime(dest, src any) (assigned bool) {
	if target, ok := dest.(*time.Time); ok && target != nil {
		text, _ := src.(string)
		if parsed, ok := sqlite.ParseTime(text); ok {
			*target, assigned = parsed, true
		}
	}
	return assigned
}
