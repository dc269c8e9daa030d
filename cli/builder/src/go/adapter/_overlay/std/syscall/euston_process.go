// The process, its limits and its clocks. build/derive.go calls a function with the prefix Euston
// in place of the one of package unix, or the private one of this package, that has the rest of its name.

package syscall

import (
	"internal/stringslite"
	_ "unsafe"
)

type unsupported string

func (call unsupported) Error() string { return string(call) + " is not available in a Wasm sandbox" }
func (unsupported) Unwrap() error      { return ENOSYS }

// EustonUnsupported returns the error of a call that cannot work.
func EustonUnsupported(call string) error { return unsupported(call) }

// The process leads its own group, and has one thread.

func Getpgrp() int { return Getpid() }
func Gettid() int  { return Getpid() }

func Getpgid(pid int) (int, error) {
	if pid != 0 && pid != Getpid() {
		return -1, ESRCH
	}
	return Getpid(), nil
}

func EustonGetresuid() (int, int, int) { return Getuid(), Getuid(), Getuid() }
func EustonGetresgid() (int, int, int) { return Getgid(), Getgid(), Getgid() }

// A pod's limit on sockets, and that on files, which cannot be changed.
var descriptorLimit = Rlimit{Cur: 8192, Max: 8192}

func Getrlimit(resource int, limit *Rlimit) error {
	if resource != RLIMIT_NOFILE {
		return EINVAL
	}
	*limit = descriptorLimit
	return nil
}

func Setrlimit(resource int, limit *Rlimit) error {
	if resource != RLIMIT_NOFILE || *limit != descriptorLimit {
		return EPERM
	}
	return nil
}

// hostname has the sources of os.Hostname.
func hostname() string {
	if fd, err := Open("/etc/hostname", O_RDONLY, 0); err == nil {
		defer Close(fd)
		var text [len(Utsname{}.Nodename)]byte
		if n, err := Read(fd, text[:]); err == nil {
			return stringslite.TrimSuffix(string(text[:n]), "\n")
		}
	}
	name, _ := Getenv("HOSTNAME")
	return name
}

func Uname(name *Utsname) error {
	*name = Utsname{}
	for field, text := range map[*[65]int8]string{&name.Sysname: "wasip1", &name.Nodename: hostname(), &name.Machine: "wasm"} {
		for i := range min(len(text), len(field)-1) {
			field[i] = int8(text[i])
		}
	}
	return nil
}

func EustonGetrandom(b []byte, _ int) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	return len(b), RandomGet(b)
}

//go:linkname monotonicTime runtime.nanotime
func monotonicTime() int64

func EustonClockGettime(clock int32, time *Timespec) error {
	const realtime, monotonic, monotonicRaw, realtimeCoarse, monotonicCoarse, boot = 0, 1, 4, 5, 6, 7
	switch clock {
	case realtime, realtimeCoarse:
		seconds, nanoseconds := now()
		*time = Timespec{seconds, int64(nanoseconds)}
	case monotonic, monotonicRaw, monotonicCoarse, boot:
		*time = NsecToTimespec(monotonicTime())
	default:
		return unsupported("clock_gettime, except for the real and the monotonic time,")
	}
	return nil
}

func Time(result *Time_t) (Time_t, error) {
	seconds, _ := now()
	if result != nil {
		*result = Time_t(seconds)
	}
	return Time_t(seconds), nil
}

// No signal interrupts the sleep.
func Nanosleep(time, _ *Timespec) error {
	if time.Sec < 0 || uint64(time.Nsec) >= 1e9 {
		return EINVAL
	}
	sleepGoroutine(min(time.Sec, 1<<32)*1e9 + time.Nsec)
	return nil
}
