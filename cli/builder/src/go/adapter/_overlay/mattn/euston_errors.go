//go:build go1.26

package sqlite3

import (
	"cmp"
	"database/sql/euston/sqlite"
	"syscall"
)

type (
	ErrNo         int
	ErrNoExtended int
)

// GORM reads the fields through JSON.
type Error struct {
	Code         ErrNo
	ExtendedCode ErrNoExtended
	SystemErrno  syscall.Errno
	message      string
}

const ErrNoMask = 0xff

func newError(code int, message string) error {
	return Error{Code: ErrNo(code & ErrNoMask), ExtendedCode: ErrNoExtended(code), message: message}
}

func (e Error) Error() string            { return cmp.Or(e.message, e.Code.Error()) }
func (code ErrNo) Error() string         { return sqlite.Describe(int(code)) }
func (code ErrNoExtended) Error() string { return sqlite.Describe(int(code)) }
func (code ErrNo) Extend(detail int) ErrNoExtended {
	return ErrNoExtended(detail<<8) | ErrNoExtended(code)
}

// These are variables, because programs take their addresses.
var (
	ErrError      ErrNo = 1
	ErrInternal   ErrNo = 2
	ErrPerm       ErrNo = 3
	ErrAbort      ErrNo = 4
	ErrBusy       ErrNo = 5
	ErrLocked     ErrNo = 6
	ErrNomem      ErrNo = 7
	ErrReadonly   ErrNo = 8
	ErrInterrupt  ErrNo = 9
	ErrIoErr      ErrNo = 10
	ErrCorrupt    ErrNo = 11
	ErrNotFound   ErrNo = 12
	ErrFull       ErrNo = 13
	ErrCantOpen   ErrNo = 14
	ErrProtocol   ErrNo = 15
	ErrEmpty      ErrNo = 16
	ErrSchema     ErrNo = 17
	ErrTooBig     ErrNo = 18
	ErrConstraint ErrNo = 19
	ErrMismatch   ErrNo = 20
	ErrMisuse     ErrNo = 21
	ErrNoLFS      ErrNo = 22
	ErrAuth       ErrNo = 23
	ErrFormat     ErrNo = 24
	ErrRange      ErrNo = 25
	ErrNotADB     ErrNo = 26
	ErrNotice     ErrNo = 27
	ErrWarning    ErrNo = 28

	ErrBusyRecovery         ErrNoExtended = 261
	ErrBusySnapshot         ErrNoExtended = 517
	ErrLockedSharedCache    ErrNoExtended = 262
	ErrConstraintCheck      ErrNoExtended = 275
	ErrConstraintCommitHook ErrNoExtended = 531
	ErrConstraintForeignKey ErrNoExtended = 787
	ErrConstraintFunction   ErrNoExtended = 1043
	ErrConstraintNotNull    ErrNoExtended = 1299
	ErrConstraintPrimaryKey ErrNoExtended = 1555
	ErrConstraintTrigger    ErrNoExtended = 1811
	ErrConstraintUnique     ErrNoExtended = 2067
	ErrConstraintVTab       ErrNoExtended = 2323
	ErrConstraintRowID      ErrNoExtended = 2579
)
