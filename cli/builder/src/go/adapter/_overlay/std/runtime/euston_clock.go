// Clocks, and the time slices that the monitor thread keeps on other systems.

package runtime

import _ "unsafe"

//go:wasmimport wasi:clocks/monotonic-clock@0.2.12 now
func monotonicNow() int64

//go:wasmimport wasi:clocks/wall-clock@0.2.12 now
//go:noescape
func wallNow(secondsAndNanoseconds *[2]int64)

const (
	wallClockCheckNS = 100e6
	// The host's clock starts at 0, but the runtime takes times up to 0 for unset.
	monotonicBase = 1e9
)

var (
	wallOffset, wallCheckAt int64

	// The first reading of the clock since the network was polled, or 0.
	timeSliceStart int64
	timeSliceOver  bool
	spanRefills    uint32
)

// No timer can interrupt a goroutine, so each reading of the clock also checks the time slice.
//
//go:nosplit
func nanotime1() int64 {
	now := monotonicNow() + monotonicBase
	if timeSliceStart == 0 {
		timeSliceStart = now
	} else if now-timeSliceStart > forcePreemptNS {
		timeSliceOver = true
		if gp := getg(); gp == gp.m.curg && mainStarted {
			gp.preempt, gp.stackguard0 = true, stackPreempt
		}
	}
	return now
}

//go:linkname sleepGoroutine syscall.sleepGoroutine
func sleepGoroutine(ns int64) { timeSleep(ns) }

func beginTimeSlice() { timeSliceStart, timeSliceOver = 0, false }

// countSpanRefill ends the time slice of a goroutine that allocates, even where no jump is counted.
func countSpanRefill() {
	if spanRefills++; spanRefills%8 == 0 {
		nanotime()
	}
}

// pollIfOverdue keeps runnable goroutines from starving the network. It precedes the timers, so that
// data which arrived during a long computation beats its deadline. It returns the time, or 0.
func pollIfOverdue(pp *p) (now int64) {
	if pp.timers.wakeTime() != 0 {
		now = nanotime()
	}
	if timeSliceOver {
		beginTimeSlice()
		for more := netpollAnyWaiters(); more; {
			ready, delta := netpoll(0)
			more = !ready.empty()
			injectglist(&ready)
			netpollAdjustWaiters(delta)
		}
	}
	return now
}

// bothClocks derives the wall clock from the monotonic one, which halves the host calls of time.Now.
//
//go:nosplit
func bothClocks() (sec int64, nsec int32, mono int64) {
	mono = nanotime()
	if mono >= wallCheckAt {
		var read [2]int64
		wallNow(&read)
		wall, after := read[0]*1e9+int64(uint32(read[1])), nanotime()
		// The true offset is within these bounds, so time goes back only if the host's clock does.
		wallOffset = min(max(wallOffset, wall-after), wall-mono)
		mono, wallCheckAt = after, after+wallClockCheckNS
	}
	wall := mono + wallOffset
	return wall / 1e9, int32(wall % 1e9), mono
}
