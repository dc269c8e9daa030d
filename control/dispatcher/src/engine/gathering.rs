//! Lets a commit wait briefly for the producers that the previous one has responded to. Times are milliseconds.
//!
//! A commit costs three syncs and some dozens of context switches, whatever its size. Without the wait, producers with one event
//! in flight each form two groups, which have a commit each.

/// The longest wait. It is also no longer than the previous commit took.
const WAIT_MAX: u64 = 2;
/// With fewer producers, the saving is not worth their latency.
const PRODUCERS_MIN: usize = 16;

#[derive(Default)]
pub(super) struct Gathering {
    /// When the latest commit began; `None` if it had no room for everything.
    began: Option<u64>,
    /// The events that were published since then.
    published: usize,
    expected: usize,
    until: u64,
}

impl Gathering {
    pub(super) fn on_publish(&mut self) {
        self.published += 1;
    }

    pub(super) fn begin_commit(&mut self, now: u64, takes_all: bool) {
        *self = Self {
            began: takes_all.then_some(now),
            ..Self::default()
        };
    }

    pub(super) fn end_commit(&mut self, now: u64, responses: usize) {
        let producers = responses + self.published;
        if let Some(began) = self.began.filter(|_| producers >= PRODUCERS_MIN) {
            // The rest keeps the processors busy during the commit.
            self.expected = producers * 3 / 4;
            self.until = now + (now - began).min(WAIT_MAX);
        }
    }

    /// When the next commit may begin.
    pub(super) fn next_commit(&self) -> u64 {
        match self.published < self.expected {
            true => self.until,
            false => 0,
        }
    }
}
