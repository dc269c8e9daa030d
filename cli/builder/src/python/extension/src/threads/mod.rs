//! Threads for a process, beneath the unchanged CPython: each has a stack of `euston:process/stacks`, and one runs at a time.
//!
//! As in [`crate::unix`], the overrides take effect after the snapshot, and have the safety requirements of their C functions.

pub mod events;
pub mod greenlet;
pub mod host;
mod pthread;
pub mod scheduler;
mod slices;
mod stacks;
pub mod waits;

use core::ptr;

use crate::python::{Object, PyGILState_GetThisThreadState, none, number, parse, value_error};
use crate::thread_state::ThreadState;
use crate::unix::listing;

/// The first stack, as componentize-py lays it out.
const FIRST_STACK_TOP: usize = 1 << 20;

unsafe extern "C" {
    fn PyThreadState_GetID(state: *mut ThreadState) -> u64;
}

fn nanoseconds(time: &libc::timespec) -> u64 {
    let whole = (time.tv_sec.max(0) as u64).saturating_mul(1_000_000_000);
    whole.saturating_add(time.tv_nsec as u64)
}

/// `thread_overrides()` has the format of `overrides()`. A name with a colon is an import of libc, or a function for the node's switch.
pub unsafe extern "C" fn overrides(_module: Object, _arguments: Object) -> Object {
    listing(&[
        ("pthread_create iiii i", pthread::create as _),
        ("pthread_join ii i", pthread::join as _),
        ("pthread_detach i i", pthread::detach as _),
        ("pthread_self - i", pthread::own_id as _),
        ("pthread_getattr_np ii i", pthread::get_attributes as _),
        ("pthread_getspecific i i", pthread::get_value as _),
        ("pthread_setspecific ii i", pthread::set_value as _),
        ("pthread_mutex_lock i i", pthread::lock as _),
        ("pthread_mutex_trylock i i", pthread::try_lock as _),
        ("pthread_mutex_unlock i i", pthread::unlock as _),
        ("pthread_cond_wait ii i", pthread::wait as _),
        ("pthread_cond_timedwait iii i", pthread::wait_until as _),
        ("pthread_cond_signal i i", pthread::signal as _),
        ("pthread_cond_broadcast i i", pthread::broadcast as _),
        ("sched_yield - i", waits::give_way as _),
        ("clock_nanosleep iiii i", waits::sleep as _),
        ("poll iii i", waits::poll as _),
        ("select iiiii i", waits::select as _),
        ("accept iii i", waits::accept as _),
        ("accept4 iiii i", waits::accept_with_flags as _),
        ("connect iii i", waits::connect as _),
        ("recvfrom iiiiii i", waits::receive_from as _),
        ("sendto iiiiii i", waits::send_to as _),
        ("close i i", waits::close as _),
        ("import:poll iii -", waits::poll_pollables as _),
        ("import:[method]pollable.block i -", waits::block as _),
        (
            "import:[resource-drop]pollable i -",
            waits::drop_pollable as _,
        ),
        ("stacks:start - -", stacks::start as _),
        ("stacks:switch ii -", stacks::switch_in_node as _),
    ])
}

/// `use_threads(_node.thread_functions(), importlib._bootstrap._module_locks)`, during the build.
pub unsafe extern "C" fn use_threads(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"kO", functions: usize, imports: Object);
    // SAFETY: The caller has a state. The address is that of a static, in a module of the same compilation.
    unsafe {
        let state = PyGILState_GetThisThreadState();
        let has_layout = (*state).id == PyThreadState_GetID(state)
            && ptr::eq((*state).handled, &(*state).own_handled)
            && (*state).stack_limits[0] == FIRST_STACK_TOP;
        if !has_layout {
            return value_error(c"this CPython has an unknown thread state");
        }
        host::HOST.replace((functions as *const host::Functions).as_ref());
    }
    slices::IMPORTS.replace(imports);
    none()
}

/// `start_threads()`, before any other use in the sandbox.
pub unsafe extern "C" fn start_threads(_module: Object, _arguments: Object) -> Object {
    slices::start();
    none()
}

/// `stack_refusal()` returns why the node has refused the last stack, or None.
pub unsafe extern "C" fn stack_refusal(_module: Object, _arguments: Object) -> Object {
    let refusal = stacks::REFUSAL.replace(None);
    refusal.map_or_else(none, |refusal| number(refusal.into()))
}
