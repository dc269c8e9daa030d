//go:build go1.26

// Package unix stands in for golang.org/x/sys/unix, which has no files for Wasm.
// This file has the names that it shares with package syscall.
package unix

import "syscall"

const (
	E2BIG           = syscall.E2BIG
	EACCES          = syscall.EACCES
	EADDRINUSE      = syscall.EADDRINUSE
	EADDRNOTAVAIL   = syscall.EADDRNOTAVAIL
	EAFNOSUPPORT    = syscall.EAFNOSUPPORT
	EAGAIN          = syscall.EAGAIN
	EALREADY        = syscall.EALREADY
	EBADF           = syscall.EBADF
	EBADFD          = syscall.EBADFD
	EBADMSG         = syscall.EBADMSG
	EBUSY           = syscall.EBUSY
	ECANCELED       = syscall.ECANCELED
	ECHILD          = syscall.ECHILD
	ECONNABORTED    = syscall.ECONNABORTED
	ECONNREFUSED    = syscall.ECONNREFUSED
	ECONNRESET      = syscall.ECONNRESET
	EDEADLK         = syscall.EDEADLK
	EDESTADDRREQ    = syscall.EDESTADDRREQ
	EDOM            = syscall.EDOM
	EDQUOT          = syscall.EDQUOT
	EEXIST          = syscall.EEXIST
	EFAULT          = syscall.EFAULT
	EFBIG           = syscall.EFBIG
	EHOSTDOWN       = syscall.EHOSTDOWN
	EHOSTUNREACH    = syscall.EHOSTUNREACH
	EIDRM           = syscall.EIDRM
	EILSEQ          = syscall.EILSEQ
	EINPROGRESS     = syscall.EINPROGRESS
	EINTR           = syscall.EINTR
	EINVAL          = syscall.EINVAL
	EIO             = syscall.EIO
	EISCONN         = syscall.EISCONN
	EISDIR          = syscall.EISDIR
	ELOOP           = syscall.ELOOP
	EMFILE          = syscall.EMFILE
	EMLINK          = syscall.EMLINK
	EMSGSIZE        = syscall.EMSGSIZE
	EMULTIHOP       = syscall.EMULTIHOP
	ENAMETOOLONG    = syscall.ENAMETOOLONG
	ENETDOWN        = syscall.ENETDOWN
	ENETRESET       = syscall.ENETRESET
	ENETUNREACH     = syscall.ENETUNREACH
	ENFILE          = syscall.ENFILE
	ENOBUFS         = syscall.ENOBUFS
	ENODATA         = syscall.ENODATA
	ENODEV          = syscall.ENODEV
	ENOENT          = syscall.ENOENT
	ENOEXEC         = syscall.ENOEXEC
	ENOLCK          = syscall.ENOLCK
	ENOLINK         = syscall.ENOLINK
	ENOMEM          = syscall.ENOMEM
	ENOMSG          = syscall.ENOMSG
	ENOPROTOOPT     = syscall.ENOPROTOOPT
	ENOSPC          = syscall.ENOSPC
	ENOSYS          = syscall.ENOSYS
	ENOTCONN        = syscall.ENOTCONN
	ENOTDIR         = syscall.ENOTDIR
	ENOTEMPTY       = syscall.ENOTEMPTY
	ENOTRECOVERABLE = syscall.ENOTRECOVERABLE
	ENOTSOCK        = syscall.ENOTSOCK
	ENOTSUP         = syscall.ENOTSUP
	ENOTTY          = syscall.ENOTTY
	ENXIO           = syscall.ENXIO
	EOPNOTSUPP      = syscall.EOPNOTSUPP
	EOVERFLOW       = syscall.EOVERFLOW
	EOWNERDEAD      = syscall.EOWNERDEAD
	EPERM           = syscall.EPERM
	EPIPE           = syscall.EPIPE
	EPROTO          = syscall.EPROTO
	EPROTONOSUPPORT = syscall.EPROTONOSUPPORT
	EPROTOTYPE      = syscall.EPROTOTYPE
	ERANGE          = syscall.ERANGE
	EROFS           = syscall.EROFS
	ESPIPE          = syscall.ESPIPE
	ESRCH           = syscall.ESRCH
	ESTALE          = syscall.ESTALE
	ETIMEDOUT       = syscall.ETIMEDOUT
	ETXTBSY         = syscall.ETXTBSY
	EWOULDBLOCK     = syscall.EWOULDBLOCK
	EXDEV           = syscall.EXDEV
)

