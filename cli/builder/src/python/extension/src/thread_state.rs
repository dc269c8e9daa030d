//! `_PyThreadStateImpl` of the CPython that componentize-py pins, up to its limits of the stack. It is not part of the stable ABI.

use core::ffi::{c_int, c_void};

use crate::python::Object;

/// `_PyErr_StackItem`
#[repr(C)]
#[derive(Default)]
pub struct Handled {
    pub exception: Object,
    previous: *mut Handled,
}

/// The start of `_PyStackChunk`.
#[repr(C)]
pub struct Chunk {
    previous: *mut Chunk,
    pub bytes: usize,
    top: usize,
    pub slots: [Object; 2],
}

#[repr(C)]
pub struct ThreadState {
    neighbours_and_interpreter: [usize; 3],
    pub eval_breaker: usize,
    status: [c_int; 4],
    pub recursion_remaining: c_int,
    pub recursion_limit: c_int,
    headroom_and_tracing: [c_int; 3],
    pub frame: *mut c_void,
    hooks_and_exception: [usize; 5],
    pub handled: *mut Handled,
    dictionary_to_ids: [usize; 5],
    pub delete_later: Object,
    critical_section_to_finalizer: [usize; 4],
    pub context: Object,
    pub context_version: u64,
    pub id: u64,
    /// The current chunk of Python's frames, its first free slot, and its end.
    pub frames: [*mut c_void; 3],
    pub own_handled: Handled,
    executor: Object,
    dictionary_version: u64,
    locals_and_debugger: [usize; 3 + 512 / 4],
    padding: usize,
    references: isize,
    /// The top, the soft limit and the hard limit.
    pub stack_limits: [usize; 3],
}
