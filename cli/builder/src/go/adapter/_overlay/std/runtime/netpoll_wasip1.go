// The network poller, on euston:process/readiness. Files are not polled, and so block.

package runtime

import "unsafe"

//go:wasmimport euston:process/readiness@0.1.0 wait
//go:noescape
func readinessWait(timeout int64, max uint32, list *[2]uint32)

// A token is the address of a pollDesc, which is never freed, plus this bit for writing.
const tokenWrite = 1

var (
	readyTokens [128]uint32

	// Both are set by package syscall, which owns the descriptors.
	isPollable      func(fd int) bool
	watchDescriptor func(fd int, write bool, token uint32) (lasts bool)
)

//go:linkname setPollHooks syscall.setPollHooks
func setPollHooks(pollable func(int) bool, watch func(int, bool, uint32) bool) {
	isPollable, watchDescriptor = pollable, watch
}

func netpollinit()                         {}
func netpollBreak()                        {}
func netpollclose(uintptr) int32           { return 0 }
func netpollIsPollDescriptor(uintptr) bool { return false }

func netpollopen(fd uintptr, pd *pollDesc) int32 {
	const notSupported = 58
	if !isPollable(int(fd)) {
		return notSupported
	}
	pd.user = 0
	return 0
}

// pd.user is 1 while a watch for reading is pending, which then need not be repeated.
func netpollarm(pd *pollDesc, mode int) {
	token := uint32(uintptr(unsafe.Pointer(pd)))
	if mode == 'w' {
		watchDescriptor(int(pd.fd), true, token|tokenWrite)
	} else if pd.user == 0 {
		pd.user = 1
		if !watchDescriptor(int(pd.fd), false, token) {
			pd.user = 0
		}
	}
}

func netpoll(delay int64) (ready gList, delta int32) {
	var list [2]uint32
	*nextHostResult() = uint32(uintptr(unsafe.Pointer(&readyTokens)))
	readinessWait(delay, uint32(len(readyTokens)), &list)
	beginTimeSlice()
	// The list is a stack, and the oldest token should run first.
	for i := list[1]; i > 0; i-- {
		delta += reportToken(&ready, readyTokens[i-1])
	}
	return ready, delta
}

func reportToken(ready *gList, token uint32) int32 {
	pd := (*pollDesc)(unsafe.Pointer(uintptr(token &^ tokenWrite)))
	if token&tokenWrite != 0 {
		return netpollready(ready, pd, 'w')
	}
	pd.user = 0
	return netpollready(ready, pd, 'r')
}

// wakeToken reports a descriptor that exists only in the guest.
//
//go:linkname wakeToken syscall.wakeToken
func wakeToken(token uint32) {
	systemstack(func() {
		var ready gList
		netpollAdjustWaiters(reportToken(&ready, token))
		injectglist(&ready)
	})
}
