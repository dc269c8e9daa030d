//! Estimates whether the client of a connection waits for a reply, without knowing its protocol.

use super::budget::Budget;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    New,
    /// The client wrote last.
    Unanswered,
    Answered,
    /// TLS or HTTP/2. The server's last bytes may be a session ticket, or the reply to another request.
    Opaque,
    Closed,
}

impl State {
    fn after_write(self, side: Side, bytes: &[u8]) -> Self {
        match (self, side, bytes) {
            (Self::Opaque | Self::Closed, ..) | (Self::New, Side::Server, _) | (.., []) => self,
            (Self::New, _, [0x16, 3, ..] | [b'P', b'R', b'I', b' ', b'*', ..]) => Self::Opaque,
            (_, Side::Client, _) => Self::Unanswered,
            (_, Side::Server, _) => Self::Answered,
        }
    }

    fn counter(self, server: &Budget) -> Option<&AtomicUsize> {
        match self {
            Self::Unanswered => Some(&server.unanswered),
            Self::Opaque => Some(&server.opaque),
            _ => None,
        }
    }
}

/// Counts a connection in the budget of its server.
pub(super) struct Exchange {
    state: Mutex<State>,
    server: Arc<Budget>,
}

impl Exchange {
    pub(super) fn new(server: Arc<Budget>) -> Arc<Self> {
        server.moved.fetch_add(1, Ordering::Relaxed);
        let state = Mutex::new(State::New);
        Arc::new(Self { state, server })
    }

    pub(super) fn write(&self, side: Side, bytes: &[u8]) {
        // A reply is buffered in its client's budget.
        self.server.moved.fetch_add(1, Ordering::Relaxed);
        self.update(|state| state.after_write(side, bytes));
    }

    /// No reply can arrive any more.
    pub(super) fn close(&self) {
        self.update(|_| State::Closed);
    }

    fn update(&self, next: impl FnOnce(State) -> State) {
        let mut state = self.state.lock();
        let before = *state;
        *state = next(before);
        if let Some(counter) = state.counter(&self.server) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(counter) = before.counter(&self.server) {
            counter.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
