//! Changes of the record of log time.

use euston_data::Error;
use raft_store::{KeyRange, Quota};

use super::Transaction;
use crate::records::clock::{CLOCK, Clock, Period};
use crate::records::history::SECOND;

/// Clocks that differ by less count as equal.
pub(crate) const TOLERANCE: u64 = 2 * SECOND;
/// The time between the ticks of an idle log.
const TICK_MAX: u64 = 30 * SECOND;
pub(crate) const PERIODS_MAX: usize = 128;

/// One server's clocks at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    /// The log time by its monotonic clock.
    pub(crate) measured: u64,
    /// Its system clock.
    pub(crate) system: u64,
}

/// Reads the record without a condition, so that ticks conflict with no other change.
pub(crate) fn peek(tx: &Transaction) -> Result<Option<Clock>, Error> {
    let found = tx.list(KeyRange::Key(CLOCK.into()), 0)?.pop();
    Ok(found.map(|(_, clock)| clock))
}

pub(crate) fn store(tx: &mut Transaction, clock: &Clock) {
    tx.quota = Quota::Exempt;
    tx.put(CLOCK.into(), clock);
}

/// The log time in seconds, for timeouts. A wrong system clock changes it by at most [`TICK_MAX`].
pub(crate) fn seconds(tx: &Transaction) -> Result<u64, Error> {
    Ok(peek(tx)?.map_or(tx.now, |clock| {
        let time = (tx.now * SECOND).saturating_add_signed(clock.offset());
        time.clamp(clock.now, clock.now + TICK_MAX) / SECOND
    }))
}

impl Clock {
    /// For a log whose latest stored time is `latest`.
    pub(crate) fn after(latest: u64) -> Self {
        Self {
            now: latest,
            periods: vec![Period {
                from: latest,
                ..Period::default()
            }],
            ..Self::default()
        }
    }

    pub(crate) fn offset(&self) -> i64 {
        self.periods.last().map_or(0, |period| period.offset)
    }

    /// The log time. A system clock that agrees is more exact than a tick, which took time to arrive.
    pub(crate) fn read(&self, sample: Sample) -> u64 {
        let time = sample.system.saturating_add_signed(self.offset());
        match time.abs_diff(sample.measured) < TOLERANCE {
            true => time,
            false => sample.measured,
        }
    }

    /// Continues after a time that no server has measured, and not before the log time `latest`.
    pub(crate) fn resume(&mut self, system: u64, latest: u64) {
        let (latest, mut offset) = (latest.max(self.now), self.offset());
        let mut from = system.saturating_add_signed(offset);
        if from + SECOND < latest {
            // Changes may have followed the last tick.
            let step = (latest + TOLERANCE - from).next_multiple_of(SECOND);
            (from, offset) = (from + step, offset.saturating_add_unsigned(step));
        }
        let from = from.max(latest + 1);
        let gap = from - self.now;
        (self.now, self.is_requested) = (from, false);
        self.votes.clear();
        self.push(Period { from, offset, gap });
    }

    /// Records a member's clocks if that is due, and returns whether it was. `used` is the last log time that it has stored.
    pub(crate) fn tick(&mut self, member: u64, members: &[u64], sample: Sample, used: u64) -> bool {
        let own = sample.measured.wrapping_sub(sample.system).cast_signed();
        let vote = self.votes.get(&member);
        let has_voted = vote.is_some_and(|vote| vote.abs_diff(own) < SECOND);
        // Short at first, so that time also passes for a server that restarts often.
        let interval = match self.periods.last().filter(|_| used <= self.now) {
            Some(period) => (self.now.saturating_sub(period.from) / 4).clamp(SECOND, TICK_MAX),
            None => SECOND,
        };
        if has_voted && !self.is_requested && sample.measured < self.now + interval {
            return false;
        }
        (self.now, self.is_requested) = (self.now.max(sample.measured), false);
        let second = SECOND.cast_signed();
        self.votes.retain(|id, _| members.contains(id));
        self.votes
            .insert(member, (own + second / 2).div_euclid(second) * second);
        let mut votes = Vec::from_iter(self.votes.values().copied());
        votes.sort_unstable();
        // The median; of an even number, the one that changes least.
        let offset = (self.offset()).clamp(votes[(votes.len() - 1) / 2], votes[votes.len() / 2]);
        if offset.abs_diff(self.offset()) >= TOLERANCE {
            let (from, gap) = (self.now, 0);
            self.push(Period { from, offset, gap });
        }
        true
    }

    /// Beyond the limit, drops the period that affects the least time. Its gap then counts as measured.
    fn push(&mut self, period: Period) {
        let all = &mut self.periods;
        all.push(period);
        let affected = |at: &usize| match all[*at].offset == all[at - 1].offset {
            true => all[*at].gap,
            false => all[*at].gap + (all[at + 1].from - all[*at].from),
        };
        if all.len() > PERIODS_MAX
            && let Some(at) = (2..all.len() - 1).min_by_key(affected)
        {
            all.remove(at);
        }
    }
}