const (
	SIGABRT  = syscall.SIGABRT
	SIGALRM  = syscall.SIGALRM
	SIGCHLD  = syscall.SIGCHLD
	SIGCONT  = syscall.SIGCONT
	SIGHUP   = syscall.SIGHUP
	SIGINT   = syscall.SIGINT
	SIGKILL  = syscall.SIGKILL
	SIGPIPE  = syscall.SIGPIPE
	SIGQUIT  = syscall.SIGQUIT
	SIGSTOP  = syscall.SIGSTOP
	SIGTERM  = syscall.SIGTERM
	SIGTSTP  = syscall.SIGTSTP
	SIGUSR1  = syscall.SIGUSR1
	SIGUSR2  = syscall.SIGUSR2
	SIGWINCH = syscall.SIGWINCH
)

const (
	AF_INET          = syscall.AF_INET
	AF_INET6         = syscall.AF_INET6
	AF_UNIX          = syscall.AF_UNIX
	IPPROTO_IP       = syscall.IPPROTO_IP
	IPPROTO_IPV6     = syscall.IPPROTO_IPV6
	IPPROTO_TCP      = syscall.IPPROTO_TCP
	IPPROTO_UDP      = syscall.IPPROTO_UDP
	IPV6_V6ONLY      = syscall.IPV6_V6ONLY
	MSG_DONTWAIT     = syscall.MSG_DONTWAIT
	MSG_PEEK         = syscall.MSG_PEEK
	SOCK_CLOEXEC     = syscall.SOCK_CLOEXEC
	SOCK_DGRAM       = syscall.SOCK_DGRAM
	SOCK_NONBLOCK    = syscall.SOCK_NONBLOCK
	SOCK_STREAM      = syscall.SOCK_STREAM
	SOL_SOCKET       = syscall.SOL_SOCKET
	SOL_TCP          = syscall.SOL_TCP
	SOMAXCONN        = syscall.SOMAXCONN
	SO_KEEPALIVE     = syscall.SO_KEEPALIVE
	SO_RCVBUF        = syscall.SO_RCVBUF
	SO_REUSEADDR     = syscall.SO_REUSEADDR
	SO_SNDBUF        = syscall.SO_SNDBUF
	TCP_DEFER_ACCEPT = syscall.TCP_DEFER_ACCEPT
	TCP_KEEPCNT      = syscall.TCP_KEEPCNT
	TCP_KEEPIDLE     = syscall.TCP_KEEPIDLE
	TCP_KEEPINTVL    = syscall.TCP_KEEPINTVL
	TCP_NODELAY      = syscall.TCP_NODELAY
)

