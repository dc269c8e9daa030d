// The files of /dev that services name in their configuration, and mount points.

package syscall

import "internal/stringslite"

// A device is a standard stream's descriptor, or one of the constants.
type device int

const (
	nullDevice device = -1 - iota
	randomDevice
)

func deviceAt(path string) (device, bool) {
	switch path {
	case "/dev/stdin":
		return Stdin, true
	case "/dev/stdout":
		return Stdout, true
	case "/dev/stderr":
		return Stderr, true
	case "/dev/null":
		return nullDevice, true
	case "/dev/random", "/dev/urandom":
		return randomDevice, true
	}
	return 0, false
}

func (d device) read(b []byte) (int, error) {
	switch d {
	case nullDevice:
		return 0, nil
	case randomDevice:
		return len(b), RandomGet(b)
	}
	return Read(int(d), b)
}

func (d device) write(b []byte) (int, error) {
	if d < 0 {
		return len(b), nil
	}
	return Write(int(d), b)
}

func (device) watch(_ bool, token uint32) bool {
	wakeToken(token)
	return false
}

func (device) close() {}

func Open(path string, mode int, perm uint32) (int, error) {
	if d, ok := deviceAt(path); ok {
		return register(d), nil
	}
	fd, err := stockOpen(path, mode, perm)
	// The adapter's table of descriptors is full.
	if err == ENOMEM {
		err = EMFILE
	}
	return fd, err
}

// isWithin compares whole names: a volume at /data does not contain /database.
func isWithin(path, mount string) bool {
	rest, ok := stringslite.CutPrefix(path, stringslite.TrimSuffix(mount, "/"))
	return ok && (rest == "" || rest[0] == '/')
}

// isValidPath reports whether the host accepts a path. It traps on any string that is not UTF-8.
func isValidPath(path string) bool {
	for i, r := range path {
		if r == '\uFFFD' && !stringslite.HasPrefix(path[i:], "\uFFFD") {
			return false
		}
	}
	return true
}

// EustonHostPath replaces a path that would trap by one that fails with EINVAL.
func EustonHostPath(path string) string {
	if isValidPath(path) {
		return path
	}
	return "\x00"
}
