package signal

import (
	"internal/poll"
	"sync"
	"syscall"
)

var watchStopOnce sync.Once

// watchStop turns the container's stop request into SIGTERM, once the program handles or ignores that.
func watchStop(signal int) {
	if signal != int(syscall.SIGTERM) {
		return
	}
	watchStopOnce.Do(func() {
		descriptor, isRequested := syscall.EustonOpenStop()
		go func() {
			fd := poll.FD{Sysfd: descriptor}
			if fd.Init("signal", true) == nil && fd.RawRead(func(uintptr) bool { return isRequested() }) == nil {
				syscall.Kill(syscall.Getpid(), syscall.SIGTERM)
			}
		}()
	})
}
