//! Chooses the thread that runs. This is the only place where the process waits for the node.
//!
//! Threads switch only while none holds the GIL, because thread-local variables of C and Rust are plain globals in this build.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::ffi::{c_int, c_void};
use core::ptr;

use super::host::{Tokens, host};
use super::stacks::{self, FIRST, Stack};
use super::{events, slices};
use crate::global::Global;
use crate::python::{holds_gil, without_gil};

pub const NEVER: u64 = u64::MAX;
/// Threads that only wake each other still let the others see their sockets and timers.
const SWITCHES_PER_POLL: u32 = 64;

/// What threads wake each other by.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Address(usize),
    Token(u32),
    /// Any change of any pipe.
    Pipes,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Cause {
    Woken,
    Ready,
    Timeout,
    Signal,
}

#[derive(Clone, Copy)]
pub struct Wait<'a> {
    pub key: Option<Key>,
    pub deadline: u64,
    pub pollables: &'a [u32],
    pub ends_for_signal: bool,
}

impl Wait<'_> {
    pub const ENDLESS: Self = Self {
        key: None,
        deadline: NEVER,
        pollables: &[],
        ends_for_signal: false,
    };
}

pub struct Thread {
    stack: Global<&'static Stack>,
    /// Its wait, its position in `WAITING`, and its number in `KEYED`.
    wait: Global<Option<(Wait<'static>, usize, u64)>>,
    cause: Global<Cause>,
    /// The indices of the pollables that have ended its wait.
    ready: Global<Vec<u32>>,
    /// The descriptor of its call, which must stay open, and whether it has to close it afterwards.
    pub descriptor: Global<Option<(c_int, bool)>>,
    /// The values of `pthread_setspecific`.
    pub values: Global<Vec<*mut c_void>>,
}

pub static MAIN: Thread = Thread::new();
static CURRENT: Global<&Thread> = Global::new(&MAIN);
static RUNNABLE: Global<VecDeque<&Thread>> = Global::new(VecDeque::new());
static WAITING: Global<Vec<&Thread>> = Global::new(Vec::new());
/// The waiters for each key, oldest first.
static KEYED: Global<BTreeMap<(Key, u64), &Thread>> = Global::new(BTreeMap::new());
static WAITS: Global<u64> = Global::new(0);
static IS_SUSPENDING: Global<bool> = Global::new(false);
static SWITCHES: Global<u32> = Global::new(0);
/// The main thread has a signal that has ended no wait yet.
static HAS_SIGNAL: Global<bool> = Global::new(false);

impl Thread {
    pub const fn new() -> Self {
        Self {
            stack: Global::new(&FIRST),
            wait: Global::new(None),
            cause: Global::new(Cause::Woken),
            ready: Global::new(Vec::new()),
            descriptor: Global::new(None),
            values: Global::new(Vec::new()),
        }
    }

    pub fn is_main(&self) -> bool {
        ptr::eq(self, &MAIN)
    }

    fn waits(&self) -> Wait<'static> {
        self.wait.get().map_or(Wait::ENDLESS, |(wait, ..)| wait)
    }
}

pub fn current() -> &'static Thread {
    CURRENT.get()
}

pub fn has_others() -> bool {
    RUNNABLE.with(|all| !all.is_empty()) || WAITING.with(|all| !all.is_empty())
}

/// The threads that are not running.
pub fn others() -> Vec<&'static Thread> {
    let mut all = WAITING.with(|waiting| waiting.clone());
    RUNNABLE.with(|runnable| all.extend(runnable.iter()));
    all
}

pub fn spawn(thread: &'static Thread, stack: &'static Stack) {
    thread.stack.replace(stack);
    RUNNABLE.with(|all| all.push_back(thread));
    slices::update();
}

pub fn deadline_after(nanoseconds: u64) -> u64 {
    (host().now)().saturating_add(nanoseconds)
}

fn timeout(deadline: u64) -> Option<u64> {
    match deadline {
        0 => Some(0),
        NEVER => None,
        _ => Some(deadline.saturating_sub((host().now)())),
    }
}

/// Waits for pollables or a time. Returns the indices of the ready pollables.
pub fn wait_for_host(wait: Wait) -> (Cause, Vec<u32>) {
    // As natively, no other thread runs Python while the caller has the GIL.
    if wait.deadline == 0 || (wait.key.is_none() && holds_gil()) {
        let ready = match wait.pollables {
            [] if wait.deadline == 0 => Vec::new(),
            pollables => (host().poll)(pollables, timeout(wait.deadline), Tokens::Ignored).0,
        };
        return (Cause::Timeout, ready);
    }
    (suspend(wait), current().ready.with(core::mem::take))
}

