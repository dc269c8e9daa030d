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
	Linkat     = syscall.EustonLinkat
	Mkdirat    = syscall.Mkdirat
	Openat     = syscall.Openat
	Readlinkat = syscall.EustonReadlinkat
	Renameat   = syscall.Renameat
	Symlinkat  = syscall.EustonSymlinkat
	Unlinkat   = syscall.EustonUnlinkat
	Utimensat  = syscall.EustonUtimensat
)
