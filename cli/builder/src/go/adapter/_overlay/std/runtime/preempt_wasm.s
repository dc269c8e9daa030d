// The entry points for the code that build/preemption.go inserts; see euston_preemption.go.

#include "go_asm.h"
#include "textflag.h"

// The program counter of the jump's target is RET0 plus the Wasm parameter. The Wasm result tells whether to suspend.
TEXT ·checkAtJump(SB), NOSPLIT, $0-0
	// Only a user goroutine can yield, and the check needs less of its stack than the suspension.
	MOVD g_m(g), R0
	I64Load m_curg(R0)
	Get g
	I64Ne
	Get SP
	I64ExtendI32U
	I64Load (g_stack+stack_lo)(g)
	I64Sub
	I32Const $·asyncPreemptStack(SB)
	I64Load $0
	I64LtU
	I32Or
	If
		I32Const $0
		Return
	End

	I32Const $·jumpPC(SB)
	Get PC_B
	I64ExtendI32U
	Get RET0
	I64Add
	I64Store $0
	CALLNORESUME ·checkTimeSlice(SB)
	I32Const $·jumpMustYield(SB)
	I32Load8U $0
	Return

// This enters asyncPreempt as if the jump's target had called it.
TEXT ·suspendAtJump(SB), NOSPLIT, $0-0
	Get SP
	I32Const $8
	I32Sub
	Set SP
	Get SP
	I32Const $·jumpPC(SB)
	I64Load $0
	I64Store $0
	JMP ·asyncPreempt(SB)

// The frame already holds the caller's locals. The collector scans both frames conservatively, and does not move the stack.
TEXT ·asyncPreempt(SB), NOSPLIT, $384-0
	// Without a reference, the linker would drop the entry points.
	MOVD $·checkAtJump(SB), R0
	MOVD $·suspendAtJump(SB), R0

	// This always unwinds the Wasm stack, so wasm_pc_f_loop is the caller of what follows.
	CALL ·asyncPreempt2(SB)

	// Continue the function with bit 16 set in its parameter, which makes it read its locals.
	Get SP
	I32Load16U $384
	I32Const $0x10000
	I32Or
	Get SP
	I32Load $386
	Get SP
	I32Const $392
	I32Add
	Set SP
	CallIndirect $0
	Return
