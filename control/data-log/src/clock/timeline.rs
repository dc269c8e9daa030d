//! Converts between log time, ages and calendar dates. No I/O.
//!
//! A *run* is the periods between two outages. Its log time was measured, so one offset is right for all of it: normally the
//! last, which makes a correction apply to earlier changes too.

use std::ops::Range;

use crate::decide::clock::TOLERANCE;
use crate::records::clock::{Clock, Period};

pub(crate) struct Timeline {
    /// The log time.
    pub(crate) now: u64,
    /// The measured log time and the offset of each period.
    periods: Vec<(Range<u64>, i64)>,
    /// The newest first. The last one has the times from before the record.
    runs: Vec<Run>,
}

#[derive(Clone, Copy)]
struct Run {
    from: u64,
    /// The last tick.
    end: u64,
    offset: i64,
    /// The log time and the date at which the next run begins.
    next: (u64, u64),
    /// How much earlier it may have been, if its own dates contradict those of the adjacent runs.
    slack: Option<u64>,
}

fn date(time: u64, offset: i64) -> u64 {
    time.saturating_add_signed(offset.saturating_neg())
}

impl Timeline {
    pub(crate) fn new(clock: &Clock, now: u64) -> Self {
        let end_before = |next: &Period| next.from.saturating_sub(next.gap);
        let ends = clock.periods.iter().skip(1).map(end_before);
        let periods = clock.periods.iter().zip(ends.chain([now]));
        let mut groups = Vec::from_iter(clock.periods.chunk_by(|_, next| next.gap == 0));
        let (mut runs, mut end, mut next) = (Vec::new(), now, (u64::MAX, u64::MAX));
        while let Some(group @ [first, ..]) = groups.pop() {
            let from = first.from;
            let latest = next.1.saturating_sub(end.saturating_sub(from));
            let before = groups.last().copied().unwrap_or_default().iter();
            let earliest = before.map(|one| date(end_before(first), one.offset)).min();
            let earliest = earliest.filter(|date| *date <= latest).unwrap_or(0);
            let possible = earliest.saturating_sub(TOLERANCE)..=latest.saturating_add(TOLERANCE);
            let is_fixed = runs.is_empty() || groups.is_empty();
            let mut offsets = group.iter().rev().map(|one| one.offset);
            let found = offsets.find(|one| is_fixed || possible.contains(&date(from, *one)));
            let offset = found.unwrap_or(from.wrapping_sub(latest).cast_signed());
            let slack = found.is_none().then_some(latest - earliest);
            runs.push(Run {
                from,
                end,
                offset,
                next,
                slack,
            });
            (end, next) = (end_before(first), (from, date(from, offset)));
        }
        let periods = periods
            .map(|(one, end)| (one.from..end, one.offset))
            .collect();
        Self { now, periods, runs }
    }

    fn run(&self, has_begun: impl Fn(&Run) -> bool) -> Option<&Run> {
        self.runs
            .iter()
            .find(|run| has_begun(run))
            .or(self.runs.last())
    }

    /// The time that servers have measured since a log time.
    pub(crate) fn age(&self, time: u64) -> u64 {
        let since = |run: &Run| run.end.saturating_sub(run.from.max(time));
        self.runs.iter().map(since).sum()
    }

    /// The log time before which nothing was measured.
    pub(crate) fn measured_since(&self) -> u64 {
        self.runs
            .iter()
            .nth_back(1)
            .map_or(self.now, |run| run.from)
    }

    /// The log time that was skipped, the oldest first.
    pub(crate) fn outages(&self) -> impl Iterator<Item = Range<u64>> {
        let (first, runs) = (
            self.measured_since(),
            self.runs.iter().skip(1).rev().skip(1),
        );
        std::iter::once(self.date(first).min(first)..first)
            .chain(runs.map(|run| run.end..run.next.0))
    }

    /// The calendar date of a log time.
    pub(crate) fn date(&self, time: u64) -> u64 {
        let run = self.run(|run| run.from <= time);
        run.map_or(time, |run| date(time, run.offset).min(run.next.1))
    }

    /// The date at which a log time reaches an age, unless there is an outage.
    pub(crate) fn date_at_age(&self, time: u64, age: u64) -> u64 {
        let now = self.date(self.now.max(time));
        now.saturating_add(age).saturating_sub(self.age(time))
    }

    /// Whether a stored time is later than is possible, so that its change happened at an unknown earlier time.
    pub(crate) fn is_postdated(&self, time: u64) -> bool {
        let is_late = |run: &Run| date(time, run.offset) > run.next.1.saturating_add(TOLERANCE);
        time > self.now + 2 * TOLERANCE || self.run(|run| run.from <= time).is_some_and(is_late)
    }

    /// Whether all time since a log time was measured.
    pub(crate) fn is_measured_since(&self, time: u64) -> bool {
        self.runs.first().is_some_and(|run| run.from <= time)
    }

    /// The most probable log time of a date.
    pub(crate) fn time(&self, at: u64) -> u64 {
        let run = self.run(|run| date(run.from, run.offset) <= at);
        run.map_or(at, |run| {
            (at.saturating_add_signed(run.offset)).min(run.next.0.saturating_sub(1))
        })
    }

    /// Other log times that a date may stand for. With `is_printed`, it may be one that the cluster printed by a wrong clock.
    pub(crate) fn alternatives(&self, at: u64, is_printed: bool) -> Vec<u64> {
        let time = self.time(at);
        let by_own_clock = self.periods.iter().filter_map(|(span, offset)| {
            // Changes may have followed its last tick.
            let span = span.start..span.end + TOLERANCE;
            Some(at.saturating_add_signed(*offset)).filter(|time| span.contains(time))
        });
        let mut all = Vec::from_iter(by_own_clock.rev());
        if all.contains(&time) && !is_printed {
            all.clear();
        }
        for run in self.runs.iter().filter(|run| at < run.next.1) {
            let latest = |slack| at.saturating_add_signed(run.offset).saturating_add(slack);
            let latest = run.slack.map(latest).filter(|time| *time >= run.from);
            all.extend(latest.map(|time| time.min(run.next.0 - 1)));
        }
        // A date in the future that an earlier release has stored.
        let is_stored = self.runs.last().is_some_and(|run| at <= run.from);
        all.extend((is_stored && time > self.now + TOLERANCE).then_some(at));
        all.retain(|other| *other != time);
        all
    }
}
