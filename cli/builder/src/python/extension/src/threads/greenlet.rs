//! Several stacks in one thread, for the module `greenlet`. They share CPython's state of the thread, except for its position.

use core::ffi::c_void;
use core::ptr::{self, null_mut};

use super::stacks::{self, Stack};
use crate::python::{
    Object, Py_DecRef, Py_IncRef, PyGILState_GetThisThreadState, is_none, none, number, parse,
};
use crate::thread_state::{Chunk, Handled, ThreadState};

unsafe extern "C" {
    fn _Py_InitializeRecursionLimits(state: *mut ThreadState);
    fn PyErr_Print();
    fn PyLong_AsVoidPtr(number: Object) -> *mut c_void;
    fn PyObject_CallNoArgs(function: Object) -> Object;
}

fn run(function: Object) -> &'static Stack {
    let (own, mut handled) = (stacks::running(), Handled::default());
    // SAFETY: The stack that has switched here had the GIL, and has kept the fields that this replaces.
    unsafe {
        let (state, chunk) = (PyGILState_GetThisThreadState(), own.frames.get());
        // CPython never frees a chunk whose first slot is skipped.
        (*state).frames = match chunk.cast::<Chunk>().as_mut() {
            Some(known) => [
                chunk,
                (&raw mut known.slots[1]).cast(),
                chunk.byte_add(known.bytes),
            ],
            None => [null_mut(); 3],
        };
        ((*state).frame, (*state).delete_later) = (null_mut(), null_mut());
        (*state).handled = &raw mut handled;
        _Py_InitializeRecursionLimits(state);
        let result = PyObject_CallNoArgs(function);
        if result.is_null() {
            PyErr_Print();
            panic!();
        }
        let successor = PyLong_AsVoidPtr(result);
        for object in [result, function, (*(*state).handled).exception] {
            Py_DecRef(object);
        }
        own.frames.replace((*state).frames[0]);
        &*successor.cast()
    }
}

/// `new_stack(function)` returns a stack, or None if the node refuses. The function returns the stack that continues after it.
pub unsafe extern "C" fn new_stack(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"O", function: Object);
    let Some(stack) = stacks::take(run, function) else {
        return none();
    };
    // SAFETY: `run` releases it.
    unsafe { Py_IncRef(function) };
    number(ptr::from_ref(stack) as usize)
}

pub unsafe extern "C" fn running_stack(_module: Object, _arguments: Object) -> Object {
    number(ptr::from_ref(stacks::running()) as usize)
}

/// `switch_stack(stack)`. The stack must be new, or suspended by this function in the same thread.
pub unsafe extern "C" fn switch_stack(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"k", target: usize);
    // SAFETY: The caller has the GIL, and so has the stack that switches back. A stack is never freed.
    unsafe {
        let state = PyGILState_GetThisThreadState();
        let depth = (*state).recursion_limit - (*state).recursion_remaining;
        let saved = ((*state).frame, (*state).frames, (*state).handled);
        let (delete_later, limits) = ((*state).delete_later, (*state).stack_limits);
        stacks::switch(&*(target as *const Stack));
        ((*state).frame, (*state).frames, (*state).handled) = saved;
        ((*state).delete_later, (*state).stack_limits) = (delete_later, limits);
        (*state).recursion_remaining = (*state).recursion_limit - depth;
    }
    none()
}

/// `swap_context(context)` replaces the thread's `contextvars.Context`, and returns the previous one. Either may be None.
pub unsafe extern "C" fn swap_context(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"O", context: Object);
    // SAFETY: The caller has the GIL. The state owns one reference to its context.
    unsafe {
        let state = &mut *PyGILState_GetThisThreadState();
        let context = if is_none(context) {
            null_mut()
        } else {
            context
        };
        Py_IncRef(context);
        state.context_version += 1;
        match core::mem::replace(&mut state.context, context) {
            previous if previous.is_null() => none(),
            previous => previous,
        }
    }
}
