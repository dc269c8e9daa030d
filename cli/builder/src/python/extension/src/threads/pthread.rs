//! The functions of `pthread.h` that wasi-libc has only for one thread. Keys have no destructors.

use alloc::boxed::Box;
use core::ffi::{c_int, c_void};
use core::mem::MaybeUninit;
use core::ptr::{self, null_mut};

use libc::{EAGAIN, EBUSY, EDEADLK, EINVAL, EPERM, ETIMEDOUT, pthread_attr_t, timespec};

use super::scheduler::{self, Cause, Key, NEVER, Thread, Wait, current, deadline_after};
use super::stacks::{self, MARGIN_BYTES, STACK_BYTES, Stack};
use super::{nanoseconds, slices};
use crate::global::Global;

const KEYS_MAX: usize = 128;
const RECURSIVE: c_int = 1;
/// A later deadline is one of the wall clock. The conditions of the snapshot have not recorded their clock.
const MONOTONIC_SECONDS_MAX: i64 = 1_500_000_000;

type Function = extern "C" fn(*mut c_void) -> *mut c_void;

/// A `pthread_t` is its address, and that of its thread.
#[repr(C)]
pub struct Spawned {
    thread: Thread,
    function: Function,
    /// The argument, and later the result.
    value: Global<*mut c_void>,
    is_done: Global<bool>,
    is_detached: Global<bool>,
}

/// wasi-libc's `pthread_mutex_t`.
#[repr(C)]
pub struct Mutex {
    kind: c_int,
    /// Null for the main thread, which holds any lock of the snapshot.
    owner: Global<*const Thread>,
    unused: [usize; 3],
    count: Global<u32>,
}

fn key_of<T>(object: *const T) -> Key {
    Key::Address(object as usize)
}

fn wait_for<T>(object: *const T) {
    scheduler::suspend(Wait {
        key: Some(key_of(object)),
        ..Wait::ENDLESS
    });
}

pub unsafe extern "C" fn create(
    id: *mut *mut Spawned,
    _options: *const pthread_attr_t,
    function: Function,
    argument: *mut c_void,
) -> c_int {
    let spawned = Box::into_raw(Box::new(Spawned {
        thread: Thread::new(),
        function,
        value: Global::new(argument),
        is_done: Global::new(false),
        is_detached: Global::new(false),
    }));
    let Some(stack) = stacks::take(run, spawned.cast()) else {
        drop(unsafe { Box::from_raw(spawned) });
        return EAGAIN;
    };
    unsafe {
        *id = spawned;
        scheduler::spawn(&(*spawned).thread, stack);
    }
    0
}

fn run(spawned: *mut c_void) -> &'static Stack {
    // SAFETY: `create` has passed it, and nothing frees it before it is done.
    let own = unsafe { &*spawned.cast::<Spawned>() };
    own.value.replace((own.function)(own.value.get()));
    own.is_done.replace(true);
    scheduler::wake_all(key_of(own));
    let is_detached = own.is_detached.get();
    let successor = scheduler::choose();
    if is_detached {
        // SAFETY: It is no longer the current thread, and no other has its ID.
        drop(unsafe { Box::from_raw(spawned.cast::<Spawned>()) });
    }
    successor
}

pub unsafe extern "C" fn join(id: *mut Spawned, result: *mut *mut c_void) -> c_int {
    if ptr::eq(id.cast(), current()) {
        return EDEADLK;
    }
    unsafe {
        while !(*id).is_done.get() {
            wait_for(id);
        }
        let value = Box::from_raw(id).value.get();
        if !result.is_null() {
            *result = value;
        }
    }
    0
}

pub unsafe extern "C" fn detach(id: *mut Spawned) -> c_int {
    unsafe {
        (*id).is_detached.replace(true);
        if (*id).is_done.get() {
            drop(Box::from_raw(id));
        }
    }
    0
}

pub extern "C" fn own_id() -> *const c_void {
    match current() {
        // SAFETY: It has no precondition.
        main if main.is_main() => unsafe { libc::pthread_self() }.cast(),
        other => ptr::from_ref(other).cast(),
    }
}

