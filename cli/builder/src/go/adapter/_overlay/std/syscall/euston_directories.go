// Lists and changes the entries of directories.

package syscall

import (
	"cmp"
	"internal/byteorder"
	"internal/stringslite"
	"unsafe"
)

// The host writes a name or a link's target here.
var receivedName [pathBytesMax]byte

// In the order of descriptor-type in wasi:filesystem/types.
var entryTypes = [...]uint8{DT_UNKNOWN, DT_BLK, DT_CHR, DT_DIR, DT_FIFO, DT_LNK, DT_REG, DT_SOCK}

// WASI lists no inode numbers, and callers skip an entry with 0. Linux has this value for FUSE in that case.
const unknownInode = 0xffffffff

type listing struct {
	handle uint32
	// The next Dirent or error, which the last call could not return.
	entry []byte
	err   error
}

func (l *listing) reset() {
	if l.handle != 0 {
		dropEntries(l.handle)
	}
	*l = listing{}
}

// peek reports whether there is another entry.
func (l *listing) peek() bool {
	for len(l.entry) == 0 && l.err == nil {
		var r result
		receiveAt(unsafe.Pointer(&receivedName))
		entriesNext(l.handle, &r)
		switch err := r.fileErr(4); {
		case err == ENOENT:
			// The file was removed while the host read the directory.
		case err != nil:
			l.err = err
		case *r.u8(4) == 0:
			return false
		default:
			const nameAt = uint32(unsafe.Offsetof(Dirent{}.Name))
			// At least one NUL follows the name.
			l.entry = append(l.entry, make([]byte, (nameAt+*r.u32(16)+8)&^7)...)
			byteorder.LEPutUint64(l.entry[unsafe.Offsetof(Dirent{}.Ino):], unknownInode)
			byteorder.LEPutUint16(l.entry[unsafe.Offsetof(Dirent{}.Reclen):], uint16(len(l.entry)))
			l.entry[unsafe.Offsetof(Dirent{}.Type)] = entryTypes[*r.u8(8)]
			copy(l.entry[nameAt:], receivedName[:*r.u32(16)])
		}
	}
	return l.err == nil
}

func ReadDirent(fd int, b []byte) (n int, err error) {
	err = atFile(fd, ENOTDIR, func(f *file) (err error) {
		l := &f.listing
		if l.handle == 0 {
			var r result
			if fileEntries(f.base, &r); r.failed() {
				return r.fileErr(4)
			}
			l.handle = *r.u32(4)
		}
		for ; l.peek() && len(l.entry) <= len(b)-n; l.entry = l.entry[:0] {
			n += copy(b[n:], l.entry)
		}
		if n == 0 && len(l.entry) > 0 {
			return EINVAL
		} else if n == 0 {
			err, l.err = l.err, nil
		}
		return err
	})
	return n, err
}

func Mkdir(path string, mode uint32) error        { return Mkdirat(AT_FDCWD, path, mode) }
func Rmdir(path string) error                     { return EustonUnlinkat(AT_FDCWD, path, AT_REMOVEDIR) }
func Unlink(path string) error                    { return EustonUnlinkat(AT_FDCWD, path, 0) }
func Rename(from, to string) error                { return Renameat(AT_FDCWD, from, AT_FDCWD, to) }
func Link(from, to string) error                  { return EustonLinkat(AT_FDCWD, from, AT_FDCWD, to, 0) }
func Symlink(target, path string) error           { return EustonSymlinkat(target, AT_FDCWD, path) }
func Readlink(path string, b []byte) (int, error) { return EustonReadlinkat(AT_FDCWD, path, b) }

// entry omits a final slash, with which the host would follow a link.
func (l location) entry() location {
	l.name = stringslite.TrimSuffix(l.name, "/")
	return l
}

// creationErr gives EEXIST the precedence that it has on Linux.
func (l location) creationErr(err error) error {
	if err != nil && err != EEXIST && l.entry().stat(false, new(Stat_t)) == nil {
		return EEXIST
	}
	return l.changeErr(err)
}

// requireDirectory checks what a final slash demands.
func (l location) requireDirectory() error {
	var st Stat_t
	if err := l.entry().stat(false, &st); err != nil || st.Filetype == FILETYPE_DIRECTORY {
		return err
	}
	return ENOTDIR
}

func Mkdirat(dirfd int, path string, mode uint32) error {
	return atPath(dirfd, path, func(l location) error {
		var r result
		useCreationMode(mode)
		fileMkdir(l.base, l.name, &r)
		return l.creationErr(r.fileErr(1))
	})
}

func EustonUnlinkat(dirfd int, path string, flags int) error {
	return atPath(dirfd, path, func(l location) error {
		var r result
		switch {
		case flags&AT_REMOVEDIR == 0 && isDir(l.name):
			return cmp.Or[error](l.requireDirectory(), EISDIR)
		case flags&AT_REMOVEDIR == 0:
			fileUnlink(l.base, l.name, &r)
		case l.isMountPoint():
			return EBUSY
		default:
			fileRmdir(l.base, l.entry().name, &r)
		}
		return l.changeErr(r.fileErr(1))
	})
}

func betweenPaths(fromDir int, fromPath string, toDir int, toPath string, call func(from, to location) error) error {
	return atPath(fromDir, fromPath, func(from location) error {
		to, err := locate(toDir, toPath)
		if err != nil {
			return err
		}
		// The host has these errors for another file system, and for mounts with different permissions.
		if err = call(from, to); from.mount != to.mount && (err == EIO || err == EPERM) {
			return EXDEV
		}
		return to.changeErr(err)
	})
}

func Renameat(fromDir int, from string, toDir int, to string) error {
	return betweenPaths(fromDir, from, toDir, to, func(from, to location) error {
		if from.isMountPoint() || to.isMountPoint() {
			return EBUSY
		}
		if (isDir(from.name) || isDir(to.name)) && from.requireDirectory() == ENOTDIR {
			return ENOTDIR
		}
		var r result
		fileRename(from.base, from.entry().name, to.base, to.entry().name, &r)
		return r.fileErr(1)
	})
}

func EustonLinkat(fromDir int, from string, toDir int, to string, flags int) error {
	if flags != 0 {
		return unsupported("linkat with flags")
	}
	return betweenPaths(fromDir, from, toDir, to, func(from, to location) error {
		var r result
		if fileLink(from.base, false, from.name, to.base, to.name, &r); r.failed() {
			return cmp.Or(from.stat(false, new(Stat_t)), to.creationErr(r.fileErr(1)))
		}
		return nil
	})
}

func EustonSymlinkat(target string, dirfd int, path string) error {
	if err := checkPath(target); err != nil {
		return err
	}
	return atPath(dirfd, path, func(l location) error {
		var r result
		fileSymlink(l.base, target, l.name, &r)
		return l.creationErr(r.fileErr(1))
	})
}

func (l location) readLink() (string, error) {
	var r result
	receiveAt(unsafe.Pointer(&receivedName))
	if fileReadlink(l.base, l.name, &r); r.failed() {
		return "", r.fileErr(4)
	}
	return string(receivedName[:*r.u32(8)]), nil
}

func EustonReadlinkat(dirfd int, path string, b []byte) (n int, err error) {
	err = atPath(dirfd, path, func(l location) error {
		target, err := l.readLink()
		n = copy(b, target)
		return err
	})
	return n, err
}
