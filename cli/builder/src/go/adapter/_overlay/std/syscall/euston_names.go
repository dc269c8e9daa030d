// Names that code for Unix expects. What a sandbox cannot do fails with an error that names the call.

package syscall

import "sync"

const (
	EWOULDBLOCK = EAGAIN
	EHOSTDOWN   = Errno(112)
	ENODATA     = Errno(161)
	ESHUTDOWN   = Errno(108)

	SIGIO     = SIGPOLL
	SIGIOT    = SIGABRT
	SIGVTALRM = SIGVTARLM

	SHUT_RD   = 0
	SHUT_WR   = 1
	SHUT_RDWR = 2

	MSG_PEEK     = 0x2
	MSG_TRUNC    = 0x20
	MSG_DONTWAIT = 0x40

	// Every socket has both properties.
	SOCK_CLOEXEC  = 0
	SOCK_NONBLOCK = 0

	SOL_SOCKET = 1
	SOL_TCP    = IPPROTO_TCP
	// SO_ERROR has Linux's number for SO_REUSEADDR.
	SO_REUSEADDR     = 4
	SO_BROADCAST     = 6
	SO_SNDBUF        = 7
	SO_RCVBUF        = 8
	SO_KEEPALIVE     = 9
	TCP_NODELAY      = 1
	TCP_KEEPIDLE     = 4
	TCP_KEEPINTVL    = 5
	TCP_DEFER_ACCEPT = 9
	TCP_KEEPCNT      = 6

	// Neither affects a regular file.
	O_NONBLOCK = 0
	O_NOCTTY   = 0

	RUSAGE_SELF = 0

	// Syscall fails with ENOSYS, so nothing is a terminal.
	SYS_IOCTL  = 16
	TCGETS     = 0x5401
	TCSETS     = 0x5402
	TIOCGWINSZ = 0x5413
)

var ForkLock sync.RWMutex

type Termios struct {
	Iflag, Oflag, Cflag, Lflag uint32
	Line                       uint8
	Cc                         [32]uint8
	Ispeed, Ospeed             uint32
}

type Credential struct {
	Uid, Gid    uint32
	Groups      []uint32
	NoSetGroups bool
}

// StartProcess fails with ENOSYS, whatever these are.
type SysProcAttr struct {
	Chroot                               string
	Credential                           *Credential
	Setsid, Setpgid, Setctty, Foreground bool
	Ctty, Pgid                           int
	Pdeathsig                            Signal
}

type unsupported string

func (call unsupported) Error() string { return string(call) + " is not available in a Wasm sandbox" }
func (unsupported) Unwrap() error      { return ENOSYS }

func Chroot(string) error                   { return unsupported("chroot") }
func Dup3(int, int, int) error              { return unsupported("dup3") }
func Exec(string, []string, []string) error { return unsupported("execve") }
func Getpgid(int) (int, error)              { return -1, unsupported("getpgid") }
func Getrusage(int, *Rusage) error          { return unsupported("getrusage") }
func Mkfifo(string, uint32) error           { return unsupported("mkfifo") }
func Setgid(int) error                      { return unsupported("setgid") }
func Setgroups([]int) error                 { return unsupported("setgroups") }
func Setsid() (int, error)                  { return -1, unsupported("setsid") }
func Setuid(int) error                      { return unsupported("setuid") }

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
