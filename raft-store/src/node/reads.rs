//! Linearizable reads: many share one round of confirmation by the group.

use std::time::Duration;

use tokio::sync::oneshot;

use super::QueuePermit;
use crate::error::Error;
use crate::kv::Revision;

/// A caller that waits for a read.
pub(super) struct Waiting {
    pub(super) reply: oneshot::Sender<Result<Revision, Error>>,
    pub(super) _room: Option<QueuePermit>,
}

struct Round {
    id: u64,
    /// The entry to apply first, once the group has named it.
    index: Option<u64>,
    waiting: Vec<Waiting>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Reads {
    last: u64,
    /// Reads that are not in a round yet.
    new: Vec<Waiting>,
    rounds: Vec<Round>,
    /// When the last round began.
    asked: Duration,
    /// Whether to begin a round even without new reads.
    overdue: bool,
}

impl Reads {
    pub(super) fn add(&mut self, waiting: Waiting) {
        self.new.push(waiting);
    }

    /// Begins a round for all reads that are not in one, and for those that are overdue; `None` if there are none.
    pub(super) fn begin(&mut self, now: Duration) -> Option<u64> {
        self.new.retain(|waiting| !waiting.reply.is_closed());
        if !std::mem::take(&mut self.overdue) && self.new.is_empty() {
            return None;
        }
        self.last += 1;
        self.asked = now;
        if !self.new.is_empty() {
            self.rounds.push(Round {
                id: self.last,
                index: None,
                waiting: std::mem::take(&mut self.new),
            });
        }
        Some(self.last)
    }

    /// The group has confirmed a round.
    pub(super) fn confirmed(&mut self, id: u64, index: u64) {
        // This also confirms earlier rounds, whose reads began before it.
        for round in &mut self.rounds {
            if round.id <= id && round.index.is_none() {
                round.index = Some(index);
            }
        }
    }

    /// Schedules another round if the last one has been unconfirmed for `retry_after`: a message may be lost, or the
    /// leader too new to respond. Earlier rounds stay, so a late response still confirms them.
    pub(super) fn retry_overdue(&mut self, now: Duration, retry_after: Duration) {
        self.new.retain(|waiting| !waiting.reply.is_closed());
        self.rounds.retain_mut(|round| {
            round.waiting.retain(|waiting| !waiting.reply.is_closed());
            !round.waiting.is_empty()
        });
        let unconfirmed = self.rounds.iter().any(|round| round.index.is_none());
        self.overdue = unconfirmed && now >= self.asked + retry_after;
    }

    /// Those whose entry is applied.
    pub(super) fn take_ready(&mut self, applied: u64) -> Vec<Waiting> {
        self.take_confirmed(|index| index <= applied)
    }

    /// Those that wait for an entry after `last`.
    pub(super) fn take_beyond(&mut self, last: u64) -> Vec<Waiting> {
        self.take_confirmed(|index| index > last)
    }

    fn take_confirmed(&mut self, wanted: impl Fn(u64) -> bool) -> Vec<Waiting> {
        let mut taken = Vec::new();
        self.rounds.retain_mut(|round| {
            let done = round.index.is_some_and(&wanted);
            if done {
                taken.append(&mut round.waiting);
            }
            !done
        });
        taken
    }

    /// Removes all reads, at shutdown.
    pub(super) fn drain(&mut self) -> Vec<Waiting> {
        let mut all = std::mem::take(&mut self.new);
        for round in &mut self.rounds {
            all.append(&mut round.waiting);
        }
        self.rounds.clear();
        all
    }
}
