package sqlite

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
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
	// The latest assignment to each of sessionPragmas, and how many there have been.
	pragmas map[string]string
	version int
}

type session struct {
	handle  uint32
	version int
}

// The settings of a connection that change the effect of statements.
var sessionPragmas = []string{"CASE_SENSITIVE_LIKE", "FOREIGN_KEYS", "RECURSIVE_TRIGGERS"}

var databases sync.Map

func databaseNamed(label string) *database {
	d, _ := databases.LoadOrStore(label, &database{label: label, turn: make(chan struct{}, 1), pragmas: map[string]string{}})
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

func (d *database) acquire(ctx context.Context) error {
	select {
	case d.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(lockWait):
		return errLocked
	}
}

func (d *database) release() { <-d.turn }

func (d *database) run(on *session, s statement, values []driver.Value) (*result, error) {
	d.Lock()
	defer d.Unlock()
	if err := d.prepare(on); err != nil {
		return nil, err
	}
	found, err := execute(on.handle, s.text, values)
	if err == nil && s.word(0) == "PRAGMA" && len(s.tokens) > 2 && slices.Contains(sessionPragmas, s.word(1)) {
		d.version++
		d.pragmas[s.word(1)], on.version = s.text, d.version
	}
	return found, err
}

func (d *database) prepare(s *session) (err error) {
	if s.handle == 0 {
		if s.handle, err = openSession(d.label); err != nil {
			return err
		}
	}
	if s.version != d.version {
		for _, text := range d.pragmas {
			if _, err := execute(s.handle, text, nil); err != nil {
				return err
			}
		}
		s.version = d.version
	}
	return nil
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
