//go:build go1.26

// Package unix stands in for golang.org/x/sys/unix, which has no files for Wasm. build/linux.go derives the other names.
package unix

import (
	"syscall"
	"unsafe"
)

type (
	Sockaddr      = syscall.Sockaddr
	SockaddrInet4 = syscall.SockaddrInet4
	SockaddrInet6 = syscall.SockaddrInet6
)

// No descriptor is a terminal.

func IoctlGetTermios(int, uint) (*Termios, error) { return new(Termios), ENOTTY }
func IoctlSetTermios(int, uint, *Termios) error   { return ENOTTY }
func IoctlGetWinsize(int, uint) (*Winsize, error) { return new(Winsize), ENOTTY }

func Time(result *Time_t) (Time_t, error) {
	seconds, err := syscall.Time((*syscall.Time_t)(result))
	return Time_t(seconds), err
}

// The original needs the list in the order of its numbers, which are WASI's here.
func ErrnoName(number syscall.Errno) string {
	for _, row := range errorList {
		if row.num == number {
			return row.name
		}
	}
	return ""
}

// The address is a hint, unless the flags have MAP_FIXED, which Mmap refuses.
func MmapPtr(fd int, offset int64, _ unsafe.Pointer, length uintptr, protection, flags int) (unsafe.Pointer, error) {
	data, err := syscall.Mmap(fd, offset, int(length), protection, flags)
	return unsafe.Pointer(unsafe.SliceData(data)), err
}

func MunmapPtr(address unsafe.Pointer, length uintptr) error {
	if address == nil {
		return EINVAL
	}
	return syscall.Munmap(unsafe.Slice((*byte)(address), length))
}
