package syscall

import _ "unsafe"

// The spelling of wasip1.
const SIGVTARLM = SIGVTALRM

//go:linkname deliverSignal
func deliverSignal(number uint32) bool

type stopRequest struct{ pollable uint32 }

// EustonOpenStop claims the container's grace period. The descriptor is readable when isRequested holds.
func EustonOpenStop() (fd int, isRequested func() bool) {
	pollable := stopping()
	return register(stopRequest{pollable}), func() bool { return pollableReady(pollable) }
}

func (s stopRequest) watch(_ bool, token uint32) bool {
	readinessWatch(s.pollable, token)
	return false
}

func (s stopRequest) close() { dropPollable(s.pollable) }

// Kill reaches only this program. Unhandled signals have the effects that package os/signal describes.
func Kill(pid int, signal Signal) error {
	switch {
	case pid != 0 && pid != Getpid() && pid != -Getpid():
		return ESRCH
	case signal < 0 || signal > SIGSYS:
		return EINVAL
	case signal == 0 || signal != SIGKILL && deliverSignal(uint32(signal)):
		return nil
	}
	switch signal {
	case SIGHUP, SIGINT, SIGTERM, SIGKILL:
		Exit(128 + int(signal))
	case SIGQUIT, SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE, SIGSEGV, SIGSYS:
		Exit(2)
	}
	return nil
}
