//! Rate-limits attempts with wrong tokens.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The most wrong tokens per window from all clients, including tokens that are being checked. 128
/// bits cannot be guessed; this bounds the reads and log lines that an attacker can cause. A
/// starting cluster has this many nodes joining at once.
const WRONG_MAX: u32 = 32;
const WINDOW: Duration = Duration::from_secs(1);

/// Counts wrong tokens. Above the limit, all joins are rejected for the rest of that second, and
/// clients retry automatically.
pub(crate) struct WrongTokens(Mutex<Window>);

struct Window {
    since: Instant,
    wrong: u32,
}

impl WrongTokens {
    pub(crate) fn new(now: Instant) -> Self {
        Self(Mutex::new(Window {
            since: now,
            wrong: 0,
        }))
    }

    /// Whether a token may be checked. It counts as wrong until it is found [`right`](Self::right),
    /// so that concurrent attempts cannot exceed the limit.
    pub(crate) fn may_try(&self, now: Instant) -> bool {
        let mut window = self.0.lock();
        if now.duration_since(window.since) >= WINDOW {
            *window = Window {
                since: now,
                wrong: 0,
            };
        }
        if window.wrong >= WRONG_MAX {
            return false;
        }
        window.wrong += 1;
        true
    }

    /// Records that a checked token was valid.
    pub(crate) fn right(&self) {
        let mut window = self.0.lock();
        // The window that counted it may be over.
        window.wrong = window.wrong.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_of_wrong_tokens_ends_with_the_second() {
        let start = Instant::now();
        let limit = WrongTokens::new(start);
        for n in 0..WRONG_MAX {
            assert!(limit.may_try(start), "after {n}");
        }
        assert!(!limit.may_try(start + WINDOW / 2));
        assert!(limit.may_try(start + WINDOW));
    }

    #[test]
    fn right_tokens_are_no_reason_to_refuse_others() {
        let start = Instant::now();
        let limit = WrongTokens::new(start);
        limit.right();
        for _ in 0..10 * WRONG_MAX {
            assert!(limit.may_try(start));
            limit.right();
        }
    }
}
