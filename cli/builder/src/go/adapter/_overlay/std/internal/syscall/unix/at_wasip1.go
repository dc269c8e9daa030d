package unix

import "syscall"

const (
	AT_REMOVEDIR        = syscall.AT_REMOVEDIR
	AT_SYMLINK_NOFOLLOW = syscall.AT_SYMLINK_NOFOLLOW
	UTIME_OMIT          = syscall.UTIME_OMIT
)

var (
	Fchmodat   = syscall.Fchmodat
	Fchownat   = syscall.Fchownat
	Fstatat    = syscall.Fstatat
	Mkdirat    = syscall.Mkdirat
	Openat     = syscall.Openat
	Readlinkat = syscall.EustonReadlinkat
	Renameat   = syscall.Renameat
	Symlinkat  = syscall.EustonSymlinkat
	Unlinkat   = syscall.EustonUnlinkat
	Utimensat  = syscall.EustonUtimensat
)

// Package os passes no flags.
func Linkat(fromDir int, from string, toDir int, to string, _ int) error {
	return syscall.EustonLinkat(fromDir, from, toDir, to)
}
