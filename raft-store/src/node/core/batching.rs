//! Batches proposals.
//!
//! A batch's cost hardly depends on its size: a write and a sync on each member, some messages, and
//! two dozen thread wake-ups. So proposals wait for others, but only for those that are likely to
//! come:
//! - While the leader's last batch is uncommitted, new proposals accumulate. If that takes longer
//!   than [`COMPANY`], because members are distant or slow, several batches are in flight at once.
//!   But a new batch never starts before the leader's own disk has the last one, since it would
//!   only queue there.
//! - When many proposals have just completed, their clients are likely to send more. Most of them
//!   are awaited, unless they arrive during the next batch anyway, as they do when the CPUs are the
//!   bottleneck.

use std::time::Duration;

use crate::node::frame::{Proposal, ProposalId};

/// The longest that a proposal waits for others: several times a commit's latency with fast disks
/// and nearby members, and a small part of it elsewhere.
pub(in crate::node) const COMPANY: Duration = Duration::from_millis(3);
/// The longest wait for the leader's disk. A leader with a stuck disk transfers leadership within
/// this time.
const DISK: Duration = Duration::from_secs(2);
/// The wait per expected proposal. It is about what batching one more saves, so little is lost if
/// none comes.
const COMPANY_EACH: Duration = Duration::from_micros(100);

/// A proposal that another member sent here.
pub(super) struct Forwarded {
    pub(super) from: u64,
    pub(super) id: ProposalId,
    pub(super) term: u64,
    pub(super) again: bool,
    pub(super) proposal: Proposal,
}

/// The condition that ends a batch's wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) struct BatchCondition {
    /// The deadline.
    pub(in crate::node) until: Duration,
    /// The number of further proposals that ends the wait early.
    pub(in crate::node) enough: usize,
}

/// See the module.
#[derive(Default)]
pub(super) struct ProposalBatcher {
    /// In order of arrival. Bounded by the other members' limits on pending proposals.
    forwarded: Vec<Forwarded>,
    /// The last batch, until it is committed.
    under_way: Option<Batch>,
    /// The sizes of the last two completed batches, and when the last one completed.
    answered: [usize; 2],
    answered_at: Duration,
}

struct Batch {
    /// The last entry of it.
    last: u64,
    count: usize,
    since: Duration,
}

impl ProposalBatcher {
    pub(super) fn add(&mut self, forwarded: Forwarded) {
        self.forwarded.push(forwarded);
    }

    pub(super) fn take(&mut self) -> Vec<Forwarded> {
        std::mem::take(&mut self.forwarded)
    }

    /// Records that `count` proposals have completed.
    pub(super) fn answered(&mut self, count: usize, now: Duration) {
        self.answered = [self.answered[1], count];
        self.answered_at = now;
    }

    /// `count` proposals have been appended to the log, which ends at entry `last` now.
    pub(super) fn begin(&mut self, last: u64, count: usize, now: Duration) {
        self.under_way = Some(Batch {
            last,
            count,
            since: now,
        });
    }

    /// Records the commit index. Returns whether that completes the batch in flight.
    pub(super) fn committed(&mut self, entry: u64, now: Duration) -> bool {
        match self.under_way.take_if(|batch| batch.last <= entry) {
            Some(batch) => {
                self.answered(batch.count, now);
                true
            }
            None => false,
        }
    }

    /// What the forwarded and `own` proposals should wait for; `None` if they should not wait.
    /// `writes` is whether this member's disk is busy.
    pub(super) fn patience(
        &self,
        own: usize,
        writes: bool,
        now: Duration,
    ) -> Option<BatchCondition> {
        let under_way = self.under_way.as_ref().map(|batch| BatchCondition {
            until: batch.since + if writes { DISK } else { COMPANY },
            enough: usize::MAX,
        });
        // Three quarters of a batch as large as the last two.
        let expected = self.answered.iter().sum::<usize>() * 3 / 8;
        let enough = expected.saturating_sub(self.forwarded.len() + own);
        let likely = (enough > 0).then(|| BatchCondition {
            until: self.answered_at + COMPANY.min(COMPANY_EACH * expected as u32),
            enough,
        });
        under_way
            .into_iter()
            .chain(likely)
            .find(|patience| now < patience.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn micros(micros: u64) -> Duration {
        Duration::from_micros(micros)
    }

    #[test]
    fn a_batch_under_way_is_waited_for_but_not_for_ever() {
        let mut gathering = ProposalBatcher::default();
        assert_eq!(gathering.patience(0, false, micros(0)), None);
        gathering.begin(7, 1, micros(100));
        let patience = BatchCondition {
            until: micros(3100),
            enough: usize::MAX,
        };
        assert_eq!(gathering.patience(5, false, micros(200)), Some(patience));
        assert_eq!(gathering.patience(5, false, micros(3100)), None);
        let for_the_disk = gathering.patience(5, true, micros(3100)).unwrap();
        assert_eq!(for_the_disk.until, micros(2_000_100));
        assert!(!gathering.committed(6, micros(300)));
        assert!(gathering.committed(7, micros(400)));
        assert!(!gathering.committed(8, micros(500)), "once");
        assert_eq!(gathering.patience(0, false, micros(600)), None);
    }

    #[test]
    fn those_who_were_answered_are_waited_for_if_they_were_many() {
        let check = |answered: [usize; 2], here: usize, at: u64, expect: Option<(u64, usize)>| {
            let mut gathering = ProposalBatcher::default();
            for count in answered {
                gathering.answered(count, micros(1000));
            }
            let found = gathering.patience(here, false, micros(at));
            let expect = expect.map(|(until, enough)| BatchCondition {
                until: micros(until),
                enough,
            });
            assert_eq!(found, expect, "{answered:?} {here} {at}");
        };
        check([1, 1], 0, 1000, None);
        check([2, 0], 0, 1000, None);
        check([10, 10], 0, 1000, Some((1700, 7)));
        check([10, 10], 6, 1000, Some((1700, 1)));
        check([10, 10], 7, 1000, None);
        check([10, 10], 0, 1700, None);
        check([0, 64], 0, 1000, Some((3400, 24)));
        check([500, 500], 0, 1000, Some((4000, 375)));
    }
}
