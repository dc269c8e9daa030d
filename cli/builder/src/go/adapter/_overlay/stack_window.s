// Inserted into wasm_pc_f_loop; see std/runtime/euston_stack.go.
#define STACK_END I64Load (g_stack+stack_lo)(g); I64Const $const_stackGuard; I64Add
#define WINDOW_END Get SP; I64ExtendI32U; I64Const $const_stackWindow; I64Sub; I32Const $runtime·stackWindowExtra(SB); I64Load $0; I64Sub

I64Load (g_stack+stack_hi)(g)
I64Load (g_stack+stack_lo)(g)
I64Sub
I64Const $const_stackWindow
I64GtU
If
	// A negative guard is a request to the goroutine, such as for preemption.
	I64Load g_stackguard0(g)
	I64Const $0
	I64GtS
	If
		Get g
		I32WrapI64
		WINDOW_END
		STACK_END
		WINDOW_END
		STACK_END
		I64GtS
		Select
		I64Store $g_stackguard0
	End
	MOVD $0, runtime·stackWindowExtra(SB)
End
