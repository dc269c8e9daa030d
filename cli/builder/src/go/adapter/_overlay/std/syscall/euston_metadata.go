// The status, mode, owner and times of files, and the space of their volumes.

package syscall

import (
	"sync"
	"sync/atomic"
)

const (
	UTIME_NOW  = 1<<30 - 1
	UTIME_OMIT = 1<<30 - 2

	blockBytes = 4096
)

type identity struct {
	uid, gid int
	name     string
}

// The container's user owns every file.
var user = sync.OnceValue(func() (found identity) {
	var r result
	withHostResult(func() { hostUser(&r) }, func() {
		found = identity{int(*r.u32(0)), int(*r.u32(4)), hostText(*r.u32(8), *r.u32(12))}
	})
	return found
})

func Getuid() int               { return user().uid }
func Geteuid() int              { return user().uid }
func Getgid() int               { return user().gid }
func Getegid() int              { return user().gid }
func Getgroups() ([]int, error) { return []int{user().gid}, nil }
func EustonUserName() string    { return user().name }

var umask uint32 = 0o022

func Umask(mask int) int { return int(atomic.SwapUint32(&umask, uint32(mask)&0o777)) }

func useCreationMode(mode uint32) {
	mode &= 0o7777 &^ umask
	setCreationModes(mode, mode)
}

var modeTypes = [16]Filetype{
	S_IFBLK >> 12: FILETYPE_BLOCK_DEVICE, S_IFCHR >> 12: FILETYPE_CHARACTER_DEVICE, S_IFDIR >> 12: FILETYPE_DIRECTORY,
	S_IFLNK >> 12: FILETYPE_SYMBOLIC_LINK, S_IFREG >> 12: FILETYPE_REGULAR_FILE, S_IFSOCK >> 12: FILETYPE_SOCKET_STREAM,
}

func newStatus(mode uint32) Stat_t {
	return Stat_t{Mode: mode, Filetype: modeTypes[mode>>12&15], Nlink: 1, Uid: uint32(Getuid()), Gid: uint32(Getgid()), Blksize: blockBytes}
}

func (l location) stat(follows bool, st *Stat_t) error {
	var r [10]uint64
	fileStat(l.base, l.name, follows, &r)
	if err := (&result{r[0], r[1]}).linuxErr(8); err != nil {
		return err
	}
	*st = newStatus(uint32(r[9]))
	st.Dev, st.Ino, st.Nlink, st.Size, st.Blocks = r[1], r[2], r[3], int64(r[4]), int64(r[5])
	st.Atime, st.Mtime, st.Ctime = r[6], r[7], r[8]
	st.Atim, st.Mtim, st.Ctim = NsecToTimespec(int64(r[6])), NsecToTimespec(int64(r[7])), NsecToTimespec(int64(r[8]))
	return nil
}

func (d device) stat(st *Stat_t) (err error) {
	kind := FILETYPE_CHARACTER_DEVICE
	if d >= 0 {
		kind, err = fd_fdstat_get_type(int(d))
	}
	if *st = newStatus(0o600); kind == FILETYPE_CHARACTER_DEVICE {
		*st = newStatus(S_IFCHR | 0o666)
	}
	st.Ino = uint64(d)
	return err
}

func Stat(path string, st *Stat_t) error  { return Fstatat(AT_FDCWD, path, st, 0) }
func Lstat(path string, st *Stat_t) error { return Fstatat(AT_FDCWD, path, st, AT_SYMLINK_NOFOLLOW) }

func Fstatat(dirfd int, path string, st *Stat_t, flags int) error {
	if path == "" && flags&_AT_EMPTY_PATH != 0 {
		return Fstat(dirfd, st)
	}
	if d, ok := deviceAt(path); ok {
		return d.stat(st)
	}
	return atPath(dirfd, path, func(l location) error { return l.stat(flags&AT_SYMLINK_NOFOLLOW == 0, st) })
}

func Fstat(fd int, st *Stat_t) error {
	if uint(fd) <= Stderr {
		return device(fd).stat(st)
	}
	switch d := find(fd).(type) {
	case nil, *file:
		return atFile(fd, EBADF, func(f *file) error { return f.stat(true, st) })
	case device:
		return d.stat(st)
	case socket:
		*st = newStatus(S_IFSOCK | 0o777)
	default:
		*st = newStatus(S_IFIFO | 0o600)
	}
	st.Ino = uint64(fd)
	return nil
}

