package sqlite

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"strings"
	"sync"
	"time"
)

// As long as a transaction waits for that of another pod.
const lockWait = 10 * time.Second

var errLocked = errors.New("database is locked")

// A database is shared by all connections to it. A host call that waited for another goroutine's
// transaction, or for one of the pod's 64 connections, would keep that goroutine from ending it.
// So goroutines take turns here, and the host sees two sessions.
type database struct {
	label string
	// Full while a connection uses the main session.
	turn chan struct{}
	// The second one serves queries while a transaction has the first.
	main, second session

	sync.Mutex
	// Those of the driver "euston", whose connections share them.
	settings settings
	// See Conn.configure.
	configured sync.Map
	types      typeCache
}

type session struct {
	handle  uint32
	applied settings
}

// settings has the latest statement that assigned each pragma, or "" for the host's default. Only its keys are followed.
type settings map[string]string

// The pragmas of a connection that change the effect of statements, and their defaults.
var sessionPragmas = map[string]string{
	"BUSY_TIMEOUT": "10000", "CASE_SENSITIVE_LIKE": "0", "FOREIGN_KEYS": "1", "IGNORE_CHECK_CONSTRAINTS": "0",
	"LEGACY_ALTER_TABLE": "0", "QUERY_ONLY": "0", "RECURSIVE_TRIGGERS": "0",
}

var databases sync.Map

func databaseNamed(label string) *database {
	shared := settings{"CASE_SENSITIVE_LIKE": "", "FOREIGN_KEYS": "", "RECURSIVE_TRIGGERS": ""}
	d, _ := databases.LoadOrStore(label, &database{label: label, turn: make(chan struct{}, 1), settings: shared})
	return d.(*database)
}

func (d *database) tryAcquire() bool {
	select {
	case d.turn <- struct{}{}:
		return true
	default:
		return false
	}
}

func (d *database) acquire(ctx context.Context, timeout time.Duration) error {
	select {
	case d.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(timeout):
		return errLocked
	}
}

func (d *database) release() { <-d.turn }

// assignedBy returns the name of the setting that a statement assigns, if any.
func (all settings) assignedBy(s statement) string {
	name, value := s.pragma()
	if _, isFollowed := all[name]; isFollowed && value != "" {
		return name
	}
	return ""
}

func (d *database) run(on *session, c *conn, s statement, values []driver.Value) (*result, error) {
	d.Lock()
	defer d.Unlock()
	if err := d.prepare(on, c.settings); err != nil {
		return nil, err
	}
	found, err := execute(on.handle, s.text, values)
	// SQLite ignores foreign_keys within a transaction.
	if name := c.settings.assignedBy(s); err == nil && name != "" && (name != "FOREIGN_KEYS" || len(c.levels) == 0) {
		c.settings[name], on.applied[name] = s.text, s.text
	}
	return found, err
}

func (d *database) prepare(s *session, wanted settings) (err error) {
	if s.handle == 0 {
		if s.handle, err = openSession(d.label); err != nil {
			return err
		}
		s.applied = settings{}
	}
	for name, initial := range sessionPragmas {
		if s.applied[name] != wanted[name] {
			if _, err := execute(s.handle, cmp.Or(wanted[name], "PRAGMA "+name+" = "+initial), nil); err != nil {
				return err
			}
			s.applied[name] = wanted[name]
		}
	}
	return nil
}

// needsTurn reports whether a statement may write, or depends on the main session.
func (d *database) needsTurn(c *conn, s statement) bool {
	d.Lock()
	defer d.Unlock()
	verb := s.verb()
	return verb != "SELECT" && verb != "VALUES" && c.settings.assignedBy(s) == ""
}

// reset ends the main session, and so its transaction. The caller has the turn.
func (d *database) reset() {
	if d.main.handle != 0 {
		hostClose(d.main.handle)
	}
	d.main = session{}
}

// The host reports only text; see TEMPORARY_LOST in node/sqlite.
func needsNewSession(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), "open a new connection")
}
