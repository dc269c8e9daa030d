//! Tells the two pools of request threads apart.

use std::cell::Cell;

/// The threads of one runtime that serve connections and run their guests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestPool {
    Main,
    /// Serves floods of connections, which keeps that work out of the main pool's run queue.
    Overflow,
}

thread_local! {
    static POOL: Cell<Option<RequestPool>> = const { Cell::new(None) };
}

impl RequestPool {
    /// Marks this thread as a member.
    pub(super) fn join(self) {
        POOL.set(Some(self));
    }

    /// The pool of this thread, or the main one if it has none.
    pub(super) fn current() -> Self {
        POOL.get().unwrap_or(Self::Main)
    }

    pub(super) fn other(self) -> Self {
        match self {
            Self::Main => Self::Overflow,
            Self::Overflow => Self::Main,
        }
    }
}

pub(super) fn is_request_thread() -> bool {
    POOL.get().is_some()
}

/// Distinguishes the current thread from the other live ones.
pub(crate) fn current_id() -> usize {
    POOL.with(|pool| std::ptr::from_ref(pool).addr())
}