func (l location) setMode(mode uint32) error {
	var r result
	fileSetMode(l.base, l.name, mode&0o7777, &r)
	return l.changeErr(r.linuxErr(4))
}

func Chmod(path string, mode uint32) error { return Fchmodat(AT_FDCWD, path, mode, 0) }

func Fchmod(fd int, mode uint32) error {
	return atFile(fd, EPERM, func(f *file) error { return f.setMode(mode) })
}

func Fchmodat(dirfd int, path string, mode uint32, flags int) error {
	return atPath(dirfd, path, func(l location) error {
		var st Stat_t
		if flags&AT_SYMLINK_NOFOLLOW != 0 && l.stat(false, &st) == nil && st.Filetype == FILETYPE_SYMBOLIC_LINK {
			return EOPNOTSUPP
		}
		return l.setMode(mode)
	})
}

// keepOwner permits only the owner that every file already has.
func keepOwner(statErr error, uid, gid int) error {
	if statErr == nil && (uid != -1 && uid != Getuid() || gid != -1 && gid != Getgid()) {
		return EPERM
	}
	return statErr
}

func Chown(path string, uid, gid int) error  { return keepOwner(Stat(path, new(Stat_t)), uid, gid) }
func Lchown(path string, uid, gid int) error { return keepOwner(Lstat(path, new(Stat_t)), uid, gid) }
func Fchown(fd, uid, gid int) error          { return keepOwner(Fstat(fd, new(Stat_t)), uid, gid) }

func Fchownat(dirfd int, path string, uid, gid, flags int) error {
	return keepOwner(Fstatat(dirfd, path, new(Stat_t), flags), uid, gid)
}

func UtimesNano(path string, times []Timespec) error {
	if times == nil {
		return EustonUtimensat(AT_FDCWD, path, nil, 0)
	} else if len(times) != 2 {
		return EINVAL
	}
	return EustonUtimensat(AT_FDCWD, path, (*[2]Timespec)(times), 0)
}

// EustonUtimensat refuses a time before 1970, which WASI cannot express.
func EustonUtimensat(dirfd int, path string, times *[2]Timespec, flags int) error {
	const current, explicit = 1, 2
	var kinds [2]uint32
	if times == nil {
		times = &[2]Timespec{{Nsec: UTIME_NOW}, {Nsec: UTIME_NOW}}
	}
	for i, time := range times {
		if time.Nsec == UTIME_OMIT {
			continue
		} else if time.Nsec == UTIME_NOW {
			kinds[i] = current
			continue
		}
		if time.Sec < 0 || uint64(time.Nsec) >= 1e9 {
			return EINVAL
		}
		kinds[i] = explicit
	}
	return atPath(dirfd, path, func(l location) error {
		var r result
		fileSetTimes(l.base, flags&AT_SYMLINK_NOFOLLOW == 0, l.name,
			kinds[0], times[0].Sec, uint32(times[0].Nsec), kinds[1], times[1].Sec, uint32(times[1].Nsec), &r)
		return l.changeErr(r.fileErr(1))
	})
}

func (l location) space(st *Statfs_t) error {
	if err := l.stat(true, new(Stat_t)); err != nil {
		return err
	}
	var r result
	if fileSpace(l.base, &r); r.failed() {
		return r.linuxErr(8)
	}
	free := r[2] / blockBytes
	*st = Statfs_t{Bsize: blockBytes, Frsize: blockBytes, Namelen: NAME_MAX, Blocks: r[1] / blockBytes, Bfree: free, Bavail: free, Files: r[3], Ffree: r[4]}
	if fileSystemType(l.base, &r); r.failed() {
		return r.linuxErr(8)
	}
	st.Type = int64(r[1])
	return nil
}

func Statfs(path string, st *Statfs_t) error {
	return atPath(AT_FDCWD, path, func(l location) error { return l.space(st) })
}

func Fstatfs(fd int, st *Statfs_t) error {
	return atFile(fd, ENOSYS, func(f *file) error { return f.space(st) })
}
