//! The output gate: when the result of a call may leave the owner. Pure; times are since boot.
//!
//! Commits are numbered. A commit has *begun* before other sessions can see it, is *settled* once its frames in the WAL are
//! known, and is *durable* once the servers have them. A result is released when every commit that had begun by the end of
//! its call is durable, and the servers have confirmed the ownership recently enough.

use super::Failure;
use super::wal::Position;
use crate::Error;
use std::time::Duration;

/// Why a replica serves no more calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// It was released, or another node owns the database.
    Moved,
    /// The servers refused a commit for its size.
    Full,
    /// Anything else, as a message for the application.
    Failed(String),
}

/// The commits that become durable together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    last: u64,
    pub(super) from: Position,
    pub(super) to: Position,
}

/// The condition for releasing one result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ticket {
    seen: u64,
    /// A call to the servers that was sent after this time must have succeeded.
    confirmed_after: Duration,
    /// The first commit of the call itself.
    own: Option<u64>,
    /// Whether the call ended after the replica was closed.
    is_late: bool,
}

#[derive(Debug)]
pub(super) struct Gate {
    lease: Duration,
    begun: u64,
    settled: (u64, Position),
    durable: (u64, Position),
    /// The last commit that the servers may have.
    sent: u64,
    /// When the latest successful call to the servers was sent.
    confirmed: Duration,
    /// The lease is renewed unless `confirmed` is later than this.
    renew_after: Option<Duration>,
    closed: Option<Cause>,
}

impl Gate {
    pub(super) fn new(lease: Duration, confirmed: Duration) -> Self {
        Self {
            lease,
            begun: 0,
            settled: Default::default(),
            durable: Default::default(),
            sent: 0,
            confirmed,
            renew_after: None,
            closed: None,
        }
    }

    /// Begins a commit, unless one has begun and is not settled. Returns its number.
    pub(super) fn begin(&mut self) -> u64 {
        self.begun = self.settled.0 + 1;
        self.begun
    }

    /// Records the end of the WAL after a statement. Returns the number of its commit, if that changed anything.
    pub(super) fn settle(&mut self, end: Position) -> Option<u64> {
        let has_changed = end != self.settled.1;
        if has_changed || !self.is_settled() {
            self.settled = (self.begin(), end);
        }
        has_changed.then_some(self.begun)
    }

    /// Settles a commit that wrote nothing.
    pub(super) fn cancel(&mut self) {
        self.settled.0 = self.begun;
    }

    pub(super) fn is_settled(&self) -> bool {
        self.begun == self.settled.0
    }

    pub(super) fn is_durable(&self) -> bool {
        self.begun == self.durable.0
    }

    /// Starts to send all settled commits. The previous batch must be durable.
    pub(super) fn next_batch(&mut self) -> Option<Batch> {
        let ((last, to), (durable, from)) = (self.settled, self.durable);
        if last == durable || self.closed.is_some() {
            return None;
        }
        self.sent = last;
        Some(Batch { last, from, to })
    }

    /// All commits in the WAL.
    pub(super) fn all_if_durable(&self) -> Option<Batch> {
        let ((last, to), from) = (self.durable, Position::default());
        self.is_durable().then_some(Batch { last, from, to })
    }

    pub(super) fn make_durable(&mut self, batch: Batch) {
        self.durable = (batch.last, batch.to);
    }

    /// Records that the servers certainly do not have the batch that was being sent.
    pub(super) fn reject_batch(&mut self) {
        self.sent = self.durable.0;
    }

    pub(super) fn confirm(&mut self, sent_at: Duration) {
        self.confirmed = self.confirmed.max(sent_at);
    }

    pub(super) fn needs_renewal(&self) -> bool {
        self.renew_after >= Some(self.confirmed)
    }

    /// The first cause stays.
    pub(super) fn close(&mut self, cause: Cause) {
        self.closed.get_or_insert(cause);
    }

    pub(super) fn cause(&self) -> Option<&Cause> {
        self.closed.as_ref()
    }

    /// For a call that has just ended. `is_fresh` demands a confirmation from after `now`, instead of a lease.
    pub(super) fn ticket(&mut self, now: Duration, own: Option<u64>, is_fresh: bool) -> Ticket {
        let lease = if is_fresh { Duration::ZERO } else { self.lease };
        // Renewing early keeps later reads from waiting.
        self.renew_after = self.renew_after.max(Some(now.saturating_sub(lease / 2)));
        Ticket {
            seen: self.begun,
            confirmed_after: now.saturating_sub(lease),
            own,
            is_late: self.closed.is_some(),
        }
    }

