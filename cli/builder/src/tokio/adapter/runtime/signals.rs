//! Delivers the request to stop as one signal.
//!
//! It is SIGTERM if that has a listener, and SIGINT otherwise: portable code listens only for
//! Ctrl-C outside Unix. It is never both, because a second signal often means "exit now".

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use crate::host::{self, Source, lock};

pub const SIGINT: i32 = 2;
pub const SIGTERM: i32 = 15;

struct State {
    /// Kept once a listener has existed, as tokio never removes a signal handler.
    stopping: Option<u32>,
    is_delivered: bool,
    next_id: u64,
    listeners: BTreeMap<u64, Entry>,
}

struct Entry {
    signal: i32,
    is_pending: bool,
    waker: Option<Waker>,
}

static STATE: Mutex<State> = Mutex::new(State {
    stopping: None,
    is_delivered: false,
    next_id: 0,
    listeners: BTreeMap::new(),
});

/// Receives the signals that arrive during its life.
#[derive(Debug)]
pub struct Listener(u64);

impl Listener {
    pub fn new(signal: i32) -> Self {
        let mut state = lock(&STATE);
        if matches!(signal, SIGINT | SIGTERM) && !state.is_delivered {
            let stopping = *state.stopping.get_or_insert_with(|| host::stopping());
            host::watch(stopping, Source::Stopping);
        }
        let id = state.next_id;
        state.next_id += 1;
        state.listeners.insert(
            id,
            Entry {
                signal,
                is_pending: false,
                waker: None,
            },
        );
        Self(id)
    }

    pub fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        if let Some(entry) = lock(&STATE).listeners.get_mut(&self.0) {
            if std::mem::take(&mut entry.is_pending) {
                return Poll::Ready(());
            }
            entry.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Dropping a waker runs other code, so the lock is released first.
        let _entry = lock(&STATE).listeners.remove(&self.0);
    }
}

pub(crate) fn reported() {
    let mut state = lock(&STATE);
    let Some(stopping) = state.stopping.filter(|_| !state.is_delivered) else {
        return;
    };
    if !host::is_ready(stopping) {
        return host::watch(stopping, Source::Stopping);
    }
    let has_listener = |signal: &i32| state.listeners.values().any(|one| one.signal == *signal);
    // A loop around `select!` has no listener while it works. Its next one watches again.
    let Some(signal) = [SIGTERM, SIGINT].into_iter().find(has_listener) else {
        return;
    };
    state.is_delivered = true;
    let mut wakers = Vec::new();
    for entry in state
        .listeners
        .values_mut()
        .filter(|one| one.signal == signal)
    {
        entry.is_pending = true;
        wakers.extend(entry.waker.take());
    }
    drop(state);
    wakers.into_iter().for_each(Waker::wake);
}