/// Lets other threads run until the wait ends.
pub fn suspend(wait: Wait) -> Cause {
    if holds_gil() {
        // The thread that is to wake this one may need the GIL. No switch may come before the wait is known.
        IS_SUSPENDING.replace(true);
        return without_gil(|| {
            IS_SUSPENDING.replace(false);
            suspend(wait)
        });
    }
    let thread = current();
    if wait.ends_for_signal && thread.is_main() && HAS_SIGNAL.replace(false) {
        return Cause::Signal;
    }
    let number = WAITS.replace(WAITS.get() + 1);
    if let Some(key) = wait.key {
        KEYED.with(|all| all.insert((key, number), thread));
    }
    // SAFETY: `resume` removes the wait before this function returns.
    let wait = unsafe { core::mem::transmute::<Wait<'_>, Wait<'static>>(wait) };
    let position = WAITING.with(|all| all.len());
    WAITING.with(|all| all.push(thread));
    thread.wait.replace(Some((wait, position, number)));
    leave();
    thread.cause.get()
}

/// Gives each thread that can continue a turn. The caller must not have the GIL.
pub fn pause() {
    if IS_SUSPENDING.get() {
        return;
    }
    collect(0);
    RUNNABLE.with(|all| all.push_back(current()));
    leave();
}

fn leave() {
    current().stack.replace(stacks::running());
    stacks::switch(choose());
}

/// Makes the next thread the current one, and returns its stack.
pub fn choose() -> &'static Stack {
    let is_due = SWITCHES.replace(SWITCHES.get() + 1) >= SWITCHES_PER_POLL;
    if is_due && RUNNABLE.with(|all| !all.is_empty()) {
        collect(0);
    }
    loop {
        if let Some(thread) = RUNNABLE.with(VecDeque::pop_front) {
            CURRENT.replace(thread);
            slices::update();
            return thread.stack.get();
        }
        let earliest = WAITING.with(|all| all.iter().map(|one| one.waits().deadline).min());
        collect(earliest.unwrap_or(NEVER).min(events::alarm()));
    }
}

/// Waits until the deadline for the node, and resumes the threads whose wait has ended.
fn collect(deadline: u64) {
    SWITCHES.replace(0);
    let (mut pollables, mut owners, mut has_timer) = (Vec::new(), Vec::new(), false);
    WAITING.with(|all| {
        for thread in all {
            let wait = thread.waits();
            has_timer |= wait.deadline != NEVER;
            pollables.extend(wait.pollables);
            owners.extend((0..wait.pollables.len() as u32).map(|index| (*thread, index)));
        }
    });
    let mut token_timeout = Some(timeout(deadline));
    if let (Some(timeout), false) = (token_timeout, pollables.is_empty()) {
        let (ready, has_expired) = (host().poll)(&pollables, timeout, Tokens::EndTheWait);
        for (thread, index) in ready.iter().map(|index| owners[*index as usize]) {
            thread.ready.with(|ready| ready.push(index));
            resume(thread, Cause::Ready);
        }
        token_timeout = has_expired.then_some(Some(0));
    }
    if let Some(timeout) = token_timeout {
        events::deliver(&(host().wait_for_tokens)(timeout));
    }
    if has_timer || events::alarm() != NEVER {
        expire((host().now)());
    }
}

fn expire(now: u64) {
    events::check_alarm(now);
    let is_due = |thread: &&Thread| thread.waits().deadline <= now;
    let mut due: Vec<_> = WAITING.with(|all| all.iter().copied().filter(is_due).collect());
    due.sort_unstable_by_key(|thread| thread.waits().deadline);
    for thread in due {
        resume(thread, Cause::Timeout);
    }
}

/// Ends a thread's wait, if it has one.
pub fn resume(thread: &'static Thread, cause: Cause) {
    let Some((wait, position, number)) = thread.wait.replace(None) else {
        return;
    };
    if let Some(key) = wait.key {
        KEYED.with(|all| all.remove(&(key, number)));
    }
    WAITING.with(|all| {
        all.swap_remove(position);
        if let Some(moved) = all.get(position) {
            let renumber = |(wait, _, number)| (wait, position, number);
            moved.wait.replace(moved.wait.get().map(renumber));
        }
    });
    thread.cause.replace(cause);
    RUNNABLE.with(|all| all.push_back(thread));
}

/// Returns whether there was a waiter.
pub fn wake_one(key: Key) -> bool {
    let range = (key, 0)..(key, u64::MAX);
    let oldest = KEYED.with(|all| all.range(range).next().map(|(_, thread)| *thread));
    oldest.map(|thread| resume(thread, Cause::Woken)).is_some()
}

pub fn wake_all(key: Key) {
    while wake_one(key) {}
}

/// Ends the waits for a pollable that is about to be dropped.
pub fn forget(pollable: u32) {
    let has_it = |thread: &&Thread| thread.waits().pollables.contains(&pollable);
    while let Some(thread) = WAITING.with(|all| all.iter().copied().find(has_it)) {
        resume(thread, Cause::Woken);
    }
}

/// Makes the main thread's wait, or its next one, end for a signal.
pub fn interrupt() {
    let waits = MAIN.waits().ends_for_signal;
    HAS_SIGNAL.replace(!waits);
    if waits {
        resume(&MAIN, Cause::Signal);
    }
}
