// Exit codes and signals.

package runtime

import "unsafe"

//go:wasmimport wasi:cli/exit@0.2.12 exit-with-code
func exitWithCode(code uint32)

//go:nosplit
func exit(code int32) { exitWithCode(uint32(code) & 0xff) }

// deliverSignal reports whether the program handles or ignores the signal.
//
//go:linkname deliverSignal syscall.deliverSignal
func deliverSignal(number uint32) bool { return sigsend(number) || signal_ignored(number) }

// parkOnNote replaces a loop that spins. The note's key is 0, 1 when it is woken, or the sleeper.
func parkOnNote(n *note) {
	// As a waiter, it makes the scheduler sleep instead of reporting a deadlock.
	netpollGenericInit()
	netpollAdjustWaiters(1)
	gopark(func(gp *g, parked unsafe.Pointer) bool {
		n := (*note)(parked)
		if n.key != 0 {
			return false
		}
		n.key = uintptr(unsafe.Pointer(gp))
		return true
	}, unsafe.Pointer(n), waitReasonIOWait, traceBlockGeneric, 1)
	netpollAdjustWaiters(-1)
}

// Only goroutines wake such notes, so there is a P.
//
//go:yeswritebarrierrec
func wakeParkedNote(n *note) {
	sleeper := guintptr(n.key)
	n.key = 1
	goready(sleeper.ptr(), 1)
}
