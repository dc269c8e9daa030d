//! Tracks proposals, at their origin and at the leader.
//!
//! A command is sent to the leader of a term, and only that leader accepts it. So once a member
//! applies an entry of a later term, its unapplied commands of earlier terms never will be applied:
//! the new leader's log has no earlier-term entries after its own first one. They are sent again to
//! the new leader, so a leader change costs a client only time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use super::frame::{Proposal, ProposalId, Refusal};
use super::{QueuePermit, Reply};

/// Ranges of commands that a leader remembers, to drop duplicates. Each lost frame leaves a gap
/// until it is resent, so there are far fewer.
const RANGES_REMEMBERED: usize = 4096;

/// A command that a local caller waits for.
pub(super) struct Pending {
    pub(super) proposal: Proposal,
    pub(super) reply: Reply,
    pub(super) _room: Option<QueuePermit>,
    sent: Option<Sent>,
}

impl Pending {
    /// Whether a leader may have taken it.
    pub(super) fn may_be_taken(&self) -> bool {
        self.sent.is_some()
    }
}

#[derive(Clone, Copy)]
struct Sent {
    term: u64,
    at: Duration,
    /// How often it was sent to that term's leader.
    times: u32,
}

/// Local proposals that have not been applied here yet.
pub(super) struct Proposals {
    incarnation: u64,
    last: u64,
    pending: BTreeMap<u64, Pending>,
    unsent: BTreeSet<u64>,
}

impl Proposals {
    pub(super) fn new(incarnation: u64) -> Self {
        Self {
            incarnation,
            last: 0,
            pending: BTreeMap::new(),
            unsent: BTreeSet::new(),
        }
    }

    /// Adds a command as unsent.
    pub(super) fn add(&mut self, proposal: Proposal, reply: Reply, room: Option<QueuePermit>) {
        self.last += 1;
        self.unsent.insert(self.last);
        let pending = Pending {
            proposal,
            reply,
            _room: room,
            sent: None,
        };
        self.pending.insert(self.last, pending);
    }

    /// The commands to send now, in their original order. Those whose caller has gone are dropped;
    /// they were never sent, or had no effect.
    pub(super) fn take_unsent(&mut self) -> Vec<u64> {
        let mut unsent = Vec::with_capacity(self.unsent.len());
        for sequence in std::mem::take(&mut self.unsent) {
            match self.pending.get(&sequence) {
                Some(pending) if pending.reply.is_closed() => {
                    self.pending.remove(&sequence);
                }
                Some(_) => unsent.push(sequence),
                None => {}
            }
        }
        unsent
    }

    /// How many commands are to be sent.
    pub(super) fn unsent_count(&self) -> usize {
        self.unsent.len()
    }

    pub(super) fn id(&self, sequence: u64) -> ProposalId {
        ProposalId {
            incarnation: self.incarnation,
            sequence,
        }
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&Pending> {
        self.pending.get(&sequence)
    }

    /// Notes that a command was sent to the leader of `term`.
    pub(super) fn sent(&mut self, sequence: u64, term: u64, now: Duration) {
        if let Some(pending) = self.pending.get_mut(&sequence) {
            let before = pending.sent.filter(|sent| sent.term == term);
            pending.sent = Some(Sent {
                term,
                at: now,
                times: before.map_or(0, |sent| sent.times) + 1,
            });
        }
    }

    /// Notes that a command was not taken, and is to be sent again later.
    pub(super) fn unsent(&mut self, sequence: u64) {
        self.unsent.insert(sequence);
    }

    /// Whether a rejection by the presumed leader of `term` is final.
    ///
    /// It is not if the command has since been sent to another leader. Nor is it if the command was
    /// sent more than once in that term: the member that rejects the second copy may have accepted
    /// the first as leader.
    pub(super) fn refused(&self, id: ProposalId, term: u64, why: Refusal) -> bool {
        let sent = self
            .pending
            .get(&id.sequence)
            .and_then(|pending| pending.sent)
            .filter(|sent| id.incarnation == self.incarnation && sent.term == term);
        sent.is_some_and(|sent| sent.times == 1 || why != Refusal::Again)
    }

    /// Removes a command that was applied or abandoned.
    pub(super) fn take(&mut self, id: ProposalId) -> Option<Pending> {
        if id.incarnation != self.incarnation {
            return None;
        }
        self.unsent.remove(&id.sequence);
        self.pending.remove(&id.sequence)
    }

    /// Called when an entry of `term` is applied: commands sent in earlier terms had no effect.
    /// Returns whether any must be sent again.
    pub(super) fn later_term(&mut self, term: u64) -> bool {
        for (sequence, pending) in &mut self.pending {
            if pending.sent.is_some_and(|sent| sent.term < term) {
                pending.sent = None;
                self.unsent.insert(*sequence);
            }
        }
        !self.unsent.is_empty()
    }

    /// Called when a snapshot up to an entry of `term` replaces the log. Removes the commands sent
    /// in that term or earlier, whose outcome is now unknown.
    pub(super) fn lost_sight(&mut self, term: u64) -> Vec<Pending> {
        let lost: Vec<u64> = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.sent.is_some_and(|sent| sent.term <= term))
            .map(|(sequence, _)| *sequence)
            .collect();
        lost.into_iter()
            .filter_map(|sequence| {
                self.unsent.remove(&sequence);
                self.pending.remove(&sequence)
            })
            .collect()
    }

