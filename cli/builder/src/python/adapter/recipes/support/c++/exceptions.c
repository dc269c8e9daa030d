/* The guest's libc++abi cannot throw. With these functions, code that throws only for errors still links. */

#include <stdio.h>
#include <stdlib.h>

static _Noreturn void refuse(void) {
    fputs("fatal error: a native package threw a C++ exception, which WebAssembly cannot catch\n", stderr);
    abort();
}

void *__cxa_allocate_exception(size_t size) { refuse(); }
void __cxa_throw(void *exception, void *type, void *destructor) { refuse(); }
void __cxa_rethrow(void) { refuse(); }