    /// `None` while the result must wait.
    pub(super) fn verdict(&self, ticket: Ticket) -> Option<Result<(), Failure>> {
        let is_durable = ticket.seen <= self.durable.0;
        if is_durable && ticket.confirmed_after < self.confirmed && !ticket.is_late {
            return Some(Ok(()));
        }
        let failure = match (self.closed.as_ref()?, ticket.own) {
            (Cause::Failed(why), Some(own)) if own <= self.sent => Failure::uncertain(why),
            (_, Some(own)) if own <= self.sent => {
                Failure::uncertain("the database's owner changed")
            }
            (Cause::Full, Some(_)) => Failure::Failed(Error::Full),
            (cause, _) => cause.refusal(),
        };
        Some(Err(failure))
    }
}

impl Cause {
    /// For a call that had no effect.
    pub(super) fn refusal(&self) -> Failure {
        match self {
            Self::Moved | Self::Full => Failure::Repeat,
            Self::Failed(why) => Failure::Failed(Error::Connection(why.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    const LEASE: Duration = Duration::from_secs(1);

    /// What a call could observe, recorded independently of the gate.
    struct Call {
        ticket: Ticket,
        ended: Duration,
        visible_frames: u32,
        own_frame: Option<u32>,
        was_closed: bool,
    }

    /// Each commit has one frame. Returns how many results were released, repeated and failed.
    fn simulate(seed: u64) -> [usize; 3] {
        let mut random = StdRng::seed_from_u64(seed);
        let mut now = Duration::from_secs(100);
        let (mut gate, mut confirmed) = (Gate::new(LEASE, now), now);
        let (mut visible, mut stored, mut is_committing) = (0, 0, false);
        let (mut batch, mut calls, mut counts) = (None, Vec::new(), [0; 3]);
        for step in 0..200 {
            now += Duration::from_millis(random.random_range(1..200));
            let mut end_call = |gate: &mut Gate, own: Option<u64>| {
                calls.push(Call {
                    ticket: gate.ticket(now, own, false),
                    ended: now,
                    visible_frames: visible,
                    own_frame: own.map(|_| visible),
                    was_closed: gate.cause().is_some(),
                });
            };
            match random.random_range(0..5) {
                0 => end_call(&mut gate, None),
                1 if is_committing => {
                    let own = gate.settle(Position::new(1, visible));
                    end_call(&mut gate, own);
                    is_committing = false;
                }
                1 => {
                    gate.begin();
                    (visible, is_committing) = (visible + 1, true);
                }
                2 if gate.needs_renewal() && gate.cause().is_none() => {
                    confirmed = confirmed.max(now - LEASE / 4);
                    gate.confirm(now - LEASE / 4);
                }
                3 => match batch.take() {
                    None => batch = gate.next_batch(),
                    Some(sent) if step < 150 => {
                        assert_eq!(sent.from.frames(), stored, "seed {seed}");
                        stored = sent.to.frames();
                        gate.make_durable(sent);
                    }
                    Some(sent) => {
                        match random.random() {
                            true => stored = sent.to.frames(),
                            false => gate.reject_batch(),
                        }
                        gate.close(Cause::Moved);
                    }
                },
                _ => {}
            }
            calls.retain(|call| {
                match gate.verdict(call.ticket) {
                    None => {
                        assert!(gate.cause().is_none(), "seed {seed}");
                        assert!(!gate.is_durable() || gate.needs_renewal(), "seed {seed}");
                        return true;
                    }
                    Some(Ok(())) => {
                        assert!(call.visible_frames <= stored, "seed {seed}");
                        assert!(call.ended < confirmed + LEASE, "seed {seed}");
                        assert!(!call.was_closed, "seed {seed}");
                        counts[0] += 1;
                    }
                    Some(Err(Failure::Repeat)) => {
                        assert!(call.own_frame.is_none_or(|own| own > stored), "seed {seed}");
                        counts[1] += 1;
                    }
                    Some(Err(Failure::Failed(_))) => counts[2] += 1,
                }
                false
            });
        }
        counts
    }

    #[test]
    fn released_results_are_durable_and_fresh_and_repeated_calls_had_no_effect() {
        let runs: Vec<_> = (0..300).map(simulate).collect();
        for outcome in 0..3 {
            assert!(runs.iter().any(|counts| counts[outcome] > 0), "{outcome}");
        }
    }
}
