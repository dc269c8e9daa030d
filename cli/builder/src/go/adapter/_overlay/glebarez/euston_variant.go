//go:build go1.26

package sqlite

import "database/sql"

const isGlebarez = true

func RegisterAsSQLITE3() { sql.Register("sqlite3", &registered) }
