// Open files, on wasi:filesystem 0.2.

package syscall

import (
	"sync"
	"unsafe"
)

const (
	// The last four change nothing for a regular file in a pod.
	knownOpenFlags = O_ACCMODE | O_APPEND | O_CREAT | O_DIRECTORY | O_EXCL | O_NOFOLLOW | O_SYNC | O_TRUNC |
		O_CLOEXEC | O_NOATIME | O_NOCTTY | O_NONBLOCK

	// The host may shorten a read to this size before the end of a file.
	hostReadBytes = 64 << 10
	// The host's copy of the data counts against the container's memory.
	transferBytesMax = 1 << 20
)

// fileMutex guards all files and maps. One suffices, because each host call blocks all goroutines.
var fileMutex sync.Mutex

type file struct {
	location
	flags  int
	offset int64
	closed bool
	// It holds a lock of Flock.
	locked bool
	// The process may hold range locks through it.
	hasRanges bool
	// See Truncate.
	truncator *file
	// See identify.
	id      fileID
	listing listing
}

func (f *file) canRead() bool  { return !f.closed && f.flags&O_WRONLY == 0 }
func (f *file) canWrite() bool { return !f.closed && f.flags&(O_WRONLY|O_RDWR) != 0 }

// findFile returns ifOther for another kind of descriptor.
func findFile(fd int, ifOther Errno) (*file, error) {
	d := find(fd)
	if f, ok := d.(*file); ok {
		return f, nil
	}
	if d == nil && uint(fd) > Stderr {
		return nil, EBADF
	}
	return nil, ifOther
}

// atFile runs a call with fileMutex held.
func atFile(fd int, ifOther Errno, call func(*file) error) error {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	f, err := findFile(fd, ifOther)
	if err != nil {
		return err
	}
	return call(f)
}

func Open(path string, flags int, mode uint32) (int, error) {
	return Openat(AT_FDCWD, path, flags, mode)
}

func Openat(dirfd int, path string, flags int, mode uint32) (int, error) {
	if flags&^knownOpenFlags != 0 {
		return -1, unsupported("open with a flag such as O_DIRECT, O_PATH or O_TMPFILE")
	}
	if d, ok := deviceAt(path); ok {
		return register(d), nil
	}
	f := &file{flags: flags}
	if err := atPath(dirfd, path, func(l location) error { return f.open(l, mode) }); err != nil {
		return -1, err
	}
	return register(f), nil
}

// hostFlags packs the members of a flags type of WIT.
func hostFlags(members ...bool) (flags uint32) {
	for i, isSet := range members {
		if isSet {
			flags |= 1 << i
		}
	}
	return flags
}

func (f *file) has(flags int) bool { return f.flags&flags == flags }

func (f *file) open(l location, mode uint32) error {
	if f.has(O_CREAT) {
		useCreationMode(mode)
	}
	var r result
	how := hostFlags(f.has(O_CREAT), f.has(O_DIRECTORY), f.has(O_CREAT|O_EXCL), f.has(O_TRUNC))
	fileOpen(l.base, !f.has(O_NOFOLLOW), l.name, how, hostFlags(f.canRead(), f.canWrite()), &r)
	switch err := r.fileErr(4); {
	case err == ENOMEM:
		return EMFILE
	case err != nil && (f.canWrite() || f.has(O_CREAT)):
		return l.changeErr(err)
	case err != nil:
		return err
	}
	f.location = location{mount: l.mount, base: *r.u32(4), absolute: l.absolute}
	if f.has(O_TRUNC) {
		return f.truncateMaps(0)
	}
	return nil
}

func (f *file) close() {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	f.closed = true
	f.listing.reset()
	if f.truncator != nil {
		dropFile(f.truncator.base)
	}
	if f.isMapped() {
		// As on Linux, a map keeps the file open, but the locks of the process end.
		fileLockRange(f.base, processOwner, 0, 0, noLock, new(result))
	} else {
		dropFile(f.base)
	}
}

// read advances the offset.
func (f *file) read(b []byte, offset *int64) (int, error) {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	if !f.canRead() {
		return -1, EBADF
	}
	n, err := f.fill(b, *offset)
	if n == 0 && err != nil {
		return -1, err
	}
	*offset += int64(n)
	return n, nil
}

// fill reads until the buffer is full or the file ends.
func (f *file) fill(b []byte, offset int64) (n int, _ error) {
	for last := hostReadBytes; n < len(b) && last >= hostReadBytes; n += last {
		var r result
		receiveAt(unsafe.Pointer(&b[n]))
		fileRead(f.base, int64(min(len(b)-n, transferBytesMax)), offset+int64(n), &r)
		if err := r.fileErr(4); err == EBADF {
			return n, EISDIR
		} else if err != nil {
			return n, err
		}
		last = int(*r.u32(8))
	}
	return n, nil
}