    /// Commands sent to the leader of `term` at least `after` ago: their frame may have been lost with a connection.
    /// Those whose caller has gone are forgotten; they may still take effect.
    pub(super) fn overdue(&mut self, term: u64, now: Duration, after: Duration) -> Vec<u64> {
        let mut overdue = Vec::new();
        self.pending.retain(|sequence, pending| {
            let due = pending
                .sent
                .filter(|sent| sent.term == term && now >= sent.at + after);
            if due.is_some() {
                if pending.reply.is_closed() {
                    return false;
                }
                overdue.push(*sequence);
            }
            true
        });
        overdue
    }

    /// Removes all commands, at shutdown.
    pub(super) fn drain(&mut self) -> Vec<Pending> {
        self.unsent.clear();
        std::mem::take(&mut self.pending).into_values().collect()
    }
}

/// The commands that other members have forwarded to a leader in its term, for deduplication.
///
/// Each process numbers its commands consecutively, so nearly all of them fall into one range.
#[derive(Default)]
pub(super) struct Taken {
    /// Ranges of sequences by the incarnation and sequence that they begin with, each with its last one.
    ranges: BTreeMap<(u64, u64), u64>,
    /// The highest forgotten sequence of each incarnation. A resent command at or below it may be a
    /// duplicate.
    forgotten: HashMap<u64, u64>,
}

impl Taken {
    /// Whether to accept a command. Records it if so.
    pub(super) fn take(&mut self, id: ProposalId, again: bool) -> bool {
        let ProposalId {
            incarnation,
            sequence,
        } = id;
        if again && self.forgotten.get(&incarnation) >= Some(&sequence) {
            return false;
        }
        let before = self.range_at(id);
        if before.is_some_and(|(_, last)| sequence <= last) {
            return false;
        }
        // It may close a gap between two.
        let behind = sequence
            .checked_add(1)
            .and_then(|next| self.ranges.remove(&(incarnation, next)));
        let last = behind.unwrap_or(sequence);
        match before {
            Some((first, end)) if end + 1 == sequence => {
                self.ranges.insert((incarnation, first), last);
            }
            _ => {
                self.ranges.insert((incarnation, sequence), last);
            }
        }
        if self.ranges.len() > RANGES_REMEMBERED {
            self.forget_first_of(incarnation);
        }
        true
    }

    /// Forgets a command that was not accepted after all.
    pub(super) fn give_back(&mut self, id: ProposalId) {
        let ProposalId {
            incarnation,
            sequence,
        } = id;
        let Some((first, last)) = self.range_at(id).filter(|(_, last)| sequence <= *last) else {
            return;
        };
        self.ranges.remove(&(incarnation, first));
        if first < sequence {
            self.ranges.insert((incarnation, first), sequence - 1);
        }
        if sequence < last {
            self.ranges.insert((incarnation, sequence + 1), last);
        }
    }

    /// The last range that begins at or before a command: its first and last sequence.
    fn range_at(&self, id: ProposalId) -> Option<(u64, u64)> {
        let until = (id.incarnation, id.sequence);
        let (&(incarnation, first), &last) = self.ranges.range(..=until).next_back()?;
        (incarnation == id.incarnation).then_some((first, last))
    }

    fn forget_first_of(&mut self, incarnation: u64) {
        let first = self.ranges.range((incarnation, 0)..).next();
        if let Some((&first, &last)) = first {
            self.ranges.remove(&first);
            let forgotten = self.forgotten.entry(first.0).or_default();
            *forgotten = (*forgotten).max(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn every_command_is_taken_once() {
        let mut random = StdRng::seed_from_u64(1);
        let (mut taken, mut expect) = (Taken::default(), BTreeSet::new());
        for _ in 0..20_000 {
            let id = ProposalId {
                incarnation: [0, 7, u64::MAX][random.random_range(0..3)],
                sequence: random.random_range(0..300),
            };
            if random.random_bool(0.3) {
                taken.give_back(id);
                expect.remove(&id);
            } else {
                assert_eq!(taken.take(id, random.random_bool(0.5)), expect.insert(id));
            }
        }
        let ids = |taken: &Taken| -> BTreeSet<ProposalId> {
            let ranges = taken.ranges.iter();
            let ids = ranges.flat_map(|(&(incarnation, first), &last)| {
                (first..=last).map(move |sequence| ProposalId {
                    incarnation,
                    sequence,
                })
            });
            ids.collect()
        };
        assert_eq!(ids(&taken), expect);
    }

    #[test]
    fn what_comes_one_after_the_other_is_one_range_and_what_was_forgotten_is_not_done_again() {
        let id = |sequence| ProposalId {
            incarnation: 3,
            sequence,
        };
        let mut taken = Taken::default();
        for sequence in 0..1000 {
            assert!(taken.take(id(sequence), false));
        }
        assert_eq!(taken.ranges.len(), 1);
        for gap in 1..=RANGES_REMEMBERED as u64 {
            assert!(taken.take(id(1000 + gap * 2), false));
        }
        assert_eq!(taken.ranges.len(), RANGES_REMEMBERED);
        assert!(!taken.take(id(5), true));
        assert!(taken.take(id(1001), true));
    }
}