/// CPython takes its recursion limits from this, for the running stack.
pub unsafe extern "C" fn get_attributes(_id: *const c_void, out: *mut pthread_attr_t) -> c_int {
    let Some(end) = stacks::running().end() else {
        return libc::ENOSYS;
    };
    unsafe {
        libc::pthread_attr_init(out);
        libc::pthread_attr_setguardsize(out, MARGIN_BYTES);
        libc::pthread_attr_setstack(out, end.cast(), STACK_BYTES)
    }
}

pub unsafe extern "C" fn get_value(key: libc::pthread_key_t) -> *mut c_void {
    match current() {
        main if main.is_main() => unsafe { libc::pthread_getspecific(key) },
        other => (other.values).with(|all| all.get(key as usize).copied().unwrap_or(null_mut())),
    }
}

pub unsafe extern "C" fn set_value(key: libc::pthread_key_t, value: *mut c_void) -> c_int {
    let index = key as usize;
    match current() {
        main if main.is_main() => return unsafe { libc::pthread_setspecific(key, value) },
        _ if index >= KEYS_MAX => return EINVAL,
        other => other.values.with(|all| {
            all.resize(all.len().max(index + 1), null_mut());
            all[index] = value;
        }),
    }
    // The value may be CPython's state of the thread.
    slices::update();
    0
}

fn owner() -> *const Thread {
    match current() {
        main if main.is_main() => ptr::null(),
        other => other,
    }
}

pub extern "C" fn try_lock(mutex: &Mutex) -> c_int {
    let count = mutex.count.get();
    if count > 0 && (mutex.owner.get() != owner() || mutex.kind & 3 != RECURSIVE) {
        return EBUSY;
    }
    mutex.owner.replace(owner());
    mutex.count.replace(count + 1);
    0
}

pub extern "C" fn lock(mutex: &Mutex) -> c_int {
    while try_lock(mutex) != 0 {
        if mutex.owner.get() == owner() {
            return EDEADLK;
        }
        wait_for(mutex);
    }
    0
}

pub extern "C" fn unlock(mutex: &Mutex) -> c_int {
    let Some(count) = mutex.count.get().checked_sub(1) else {
        return EPERM;
    };
    mutex.count.replace(count);
    if count == 0 {
        scheduler::wake_one(key_of(mutex));
    }
    0
}

fn deadline_of(time: &timespec) -> u64 {
    if time.tv_sec <= MONOTONIC_SECONDS_MAX {
        return nanoseconds(time);
    }
    let mut now = MaybeUninit::uninit();
    // SAFETY: The clock exists, so the call writes the time.
    let now = unsafe {
        libc::clock_gettime(libc::CLOCK_REALTIME, now.as_mut_ptr());
        now.assume_init()
    };
    deadline_after(nanoseconds(time).saturating_sub(nanoseconds(&now)))
}

/// A signal ends the wait like a spurious wake-up, after which CPython runs the handlers.
pub extern "C" fn wait_until(condition: usize, mutex: &Mutex, time: Option<&timespec>) -> c_int {
    unlock(mutex);
    let cause = scheduler::suspend(Wait {
        key: Some(Key::Address(condition)),
        deadline: time.map_or(NEVER, deadline_of),
        ends_for_signal: true,
        ..Wait::ENDLESS
    });
    lock(mutex);
    match cause {
        Cause::Timeout => ETIMEDOUT,
        _ => 0,
    }
}

pub extern "C" fn wait(condition: usize, mutex: &Mutex) -> c_int {
    if !slices::is_end(condition) {
        return wait_until(condition, mutex, None);
    }
    unlock(mutex);
    slices::end();
    lock(mutex)
}

pub extern "C" fn signal(condition: usize) -> c_int {
    scheduler::wake_one(Key::Address(condition));
    0
}

pub extern "C" fn broadcast(condition: usize) -> c_int {
    scheduler::wake_all(Key::Address(condition));
    0
}
