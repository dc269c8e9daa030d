//! The node's tokens, its stop signal, and the alarm.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ffi::c_int;

use super::host::host;
use super::scheduler::{self, Cause, Key, NEVER, Wait, deadline_after};
use super::slices;
use crate::global::Global;
use crate::python::{
    Object, Py_BuildValue, PyBool_FromLong, PyErr_CheckSignals, PyErr_SetInterruptEx, none, parse,
};

const STOP: u32 = 1;
const ACCEPT: u32 = 0x2000_0000;
/// Lower tokens are only for the threads that wait for them.
const LOOP_TOKEN_MIN: u32 = ACCEPT - 1;
const SIGALRM: c_int = 14;

/// The reported tokens that no thread has taken.
static TOKENS: Global<BTreeSet<u32>> = Global::new(BTreeSet::new());
static IS_STOPPING: Global<bool> = Global::new(false);
/// The signal whose handler runs when the container stops, or 0.
static STOP_SIGNAL: Global<c_int> = Global::new(0);
/// The deadline and the interval.
static ALARM: Global<(u64, u64)> = Global::new((NEVER, 0));

unsafe extern "C" {
    safe fn raise(signal: c_int) -> c_int;
}

pub fn alarm() -> u64 {
    ALARM.get().0
}

/// Whether a handler may have to run while the main thread computes.
pub fn may_signal() -> bool {
    alarm() != NEVER || (STOP_SIGNAL.get() != 0 && !IS_STOPPING.get())
}

pub fn has_tokens() -> bool {
    TOKENS.with(|all| all.last() >= Some(&LOOP_TOKEN_MIN))
}

pub fn deliver(tokens: &[u32]) {
    for &token in tokens {
        if token == STOP {
            stop();
        } else {
            TOKENS.with(|all| all.insert(token));
            if !scheduler::wake_one(Key::Token(token)) {
                scheduler::wake_all(Key::Pipes);
            }
        }
    }
}

fn stop() {
    if !IS_STOPPING.replace(true) && STOP_SIGNAL.get() != 0 {
        // SAFETY: The function needs no GIL.
        unsafe { PyErr_SetInterruptEx(STOP_SIGNAL.get()) };
        scheduler::interrupt();
    }
    scheduler::wake_all(Key::Token(ACCEPT));
    deliver(&[ACCEPT]);
}

pub fn check_alarm(now: u64) {
    let (deadline, interval) = ALARM.get();
    if deadline <= now {
        let next = match interval {
            0 => NEVER,
            _ => now.saturating_add(interval),
        };
        ALARM.replace((next, interval));
        send(SIGALRM);
    }
}

fn send(signal: c_int) {
    raise(signal);
    scheduler::interrupt();
}

/// `wait_for_token(token)` also returns for a signal, and for `ACCEPT` if the container stops.
pub unsafe extern "C" fn wait_for_token(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"I", token: u32);
    let take = || TOKENS.with(|all| all.remove(&token)) || (token == ACCEPT && IS_STOPPING.get());
    let wait = Wait {
        key: Some(Key::Token(token)),
        ends_for_signal: true,
        ..Wait::ENDLESS
    };
    let cause = (!take()).then(|| scheduler::suspend(wait));
    if cause == Some(Cause::Woken) {
        take();
    }
    // SAFETY: The caller has the GIL.
    match cause == Some(Cause::Signal) && unsafe { PyErr_CheckSignals() } < 0 {
        true => core::ptr::null_mut(),
        false => none(),
    }
}

/// `post_token(token)`
pub unsafe extern "C" fn post_token(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"I", token: u32);
    deliver(&[token]);
    none()
}

/// `drop_token(token)`
pub unsafe extern "C" fn drop_token(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"I", token: u32);
    TOKENS.with(|all| all.remove(&token));
    none()
}

/// `take_tokens()` returns those for an event loop, as an array of 32-bit numbers.
pub unsafe extern "C" fn take_tokens(_module: Object, _arguments: Object) -> Object {
    let all: Vec<_> = TOKENS
        .with(|all| all.split_off(&LOOP_TOKEN_MIN))
        .into_iter()
        .collect();
    // SAFETY: The values match the format.
    unsafe { Py_BuildValue(c"y#".as_ptr(), all.as_ptr(), size_of_val(&*all)) }
}

pub unsafe extern "C" fn is_stopping(_module: Object, _arguments: Object) -> Object {
    // SAFETY: Any value is valid.
    unsafe { PyBool_FromLong(IS_STOPPING.get().into()) }
}

/// `set_stop_signal(number)`
pub unsafe extern "C" fn set_stop_signal(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"i", signal: c_int);
    STOP_SIGNAL.replace(signal);
    slices::update();
    none()
}

/// `send_signal(number)`
pub unsafe extern "C" fn send_signal(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"i", signal: c_int);
    send(signal);
    none()
}

/// `set_alarm(replaces, delay, interval)` returns the previous ones, in nanoseconds. The delay 0 is no alarm.
pub unsafe extern "C" fn set_alarm(_module: Object, arguments: Object) -> Object {
    parse!(arguments, c"pKK", replaces: c_int, delay: u64, interval: u64);
    let previous = match ALARM.get() {
        (NEVER, _) => (0, 0),
        (deadline, interval) => (deadline.saturating_sub((host().now)()).max(1), interval),
    };
    if replaces != 0 {
        let deadline = (delay > 0).then(|| deadline_after(delay));
        ALARM.replace((deadline.unwrap_or(NEVER), interval));
        slices::update();
    }
    // SAFETY: The values match the format.
    unsafe { Py_BuildValue(c"KK".as_ptr(), previous.0, previous.1) }
}
