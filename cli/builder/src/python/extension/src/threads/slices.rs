//! Interrupts a thread that computes.
//!
//! The node sets CPython's request to drop the GIL. CPython then waits on one condition for the next holder, and that is a pause.

use core::ptr::null_mut;

use super::host::host;
use super::{events, scheduler};
use crate::global::Global;
use crate::python::{Object, PyDict_Size, PyGILState_GetThisThreadState, without_gil};

const GIL_DROP_REQUEST: usize = 1;

/// The address of that condition, once it is known.
static CONDITION: Global<Option<usize>> = Global::new(None);
static FLAG: Global<Option<*mut u8>> = Global::new(None);
/// importlib's dictionary of the locks of the imports in progress.
pub static IMPORTS: Global<Object> = Global::new(null_mut());

/// Finds the condition. The caller must have the GIL.
pub fn start() {
    // SAFETY: The caller has a state.
    unsafe { (*PyGILState_GetThisThreadState()).eval_breaker |= GIL_DROP_REQUEST };
    without_gil(|| {});
    assert!(CONDITION.get().is_some());
}

/// Whether a wait for this condition ends a time slice.
pub fn is_end(condition: usize) -> bool {
    CONDITION.with(|known| *known.get_or_insert(condition)) == condition
}

pub fn end() {
    // Rust extensions import within one-time initialisations, for which their build without threads cannot wait.
    // SAFETY: The dictionary lives as long as the interpreter, and no other thread is running.
    if FLAG.get().is_some() && unsafe { PyDict_Size(IMPORTS.get()) } == 0 {
        scheduler::pause();
    }
}

/// Call this when the current thread, its state, or the need for slices has changed.
pub fn update() {
    let is_needed = scheduler::has_others() || events::may_signal();
    // SAFETY: The function needs no GIL. The state is alive until the thread clears its value, which calls this again.
    let state = is_needed.then(|| unsafe { PyGILState_GetThisThreadState().as_mut() });
    let flag = state
        .flatten()
        .map(|state| (&raw mut state.eval_breaker).cast());
    if FLAG.replace(flag) != flag {
        (host().mark_slices)(flag);
    }
}
