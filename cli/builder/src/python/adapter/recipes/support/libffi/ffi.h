/* The declarations of libffi that cffi uses. WebAssembly cannot make a call whose signature is known only at run time.
 * Compiled modules (cffi's API mode) need no such call. The macros for the other uses raise an exception in cffi's calling function. */
#pragma once
#include <stdint.h>
#include <stdlib.h>

typedef struct ffi_type { size_t size; unsigned short alignment, type; struct ffi_type **elements; } ffi_type;
typedef enum { FFI_OK } ffi_status;
typedef enum { FFI_DEFAULT_ABI = 1 } ffi_abi;
typedef unsigned long ffi_arg;
typedef struct { ffi_abi abi; } ffi_cif;
typedef struct { void *user_data; } ffi_closure;
#define FFI_TYPE_STRUCT 13

#define SCALAR(name, c_type) static ffi_type ffi_type_##name = {sizeof(c_type), _Alignof(c_type), 0, NULL};
SCALAR(void, char) SCALAR(pointer, void *) SCALAR(float, float) SCALAR(double, double) SCALAR(longdouble, long double)
SCALAR(sint8, int8_t) SCALAR(sint16, int16_t) SCALAR(sint32, int32_t) SCALAR(sint64, int64_t)
SCALAR(uint8, uint8_t) SCALAR(uint16, uint16_t) SCALAR(uint32, uint32_t) SCALAR(uint64, uint64_t)
#undef SCALAR

#define ffi_prep_cif(...) FFI_OK
#define ffi_prep_cif_var(...) FFI_OK
#define FFI_REFUSE(what) PyErr_SetString(PyExc_NotImplementedError, what " needs libffi, which WebAssembly lacks"); goto error
#define ffi_call(...) do { Py_BLOCK_THREADS FFI_REFUSE("calling a function pointer or a variadic function"); } while (0)
#define ffi_prep_closure(...) FFI_OK; FFI_REFUSE("ffi.callback")

/* No closure is ever executed, and WASI's mmap refuses executable memory. */
#include <sys/mman.h>
#undef PROT_EXEC
#define PROT_EXEC 0
