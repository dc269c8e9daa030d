//go:build go1.26

package unix

import (
	"bytes"
	"os"
	"runtime"
)

const (
	SO_REUSEPORT     = 15
	TCP_USER_TIMEOUT = 18

	PathMax = 4096
)

type Winsize struct{ Row, Col, Xpixel, Ypixel uint16 }

// No descriptor is a terminal.

func IoctlGetTermios(int, uint) (*Termios, error) { return new(Termios), ENOTTY }
func IoctlSetTermios(int, uint, *Termios) error   { return ENOTTY }
func IoctlGetWinsize(int, uint) (*Winsize, error) { return new(Winsize), ENOTTY }

type Utsname struct{ Sysname, Nodename, Release, Version, Machine, Domainname [65]byte }

func Uname(name *Utsname) error {
	host, err := os.Hostname()
	*name = Utsname{}
	copy(name.Sysname[:], runtime.GOOS)
	copy(name.Nodename[:64], host)
	copy(name.Machine[:], runtime.GOARCH)
	return err
}

func ByteSliceToString(text []byte) string {
	text, _, _ = bytes.Cut(text, []byte{0})
	return string(text)
}

func Mknod(string, uint32, int) error { return os.NewSyscallError("mknod", ENOSYS) }