// write advances the offset.
func (f *file) write(b []byte, offset *int64) (n int, err error) {
	fileMutex.Lock()
	defer fileMutex.Unlock()
	if !f.canWrite() {
		return -1, EBADF
	}
	for n < len(b) {
		part := b[n:min(len(b), n+transferBytesMax)]
		start, end, err := f.writePart(part, *offset)
		if err != nil && n == 0 {
			return -1, err
		} else if start == end {
			break
		}
		n, *offset = n+int(end-start), end
		if err := f.updateMaps(part[:end-start], start); err != nil {
			return -1, err
		}
	}
	if f.has(O_DSYNC) {
		if err := f.sync(fileSync); err != nil {
			return -1, err
		}
	}
	return n, nil
}

// writePart returns the range of the file that it has written.
func (f *file) writePart(b []byte, offset int64) (start, end int64, err error) {
	if f.has(O_APPEND) {
		var st Stat_t
		if err = f.append(b); err == nil {
			err = f.stat(true, &st)
		}
		if err != nil {
			return 0, 0, err
		}
		return st.Size - int64(len(b)), st.Size, nil
	}
	var r result
	if fileWrite(f.base, &b[0], uint32(len(b)), offset, &r); r.failed() {
		return 0, 0, r.fileErr(8)
	}
	return offset, offset + int64(r[1]), nil
}

// append makes one write, so that another pod's cannot divide it. The node needs no permit for that.
func (f *file) append(b []byte) error {
	var r result
	if fileAppender(f.base, &r); r.failed() {
		return r.fileErr(4)
	}
	stream := *r.u32(4)
	defer dropOutput(stream)
	if outputWrite(stream, &b[0], uint32(len(b)), &r); !r.failed() {
		outputFlush(stream, &r)
	}
	if !r.failed() {
		return nil
	}
	if hasCause, cause := *r.u8(4) == 0, *r.u32(8); hasCause {
		defer dropError(cause)
		if fileErrorCode(cause, &r); *r.u8(0) == 1 {
			return fileErrors[*r.u8(1)]
		}
	}
	return EIO
}

func findSeekable(fd int, offset int64) (*file, error) {
	if offset < 0 {
		return nil, EINVAL
	}
	return findFile(fd, ESPIPE)
}

func Pread(fd int, b []byte, offset int64) (int, error) {
	f, err := findSeekable(fd, offset)
	if err != nil {
		return -1, err
	}
	return f.read(b, &offset)
}

func Pwrite(fd int, b []byte, offset int64) (int, error) {
	f, err := findSeekable(fd, offset)
	if err != nil {
		return -1, err
	}
	return f.write(b, &offset)
}

// position converts an offset to one from the start of the file.
func (f *file) position(offset int64, whence int) (int64, error) {
	switch whence {
	case WHENCE_SET:
	case WHENCE_CUR:
		offset += f.offset
	case WHENCE_END:
		var st Stat_t
		if err := f.stat(true, &st); err != nil {
			return -1, err
		}
		offset += st.Size
	default:
		return -1, EINVAL
	}
	if offset < 0 {
		return -1, EINVAL
	}
	return offset, nil
}

func Seek(fd int, offset int64, whence int) (position int64, err error) {
	err = atFile(fd, ESPIPE, func(f *file) error {
		if position, err = f.position(offset, whence); err != nil {
			return err
		}
		// A listing can only start again.
		if f.listing.handle != 0 && (offset != 0 || whence != WHENCE_SET) {
			return EINVAL
		}
		f.offset = position
		f.listing.reset()
		return nil
	})
	return position, err
}

func (f *file) sync(call func(uint32, *result)) error {
	var r result
	call(f.base, &r)
	return r.fileErr(1)
}

func Fsync(fd int) error {
	return atFile(fd, EINVAL, func(f *file) error { return f.sync(fileSync) })
}

func Fdatasync(fd int) error {
	return atFile(fd, EINVAL, func(f *file) error { return f.sync(fileSyncData) })
}

func (f *file) truncate(size int64) error {
	if size < 0 || !f.canWrite() {
		return EINVAL
	}
	var r result
	if fileSetSize(f.base, size, &r); r.failed() {
		return r.fileErr(1)
	}
	return f.truncateMaps(size)
}

func Ftruncate(fd int, size int64) error {
	return atFile(fd, EINVAL, func(f *file) error { return f.truncate(size) })
}

// Truncate has to open the file. Closing it would end the process's range locks, so it stays open with their holder.
func Truncate(path string, size int64) error {
	if size < 0 {
		return EINVAL
	}
	return atPath(AT_FDCWD, path, func(l location) error {
		holder := l.rangeHolder()
		if holder != nil && holder.truncator != nil {
			return holder.truncator.truncate(size)
		}
		f := &file{flags: O_WRONLY}
		if err := f.open(l, 0); err != nil {
			return err
		}
		if holder != nil {
			holder.truncator = f
		} else {
			defer dropFile(f.base)
		}
		return f.truncate(size)
	})
}
