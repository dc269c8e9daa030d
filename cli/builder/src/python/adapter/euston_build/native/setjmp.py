"""`setjmp` and `longjmp` without WebAssembly exceptions. libjpeg and FreeType report corrupt input with them.

LLVM's lowering for Emscripten routes each call of a function that uses `setjmp` through `invoke_SIGNATURE`, and expects
`longjmp` to unwind the stack up to there. Here `longjmp` sets a flag, and each function returns if that is set after a call.
"""

from __future__ import annotations

import re

# The macro only makes wasi-libc's header declare the functions.
FLAGS = ["-mllvm", "-enable-emscripten-sjlj", "-D__wasm_exception_handling__"]
FLOATS = ("f32", "f64")
C_TYPES = {"v": "void", "i": "int", "j": "long long", "f": "float", "d": "double"}
# Weak, because each unit of an extension has a copy.
RUNTIME = """
#define WEAK __attribute__((weak))
struct target { void *invocation; int label; };
WEAK int euston_unwinding, euston_result, __threwValue;
WEAK void *__THREW__;
WEAK void setTempRet0(int value) { euston_result = value; }
WEAK int getTempRet0(void) { return euston_result; }
WEAK void __wasm_setjmp(struct target *target, int label, void *invocation) { *target = (struct target){invocation, label}; }
WEAK int __wasm_setjmp_test(struct target *target, void *invocation) { return target->invocation == invocation ? target->label : 0; }
WEAK void emscripten_longjmp(void *target, int value) { __THREW__ = target; __threwValue = value ? value : 1; euston_unwinding = 1; }
"""


def instrument(assembly: str) -> str:
    """Adds the check of the flag to clang's output."""
    lines: list[str] = []
    label, results = "", []
    for line in assembly.splitlines():
        lines.append(line)
        words = line.split() or [""]
        if words[0].endswith(":"):
            label = words[0][:-1]
        elif words[:2] == [".functype", label]:
            results = re.findall(r"\w+", line.partition("->")[2])
        elif words[0] in ("call", "call_indirect"):
            lines += ["global.get euston_unwinding@GOT", "i32.load 0", "if", *(f"{result}.const {0.0 if result in FLOATS else 0}" for result in results), "return", "end_if"]
    return "\n".join([*lines, ""])


def runtime(assemblies: list[str]) -> str:
    """The C source of the functions that the instrumented files call."""
    signatures = {signature for assembly in assemblies for signature in re.findall(r"\.functype\s+invoke_([vijfd]+)\s", assembly)}
    return RUNTIME + "".join(map(invoke, sorted(signatures)))


def invoke(signature: str) -> str:
    result, *types = (C_TYPES[letter] for letter in signature)
    names = [f"a{index}" for index in range(len(types))]
    parameters = [f"{result} (*callee)({', '.join(types) or 'void'})", *map(" ".join, zip(types, names))]
    keep, give = ("", "") if result == "void" else (f"{result} result = ", "return result;")
    # The volatile variable gives the function a stack frame, so its return restores the stack pointer.
    body = f"volatile int zero = 0; {keep}callee({', '.join(names)}); euston_unwinding = zero; {give}"
    return f"WEAK {result} invoke_{signature}({', '.join(parameters)}) {{ {body} }}\n"
