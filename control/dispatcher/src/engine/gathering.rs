//! Lets a commit wait briefly for the producers that the previous one has responded to. Times are milliseconds.
//!
//! A commit costs three syncs and some dozens of context switches, whatever its size. Without the wait, producers with one event
//! in flight each form two groups, which have a commit each.

/// The longest wait. It is also at most twice as long as the previous commit took.
const WAIT_MAX: u64 = 8;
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
            // A few slow producers must not delay the others.
            self.expected = producers * 19 / 20;
            self.until = now + (2 * (now - began)).min(WAIT_MAX);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The next commit's time, after one from 100 to `end` with `responses`, and then `published` new events.
    fn next_commit(end: u64, responses: usize, published: usize) -> u64 {
        let mut gathering = Gathering::default();
        gathering.begin_commit(100, true);
        gathering.end_commit(end, responses);
        (0..published).for_each(|_| gathering.on_publish());
        gathering.next_commit()
    }

    #[test]
    fn a_commit_waits_briefly_and_only_for_many_producers() {
        assert_eq!(next_commit(103, PRODUCERS_MIN - 1, 1), 0);
        assert_eq!(next_commit(103, 60, 56), 109);
        assert_eq!(next_commit(103, 60, 57), 0);
        assert_eq!(next_commit(600, 60, 1), 600 + WAIT_MAX);
    }
}
