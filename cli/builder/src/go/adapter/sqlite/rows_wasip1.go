// Results with declared types.

package sqlite

import (
	"cmp"
	"database/sql/driver"
	"reflect"
	"strings"
	"sync"
	"time"
)

const (
	cachedQueryBytesMax = 1 << 20
	// Another pod's migration can change a column's type and keep its name.
	typeLifetime = 10 * time.Second
)

// A typeCache has the declared types for a query's text and the names of its columns.
type typeCache struct {
	sync.Mutex
	known   map[string][]string
	bytes   int
	expires time.Time
}

func (t *typeCache) notice(s statement) {
	switch s.word(0) {
	case "CREATE", "ALTER", "DROP", "ROLLBACK":
		t.Lock()
		defer t.Unlock()
		t.expires = time.Time{}
	}
}

func (c *Conn) declaredTypes(s statement, names []string) (types []string, failure error) {
	cache, key := &c.core.db.types, s.text+"\x00"+strings.Join(names, "\x00")
	cache.Lock()
	defer cache.Unlock()
	if now := time.Now(); now.After(cache.expires) || cache.bytes > cachedQueryBytesMax {
		cache.known, cache.bytes, cache.expires = map[string][]string{}, 0, now.Add(typeLifetime)
	}
	if types, ok := cache.known[key]; ok {
		return types, nil
	}
	types = declaredTypes(s, names, func(table string) (columns []column) {
		values, err := c.lookUp("SELECT name, type FROM pragma_table_xinfo(?) WHERE hidden != 1", table)
		for failure = cmp.Or(failure, err); len(values) >= 2; values = values[2:] {
			name, _ := values[0].(string)
			declared, _ := values[1].(string)
			columns = append(columns, column{identifier(name), declared})
		}
		return columns
	})
	if failure == nil {
		cache.known[key], cache.bytes = types, cache.bytes+len(key)
	}
	return types, failure
}

type rows struct {
	*result
	dialect         Dialect
	declared, upper []string
	// The stored values of the current or first row.
	current []driver.Value
	isRead  bool
}

func (c *Conn) typedRows(s statement, found *result) (driver.Rows, error) {
	declared, err := c.declaredTypes(s, found.columns)
	if err != nil {
		return nil, c.failure(s, err)
	}
	r := &rows{result: found, dialect: c.dialect, declared: declared, current: make([]driver.Value, len(declared))}
	copy(r.current, found.values)
	for _, name := range declared {
		r.upper = append(r.upper, strings.ToUpper(name))
	}
	return r, nil
}

func (r *rows) Next(row []driver.Value) error {
	if err := r.result.Next(r.current); err != nil {
		return err
	}
	r.isRead = true
	for i := range row {
		row[i] = r.dialect.Load(r.current[i], r.upper[i])
	}
	return nil
}

func (r *rows) typeOf(i int) ColumnType {
	return r.dialect.ColumnType(r.current[i], r.declared[i], r.isRead)
}

func (r *rows) ColumnTypeDatabaseTypeName(i int) string { return r.typeOf(i).Name }
func (r *rows) ColumnTypeScanType(i int) reflect.Type   { return r.typeOf(i).Scan }
func (r *rows) ColumnTypeLength(i int) (int64, bool) {
	return r.typeOf(i).Length, r.typeOf(i).Length > 0
}
func (r *rows) ColumnTypeNullable(int) (nullable, ok bool) { return true, true }
