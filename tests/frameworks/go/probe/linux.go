package main

import (
	"errors"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

func panicOf(call func()) (value any) {
	defer func() { value = recover() }()
	call()
	return nil
}

func init() {
	checks["linux-names"] = func(say report) {
		for _, number := range []syscall.Errno{unix.ENOTBLK, unix.ECONNRESET, unix.EWOULDBLOCK, unix.ENODATA, unix.EOPNOTSUPP, syscall.EBADFD} {
			say(number, unix.ErrnoName(number), number.Timeout())
		}
		say(syscall.SIGSTKFLT, syscall.SIGCHLD, unix.SignalName(syscall.SIGWINCH), unix.SignalNum("SIGCONT"), syscall.Signal(-1))
		rights := must(unix.ParseSocketControlMessage(syscall.UnixRights(3, 4)))
		say(unix.ParseUnixRights(&rights[0]))
		var clock unix.Timespec
		var system unix.Utsname
		ok(errors.Join(unix.ClockGettime(unix.CLOCK_REALTIME, &clock), unix.Uname(&system), unix.Nanosleep(&unix.Timespec{Nsec: 1}, nil)))
		say(time.Since(time.Unix(clock.Unix())).Abs() < time.Minute, unix.ByteSliceToString(system.Nodename[:]) == must(os.Hostname()))
		fd := must(unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0))
		ok(unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
		say(must(unix.Getsockname(fd)).(*unix.SockaddrInet4).Addr, unix.Close(fd))
	}
	checks["linux-files"] = inDirectory(func(say report, dir string) {
		parent := must(unix.Open(dir, unix.O_DIRECTORY|unix.O_CLOEXEC, 0))
		defer unix.Close(parent)
		fd := must(unix.Openat(parent, "eight-ch", unix.O_CREAT|unix.O_RDWR|unix.O_NONBLOCK, 0o600))
		defer unix.Close(fd)
		parts := [][]byte{make([]byte, 1), make([]byte, 9)}
		say(must(unix.Writev(fd, [][]byte{[]byte("ab"), []byte("cd")})), must(unix.Preadv(fd, parts, 1)), parts)
		ok(unix.UtimesNanoAt(parent, "eight-ch", []unix.Timespec{{Nsec: unix.UTIME_NOW}, {Sec: 1000, Nsec: 1}}, 0))
		var st unix.Stat_t
		ok(unix.Fstatat(fd, "", &st, unix.AT_EMPTY_PATH))
		say(st.Size, st.Mode, st.Mtim, st.Atim.Sec > 1000, st.Ctim.Sec == must(os.Stat(dir+"/eight-ch")).Sys().(*syscall.Stat_t).Ctim.Sec)
		say(unix.Access(dir+"/eight-ch", unix.W_OK), unix.Access(dir+"/eight-ch", unix.X_OK), unix.Access(dir, unix.X_OK), syscall.Access(dir+"/b", 0))
		list := make([]byte, 4096)
		for list = list[:must(unix.Getdents(parent, list))]; len(list) > 0; {
			entry := (*syscall.Dirent)(unsafe.Pointer(&list[0]))
			if _, count, names := unix.ParseDirent(list[:entry.Reclen], 1, nil); count == 1 {
				say(names, entry.Reclen, entry.Type == unix.DT_REG)
			}
			list = list[entry.Reclen:]
		}
		say(unix.Linkat(parent, "eight-ch", parent, "b", 0), syscall.Unlinkat(parent, "b"), unix.Unlinkat(parent, "b", 0))
	})
	checks["anonymous-maps"] = func(say report) {
		for _, sharing := range []int{unix.MAP_PRIVATE, unix.MAP_SHARED} {
			data := must(unix.Mmap(-1, 0, 5000, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANONYMOUS|sharing))
			say(len(data), data[0], data[4999], uintptr(unsafe.Pointer(&data[0]))%4096)
			data[0], data[4999] = 1, 2
			say(unix.Madvise(data[4096:], unix.MADV_DONTNEED), data[0], data[4999])
			say(unix.Munmap(data[1:]), unix.Munmap(data), unix.Munmap(data))
		}
	}
	podChecks["refused-calls"] = func(say report) {
		err := unix.Mount("", "", "", 0, "")
		say(err, errors.Is(err, unix.ENOSYS))
		say(syscall.EpollCreate1(0))
		say(panicOf(unix.Sync))
		result, _, number := unix.Syscall(unix.SYS_GETPID, 0, 0, 0)
		say(int(result), number == unix.ENOSYS)
		say(errorOf(unix.Open("/tmp", unix.O_TMPFILE|unix.O_RDWR, 0)))
		say(errorOf(unix.Mmap(-1, 0, 1, unix.PROT_NONE, unix.MAP_ANON|unix.MAP_PRIVATE)))
		say(unix.Access("/usr/share/zoneinfo/UTC", unix.W_OK))
	}
}
