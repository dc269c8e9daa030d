// Linux's variants of the calls for files and sockets; see euston_process.go for the prefix.

package syscall

func Getdents(fd int, b []byte) (int, error) { return ReadDirent(fd, b) }

func Getcwd(b []byte) (int, error) {
	dir, _ := Getwd()
	if len(dir) >= len(b) {
		return -1, ERANGE
	}
	return copy(b, dir+"\x00"), nil
}

// Every pipe and socket is non-blocking, and no other program can inherit it.

func Pipe2(ends []int, flags int) error {
	if flags&^(O_CLOEXEC|O_NONBLOCK) != 0 {
		return EINVAL
	}
	return Pipe(ends)
}

func Accept4(fd, flags int) (int, Sockaddr, error) {
	if flags&^(SOCK_CLOEXEC|SOCK_NONBLOCK) != 0 {
		return -1, nil, EINVAL
	}
	return Accept(fd)
}

// As for root on Linux, the permission bits matter only for executing a file.
func Faccessat(dirfd int, path string, mode uint32, flags int) error {
	const write, execute = 2, 1
	var st Stat_t
	if mode > 7 || flags&^(AT_SYMLINK_NOFOLLOW|_AT_EACCESS) != 0 {
		return EINVAL
	} else if err := Fstatat(dirfd, path, &st, flags); err != nil {
		return err
	}
	if _, isDevice := deviceAt(path); mode&write != 0 && !isDevice {
		if err := atPath(dirfd, path, func(l location) error { return l.changeErr(EPERM) }); err != EPERM {
			return err
		}
	}
	if mode&execute != 0 && st.Mode&0o111 == 0 && st.Filetype != FILETYPE_DIRECTORY {
		return EACCES
	}
	return nil
}

func EustonRenameat2(fromDir int, from string, toDir int, to string, flags uint) error {
	if flags != 0 {
		return unsupported("renameat2 with flags")
	}
	return Renameat(fromDir, from, toDir, to)
}

func EustonUtimes(path string, times *[2]Timeval) error {
	return EustonFutimesat(AT_FDCWD, path, times)
}

func EustonFutimesat(dirfd int, path string, times *[2]Timeval) error {
	if times == nil {
		return EustonUtimensat(dirfd, path, nil, 0)
	}
	return EustonUtimensat(dirfd, path, &[2]Timespec{{times[0].Sec, times[0].Usec * 1000}, {times[1].Sec, times[1].Usec * 1000}}, 0)
}

// Go's version for Linux needs /proc.
func Futimes(int, []Timeval) error { return unsupported("futimes") }

// Callers extend the file themselves after this error, which some file systems of Linux return too.
func Fallocate(int, uint32, int64, int64) error { return EOPNOTSUPP }

// Advice about the node's cache changes no result.
func EustonFadvise(fd int, _, _ int64, _ int) error {
	_, err := findFile(fd, ESPIPE)
	return err
}

func joined(parts [][]byte) (all []byte) {
	for _, part := range parts {
		all = append(all, part...)
	}
	return all
}

func scatter(parts [][]byte, read func([]byte) (int, error)) (int, error) {
	all := joined(parts)
	n, err := read(all)
	all = all[:max(n, 0)]
	for _, part := range parts {
		all = all[copy(part, all):]
	}
	return n, err
}

func EustonWritev(fd int, parts [][]byte) (int, error) { return Write(fd, joined(parts)) }

func EustonPwritev(fd int, parts [][]byte, offset int64) (int, error) {
	return Pwrite(fd, joined(parts), offset)
}

func EustonReadv(fd int, parts [][]byte) (int, error) {
	return scatter(parts, func(b []byte) (int, error) { return Read(fd, b) })
}

func EustonPreadv(fd int, parts [][]byte, offset int64) (int, error) {
	return scatter(parts, func(b []byte) (int, error) { return Pread(fd, b, offset) })
}
