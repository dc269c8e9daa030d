// Preemption in loops. build/preemption.go inserts the calls, and preempt_wasm.s has their entry points.

package runtime

// Neither entry point follows Go's calling convention.
func checkAtJump()
func suspendAtJump()

// The place of the current check, and its result.
var (
	jumpPC        uintptr
	jumpMustYield bool
)

// checkTimeSlice has no stack map for its caller, so nothing in it may grow the stack or switch goroutines.
//
//go:nosplit
func checkTimeSlice() {
	jumpMustYield = false
	if nanotime(); getg().preempt && debug.asyncpreemptoff == 0 && canPreemptM(getg().m) {
		systemstack(checkSafePoint)
	}
}

func checkSafePoint() {
	gp := getg().m.curg
	safe, resumeAt := isAsyncSafePoint(gp, jumpPC, gp.sched.sp, 0)
	jumpMustYield = safe && resumeAt == jumpPC
}
