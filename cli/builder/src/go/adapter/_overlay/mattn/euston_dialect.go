//go:build go1.26

package sqlite3

import (
	"database/sql"
	"database/sql/driver"
	"database/sql/euston/sqlite"
	"fmt"
	"reflect"
	"strings"
	"time"
)

var SQLiteTimestampFormats = sqlite.TimeLayouts()

// The zone is that of the option _loc, or nil.
type dialect struct{ zone *time.Location }

func (dialect) Error(code int, message string) error { return newError(code, message) }
func (dialect) StoreTime(t time.Time) driver.Value   { return t.Format(SQLiteTimestampFormats[0]) }

// Bind gives each statement the next arguments, in the order of its parameters: $2 is only a name.
func (dialect) Bind(parameters []string, earlier int, args []driver.NamedValue) ([]driver.NamedValue, error) {
	if len(args) < earlier+len(parameters) {
		return nil, fmt.Errorf("not enough args to execute query: want %d got %d", len(parameters), len(args)-earlier)
	}
	bound := make([]driver.NamedValue, len(parameters))
	for i, name := range parameters {
		if args[earlier+i].Name == "" {
			bound[i] = args[earlier+i]
		}
		for j := 0; name != "" && j < len(args); j++ {
			if args[j].Name == name[1:] {
				bound[i] = args[j]
			}
		}
	}
	return bound, nil
}

func (d dialect) Load(value driver.Value, declared string) driver.Value {
	if number, ok := value.(int64); ok && declared == "BOOLEAN" {
		return number > 0
	}
	if !sqlite.IsTimeType(declared) {
		return value
	}
	var moment time.Time
	switch value := value.(type) {
	case int64:
		moment = sqlite.TimeOfNumber(value).UTC()
	case string:
		// The original also gives the zero time for other text.
		moment, _ = sqlite.TimeOfText(value, SQLiteTimestampFormats, sqlite.ParseInUTC)
	default:
		return value
	}
	if d.zone != nil {
		return moment.In(d.zone)
	}
	return moment
}

func (dialect) ColumnType(_ driver.Value, declared string, _ bool) sqlite.ColumnType {
	var target any = new(any)
	switch name := strings.ToUpper(declared); {
	case strings.Contains(name, "INT"):
		target = sql.NullInt64{}
	case strings.Contains(name, "CHAR"), name == "TEXT", name == "CLOB":
		target = sql.NullString{}
	case strings.Contains(name, "DOUBLE"), strings.Contains(name, "DECIMAL"), name == "REAL", name == "FLOAT", name == "NUMERIC":
		target = sql.NullFloat64{}
	case name == "BLOB":
		target = sql.RawBytes{}
	case name == "BOOLEAN":
		target = sql.NullBool{}
	case sqlite.IsTimeType(name):
		target = sql.NullTime{}
	}
	return sqlite.ColumnType{Name: declared, Scan: reflect.TypeOf(target)}
}
