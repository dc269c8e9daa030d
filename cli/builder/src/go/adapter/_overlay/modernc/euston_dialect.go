//go:build go1.26

package sqlite

import (
	"database/sql/driver"
	"database/sql/euston/sqlite"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

type Error struct {
	code    int
	message string
}

func (e *Error) Code() int { return e.code }

func (e *Error) Error() string {
	const busy = 5
	text := fmt.Sprintf("%s (%d)", e.message, e.code)
	if description := sqlite.Describe(e.code); !strings.HasPrefix(text, description) {
		text = description + ": " + text
	}
	if e.code == busy {
		text += " (SQLITE_BUSY)"
	}
	return text
}

type dialect struct {
	// The value of _time_integer_format or _time_format.
	timeFormat      string
	numbersAreTimes bool
}

var timeLayouts = sqlite.TimeLayouts()

func (dialect) Error(code int, message string) error { return &Error{code, message} }

// Bind offers all arguments to each statement.
func (dialect) Bind(parameters []string, _ int, args []driver.NamedValue) (bound []driver.NamedValue, _ error) {
	for at, name := range parameters {
		if name != "" {
			number, _ := strconv.Atoi(strings.TrimPrefix(name, "$"))
			at = slices.IndexFunc(args, func(arg driver.NamedValue) bool { return arg.Ordinal == number || arg.Name == name[1:] })
		}
		if at < 0 {
			return nil, fmt.Errorf("missing named argument %q", name[1:])
		} else if at >= len(args) {
			return nil, fmt.Errorf("missing argument with index %d", at+1)
		}
		bound = append(bound, args[at])
	}
	return bound, nil
}

func (d dialect) StoreTime(t time.Time) driver.Value {
	switch d.timeFormat {
	case "sqlite":
		return t.Format(timeLayouts[0])
	case "unix":
		return t.Unix()
	case "unix_milli":
		return t.UnixMilli()
	case "unix_micro":
		return t.UnixMicro()
	case "unix_nano":
		return t.UnixNano()
	}
	return t.String()
}

func (d dialect) Load(value driver.Value, declared string) driver.Value {
	switch value := value.(type) {
	case []byte:
		if len(value) == 0 {
			return []byte(nil)
		}
	case int64:
		if d.numbersAreTimes && sqlite.IsTimeType(declared) {
			return sqlite.TimeOfNumber(value)
		}
	case string:
		if !sqlite.IsTimeType(declared) {
			break
		}
		// Time.String may append the monotonic clock.
		wall, _, _ := strings.Cut(value, "m=")
		if moment, err := time.Parse("2006-01-02 15:04:05.999999999 -0700 MST", strings.TrimSpace(wall)); err == nil {
			return moment
		}
		parse := time.Parse
		if isGlebarez {
			parse = sqlite.ParseInUTC
		}
		if moment, ok := sqlite.TimeOfText(value, timeLayouts, parse); ok {
			return moment
		}
	}
	return value
}

func (dialect) ColumnType(value driver.Value, declared string, isRead bool) sqlite.ColumnType {
	if isGlebarez && !isRead {
		value = nil
	}
	found := sqlite.ColumnType{Name: strings.ToUpper(declared), Scan: reflect.TypeOf(value)}
	isTime := sqlite.IsTimeType(found.Name) || found.Name == "TIME"
	switch value.(type) {
	case int64:
		if found.Name == "BOOLEAN" {
			found.Scan = reflect.TypeFor[bool]()
		} else if isTime && !isGlebarez {
			found.Scan = reflect.TypeFor[time.Time]()
		}
	case string:
		if found.Length = math.MaxInt64; isTime && isGlebarez {
			found.Scan = reflect.TypeFor[time.Time]()
		}
	case []byte:
		found.Length = math.MaxInt64
	}
	return found
}
