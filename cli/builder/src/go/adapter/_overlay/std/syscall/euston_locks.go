// Advisory locks, on euston:files.

package syscall

import _ "unsafe"

const (
	F_OFD_GETLK  = 36
	F_OFD_SETLK  = 37
	F_OFD_SETLKW = 38

	noLock, sharedLock, exclusiveLock = 0, 1, 2
	processOwner, openFileOwner       = 0, 1

	lockPauseMinNS, lockPauseMaxNS = 1e6, 16e6
)

// The caller's values for each lock-kind of the host.
var (
	flockKinds = [3]int{LOCK_UN, LOCK_SH, LOCK_EX}
	rangeKinds = [3]int{F_UNLCK, F_RDLCK, F_WRLCK}
)

func lockKind(kinds [3]int, value int) (uint32, error) {
	for kind := range kinds {
		if kinds[kind] == value {
			return uint32(kind), nil
		}
	}
	return 0, EINVAL
}

//go:linkname sleepGoroutine
func sleepGoroutine(ns int64)

// acquire polls, because the host never waits. It releases fileMutex between attempts.
func (f *file) acquire(waits bool, attempt func(*result)) error {
	var r result
	for pause := int64(lockPauseMinNS); !f.closed; pause = min(2*pause, lockPauseMaxNS) {
		if attempt(&r); r.linuxErr(4) != EAGAIN || !waits {
			return r.linuxErr(4)
		}
		fileMutex.Unlock()
		sleepGoroutine(pause)
		fileMutex.Lock()
	}
	return EBADF
}

func Flock(fd, how int) error {
	kind, err := lockKind(flockKinds, how&^LOCK_NB)
	if err != nil {
		return err
	}
	return atFile(fd, EINVAL, func(f *file) error {
		err := f.acquire(how&LOCK_NB == 0, func(r *result) { fileLock(f.base, kind, r) })
		if f.locked = err == nil && kind != noLock; f.locked {
			// Another pod may have written while it held the lock.
			return f.eachMap((*fileMap).load)
		}
		return err
	})
}

func (f *file) lockedRange(lock *Flock_t) (start, length int64, err error) {
	if start, err = f.position(lock.Start, int(lock.Whence)); err != nil {
		return 0, 0, err
	}
	switch {
	case lock.Len < 0 && start+lock.Len < 0:
		return 0, 0, EINVAL
	case lock.Len < 0:
		return start + lock.Len, -lock.Len, nil
	case lock.Len > 0 && start+(lock.Len-1) < 0:
		return 0, 0, EOVERFLOW
	}
	return start, lock.Len, nil
}

// rangeHolder returns a descriptor through which the process may have locked the file, or nil.
func (l location) rangeHolder() *file {
	var st Stat_t
	if l.stat(true, &st) != nil {
		return nil
	}
	for _, d := range descriptors.all {
		if f, ok := d.(*file); ok && f.hasRanges && f.identify() == nil && f.id == (fileID{st.Dev, st.Ino}) {
			return f
		}
	}
	return nil
}

func FcntlFlock(fd uintptr, command int, lock *Flock_t) error {
	var owner uint32
	switch command {
	case F_GETLK, F_SETLK, F_SETLKW:
		owner = processOwner
	case F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW:
		owner, command = openFileOwner, command-F_OFD_GETLK+F_GETLK
	default:
		return EINVAL
	}
	kind, err := lockKind(rangeKinds, int(lock.Type))
	if err != nil || command == F_GETLK && kind == noLock {
		return EINVAL
	}
	return atFile(int(fd), EINVAL, func(f *file) error {
		start, length, err := f.lockedRange(lock)
		switch {
		case err != nil:
			return err
		case command == F_GETLK:
			var r result
			if fileFindLock(f.base, owner, start, length, kind, &r); r.failed() {
				return r.linuxErr(8)
			}
			if lock.Type = int16(rangeKinds[*r.u8(24)]); lock.Type != F_UNLCK {
				*lock = Flock_t{Type: lock.Type, Start: int64(r[1]), Len: int64(r[2]), Pid: -1}
			}
			return nil
		case kind == sharedLock && !f.canRead(), kind == exclusiveLock && !f.canWrite():
			return EBADF
		}
		f.hasRanges = f.hasRanges || owner == processOwner
		return f.acquire(command == F_SETLKW, func(r *result) { fileLockRange(f.base, owner, start, length, kind, r) })
	})
}