const (
	AT_FDCWD            = syscall.AT_FDCWD
	AT_SYMLINK_NOFOLLOW = syscall.AT_SYMLINK_NOFOLLOW
	F_GETLK             = syscall.F_GETLK
	F_OFD_GETLK         = syscall.F_OFD_GETLK
	F_OFD_SETLK         = syscall.F_OFD_SETLK
	F_OFD_SETLKW        = syscall.F_OFD_SETLKW
	F_RDLCK             = syscall.F_RDLCK
	F_SETLK             = syscall.F_SETLK
	F_SETLKW            = syscall.F_SETLKW
	F_UNLCK             = syscall.F_UNLCK
	F_WRLCK             = syscall.F_WRLCK
	LOCK_EX             = syscall.LOCK_EX
	LOCK_NB             = syscall.LOCK_NB
	LOCK_SH             = syscall.LOCK_SH
	LOCK_UN             = syscall.LOCK_UN
	MADV_NORMAL         = syscall.MADV_NORMAL
	MADV_RANDOM         = syscall.MADV_RANDOM
	MADV_SEQUENTIAL     = syscall.MADV_SEQUENTIAL
	MADV_WILLNEED       = syscall.MADV_WILLNEED
	MAP_POPULATE        = syscall.MAP_POPULATE
	MAP_PRIVATE         = syscall.MAP_PRIVATE
	MAP_SHARED          = syscall.MAP_SHARED
	O_CLOEXEC           = syscall.O_CLOEXEC
	O_CREAT             = syscall.O_CREAT
	O_DSYNC             = syscall.O_DSYNC
	O_NOCTTY            = syscall.O_NOCTTY
	O_NONBLOCK          = syscall.O_NONBLOCK
	O_RDONLY            = syscall.O_RDONLY
	O_RDWR              = syscall.O_RDWR
	O_SYNC              = syscall.O_SYNC
	O_WRONLY            = syscall.O_WRONLY
	PROT_READ           = syscall.PROT_READ
	PROT_WRITE          = syscall.PROT_WRITE
	RLIMIT_NOFILE       = syscall.RLIMIT_NOFILE
	RUSAGE_SELF         = syscall.RUSAGE_SELF
	SYS_IOCTL           = syscall.SYS_IOCTL
	Stderr              = syscall.Stderr
	Stdin               = syscall.Stdin
	Stdout              = syscall.Stdout
	TCGETS              = syscall.TCGETS
	TCSETS              = syscall.TCSETS
	TIOCGWINSZ          = syscall.TIOCGWINSZ
)

type (
	Errno         = syscall.Errno
	Flock_t       = syscall.Flock_t
	Rlimit        = syscall.Rlimit
	Rusage        = syscall.Rusage
	Signal        = syscall.Signal
	Sockaddr      = syscall.Sockaddr
	SockaddrInet4 = syscall.SockaddrInet4
	SockaddrInet6 = syscall.SockaddrInet6
	Stat_t        = syscall.Stat_t
	Statfs_t      = syscall.Statfs_t
	SysProcAttr   = syscall.SysProcAttr
	Termios       = syscall.Termios
	Timespec      = syscall.Timespec
	Timeval       = syscall.Timeval
)

var (
	Bind          = syscall.Bind
	Chmod         = syscall.Chmod
	Close         = syscall.Close
	CloseOnExec   = syscall.CloseOnExec
	Dup           = syscall.Dup
	Dup2          = syscall.Dup2
	Dup3          = syscall.Dup3
	Exec          = syscall.Exec
	Fchmod        = syscall.Fchmod
	Fchmodat      = syscall.Fchmodat
	FcntlFlock    = syscall.FcntlFlock
	Fdatasync     = syscall.Fdatasync
	Flock         = syscall.Flock
	Fstat         = syscall.Fstat
	Fstatfs       = syscall.Fstatfs
	Fsync         = syscall.Fsync
	Getegid       = syscall.Getegid
	Geteuid       = syscall.Geteuid
	Getgid        = syscall.Getgid
	Getpagesize   = syscall.Getpagesize
	Getpid        = syscall.Getpid
	Getppid       = syscall.Getppid
	Getrlimit     = syscall.Getrlimit
	Getrusage     = syscall.Getrusage
	GetsockoptInt = syscall.GetsockoptInt
	Getuid        = syscall.Getuid
	Kill          = syscall.Kill
	Listen        = syscall.Listen
	Lstat         = syscall.Lstat
	Madvise       = syscall.Madvise
	Mkfifo        = syscall.Mkfifo
	Mlock         = syscall.Mlock
	Mmap          = syscall.Mmap
	Munlock       = syscall.Munlock
	Munmap        = syscall.Munmap
	Open          = syscall.Open
	Read          = syscall.Read
	Recvfrom      = syscall.Recvfrom
	SetNonblock   = syscall.SetNonblock
	Setrlimit     = syscall.Setrlimit
	SetsockoptInt = syscall.SetsockoptInt
	Socket        = syscall.Socket
	Stat          = syscall.Stat
	Statfs        = syscall.Statfs
	Syscall       = syscall.Syscall
	Syscall6      = syscall.Syscall6
	Umask         = syscall.Umask
	Write         = syscall.Write
)
