// Go calls also use the engine's stack, which is small and traps when it overflows: deeply nested JSON
// would end the program. That stack is empty whenever wasm_pc_f_loop resumes a function. The loop
// therefore puts the stack guard at most stackWindow below the stack pointer, and reaching it unwinds.

package runtime

const stackWindow = 16 << 10

// A prologue adds its frame's size to the guard in 32 bits. With Go's own value of stackPreempt, the sum
// wraps around, and a large frame overflows the stack. So that value, and the heap, end this far below 4 GiB.
const frameBytesMax = 64 << 20

// stackWindowExtra widens the next window by the frame that did not fit into the last one.
var stackWindowExtra uintptr

// resumeIfStackSuffices returns only if the goroutine's own stack has to grow.
func resumeIfStackSuffices(gp *g) {
	f := findfunc(gp.sched.pc)
	if gp.stack.hi-gp.stack.lo <= stackWindow || gp.stackguard0 == stackForceMove || !f.valid() {
		return
	}
	frame := uintptr(funcMaxSPDelta(f))
	if gp.sched.sp > gp.stack.lo+frame+2*stackGuard {
		stackWindowExtra = frame
		gogo(&gp.sched)
	}
}
