package os

import (
	"internal/filepathlite"
	"internal/stringslite"
	"syscall"
)

// A container runtime always sets HOME.
func init() {
	if _, isSet := LookupEnv("HOME"); !isSet {
		Setenv("HOME", "/")
	}
}

func hostname() (string, error) {
	name, err := ReadFile("/etc/hostname")
	if variable := Getenv("HOSTNAME"); err != nil && variable != "" {
		return variable, nil
	}
	return stringslite.TrimSuffix(string(name), "\n"), err
}

var initialDirectory, _ = syscall.Getwd()

// The program need not be a file of the container. Services use this path to find files beside it.
func executable() (string, error) {
	args := runtime_args()
	if len(args) == 0 {
		return "", ErrNotExist
	}
	if filepathlite.IsAbs(args[0]) {
		return args[0], nil
	}
	return filepathlite.Clean(initialDirectory + "/" + filepathlite.Base(args[0])), nil
}

// Pipe returns a connected pair of Files.
func Pipe() (r, w *File, err error) {
	var ends [2]int
	if err := syscall.Pipe(ends[:]); err != nil {
		return nil, nil, NewSyscallError("pipe", err)
	}
	return NewFile(uintptr(ends[0]), "|0"), NewFile(uintptr(ends[1]), "|1"), nil
}
