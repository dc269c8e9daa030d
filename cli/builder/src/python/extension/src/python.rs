//! The part of CPython's API that the module uses. PyO3 would add Rust's standard library to every image.

use core::alloc::{GlobalAlloc, Layout};
use core::ffi::{CStr, c_char, c_int, c_long, c_void};
use core::ptr::{dangling, null};
use core::slice;

use crate::thread_state::ThreadState;

pub type Object = *mut c_void;
type Function = unsafe extern "C" fn(Object, Object) -> Object;

const METH_VARARGS: c_int = 1;

unsafe extern "C" {
    pub fn PyArg_ParseTuple(arguments: Object, format: *const c_char, ...) -> c_int;
    pub fn PyBool_FromLong(value: c_long) -> Object;
    pub fn PyErr_NoMemory() -> Object;
    pub fn Py_BuildValue(format: *const c_char, ...) -> Object;
    pub fn Py_DecRef(object: Object);
    pub fn Py_IncRef(object: Object);
    pub fn PyDict_Size(dictionary: Object) -> isize;
    pub fn PyErr_CheckSignals() -> c_int;
    pub fn PyErr_SetInterruptEx(signal: c_int) -> c_int;
    pub fn PyGILState_GetThisThreadState() -> *mut ThreadState;
    pub fn PyLong_FromSize_t(value: usize) -> Object;
    pub fn PyModuleDef_Init(module: *mut Module) -> Object;
    fn PyBytes_AsString(bytes: Object) -> *mut u8;
    fn PyBytes_FromStringAndSize(content: *const u8, length: usize) -> Object;
    fn PyErr_Format(kind: Object, format: *const c_char, ...) -> Object;
    fn PyErr_SetFromErrno(kind: Object) -> Object;
    fn PyErr_WriteUnraisable(source: Object);
    fn PyGILState_Ensure() -> c_int;
    fn PyGILState_Release(state: c_int);
    fn PyLong_AsLong(number: Object) -> c_long;
    fn PyObject_CallFunction(function: Object, format: *const c_char, ...) -> Object;
    fn PyErr_GetRaisedException() -> Object;
    fn PyErr_SetRaisedException(error: Object);
    fn PyEval_RestoreThread(state: *mut ThreadState);
    fn PyEval_SaveThread() -> *mut ThreadState;
    safe fn PyThreadState_GetUnchecked() -> *mut ThreadState;
    safe fn Py_IsNone(object: Object) -> c_int;
    fn aligned_alloc(alignment: usize, size: usize) -> *mut u8;
    fn free(block: *mut u8);
    static PyExc_OSError: Object;
    static PyExc_ValueError: Object;
}

/// Declares a variable for each argument, or returns from the method. The types must match the format.
macro_rules! parse {
    ($arguments:expr, $format:expr, $($name:ident: $kind:ty),+) => {
        $(let mut $name = <$kind>::default();)+
        // SAFETY: The caller states the format's types.
        if unsafe { $crate::python::PyArg_ParseTuple($arguments, $format.as_ptr(), $(&raw mut $name),+) } == 0 {
            return core::ptr::null_mut();
        }
    };
}
pub(crate) use parse;

/// `PyMethodDef`: name, function, flags and documentation.
#[repr(C)]
pub struct Method(*const c_char, Option<Function>, c_int, *const c_char);

impl Method {
    pub const END: Self = Self(null(), None, 0, null());

    pub const fn new(name: &'static CStr, function: Function) -> Self {
        Self(name.as_ptr(), Some(function), METH_VARARGS, null())
    }
}

/// `PyModuleDef`
#[repr(C)]
pub struct Module {
    base: [usize; 5],
    name: *const c_char,
    doc_and_size: [usize; 2],
    methods: *const Method,
    slots_and_hooks: [usize; 4],
}

impl Module {
    pub const fn new(name: &'static CStr, methods: *const Method) -> Self {
        Self {
            base: [1, 0, 0, 0, 0],
            name: name.as_ptr(),
            doc_and_size: [0; 2],
            methods,
            slots_and_hooks: [0; 4],
        }
    }
}

/// The result of the format `y#`.
pub struct Bytes {
    pub start: *const u8,
    pub length: usize,
}

impl Bytes {
    pub const EMPTY: Self = Self {
        start: dangling(),
        length: 0,
    };

    /// # Safety
    /// The parsed object must be alive.
    pub unsafe fn get(&self) -> &[u8] {
        unsafe { slice::from_raw_parts(self.start, self.length) }
    }
}

pub fn value_error(message: &CStr) -> Object {
    // SAFETY: The argument matches the format.
    unsafe { PyErr_Format(PyExc_ValueError, c"%s".as_ptr(), message.as_ptr()) }
}

pub fn none() -> Object {
    // SAFETY: The format has no values.
    unsafe { Py_BuildValue(c"".as_ptr()) }
}

pub fn is_none(object: Object) -> bool {
    Py_IsNone(object) != 0
}

pub fn holds_gil() -> bool {
    !PyThreadState_GetUnchecked().is_null()
}

/// The caller must have the GIL.
pub fn without_gil<T>(call: impl FnOnce() -> T) -> T {
    // SAFETY: CPython ends the process if the caller lacks the GIL.
    unsafe {
        let state = PyEval_SaveThread();
        let result = call();
        PyEval_RestoreThread(state);
        result
    }
}

pub fn number(value: usize) -> Object {
    // SAFETY: Any value is valid.
    unsafe { PyLong_FromSize_t(value) }
}

pub fn os_error(code: c_int) -> Object {
    crate::errno::set(code);
    // SAFETY: The argument is a class of exceptions.
    unsafe { PyErr_SetFromErrno(PyExc_OSError) }
}

/// Calls `function(path)` from code that may have released the GIL. An exception is printed, and gives `None`.
///
/// # Safety
/// `function` must be alive, and return an integer.
pub unsafe fn call_back(function: Object, path: &CStr) -> Option<c_long> {
    unsafe {
        let state = PyGILState_Ensure();
        let pending = PyErr_GetRaisedException();
        let result = PyObject_CallFunction(function, c"y".as_ptr(), path.as_ptr());
        let value = (!result.is_null()).then(|| PyLong_AsLong(result));
        match value {
            Some(_) => Py_DecRef(result),
            None => PyErr_WriteUnraisable(function),
        }
        PyErr_SetRaisedException(pending);
        PyGILState_Release(state);
        value
    }
}

/// `fill` returns whether it accepts the length.
pub fn new_bytes(length: usize, fill: impl FnOnce(&mut [u8]) -> bool) -> Object {
    // SAFETY: The new object has `length` bytes and no other reference.
    unsafe {
        let bytes = PyBytes_FromStringAndSize(null(), length);
        if !bytes.is_null() {
            let start = PyBytes_AsString(bytes);
            start.write_bytes(0, length);
            if !fill(slice::from_raw_parts_mut(start, length)) {
                Py_DecRef(bytes);
                return value_error(c"invalid key length");
            }
        }
        bytes
    }
}

struct Libc;

// SAFETY: wasi-libc's `aligned_alloc` accepts any size.
unsafe impl GlobalAlloc for Libc {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { aligned_alloc(layout.align(), layout.size()) }
    }

    unsafe fn dealloc(&self, block: *mut u8, _layout: Layout) {
        unsafe { free(block) }
    }
}

#[global_allocator]
static ALLOCATOR: Libc = Libc;

#[panic_handler]
fn trap(_: &core::panic::PanicInfo) -> ! {
    core::arch::wasm32::unreachable()
}
