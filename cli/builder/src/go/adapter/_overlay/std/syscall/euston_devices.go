// The files of /dev that services name in their configuration.

package syscall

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
