//! Decides the next step that brings one history within its bounds. No I/O.
//!
//! A history is a run of coarse segments, which have one point each, and then a run of exact ones. Above its budget, the oldest exact
//! segments become coarse, and coarse ones are merged. Only when neither is possible does it become shorter.

use std::ops::Range;

use super::survey::Item;
use crate::catalog::Retention;
use crate::records::history::{Head, PROTECTED_MAX, SECOND, Segment};
use crate::undo::Job;

/// A restore opens all segments.
const COARSE_MAX: usize = 64;
const EXACT_MAX: usize = 48;
/// Exact history gives way down to this part of the budget.
const EXACT_SHARE: u64 = 8;
/// How long a migration, restore or import can be undone even if it is larger than the budget.
const GRACE: u64 = 3600 * SECOND;

/// A notable write may repeat one within this time before it.
const REPETITION: u64 = 3600 * SECOND;

/// The time that has passed since a log time.
pub(crate) type Age<'a> = &'a (dyn Fn(u64) -> u64 + Sync);

#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Drops the segments up to this one, after their retention time.
    Expire(usize),
    /// Drops the oldest segment early.
    Trim,
    /// Cuts off the end of the database's file that no point needs.
    Truncate,
    /// Ends the open segment, so that it can be rewritten.
    Close,
    Rewrite(Job, Range<usize>),
}

/// Why a coarse point stays; the weakest reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Spare,
    Notable,
    /// Without it, a seventh of the period has no point: by default, a day.
    Daily,
    /// Without it, half of the period has none.
    Spanning,
    Protected,
}

pub(crate) struct Planner<'a> {
    item: &'a Item,
    head: &'a Head,
    segments: &'a [Segment],
    age: Age<'a>,
    budget: u64,
    period: u64,
    /// The numbers of segments that are coarse, and that are not open.
    coarse: usize,
    closed: usize,
}

/// Has room for one more copy of the database during [`GRACE`].
pub(crate) fn budget(item: &Item, head: &Head, retention: Retention, age: Age) -> u64 {
    let firsts = item.history.segments.iter().map(|segment| segment.first);
    let marked_at = firsts
        .filter(|point| point.is_marked)
        .fold(head.marked_at, |last, point| last.max(point.until));
    let peak = item.history.peak().max(head.file_bytes);
    // A quarter more, for the headers and for other changes in the same segment.
    match marked_at > 0 && age(marked_at) < GRACE && retention.budget(peak) < peak + peak / 4 {
        true => retention.raised_by(peak + peak / 4).budget(peak),
        false => retention.budget(peak),
    }
}

impl<'a> Planner<'a> {
    /// `head` is that of `item`. The history should take at most `budget` bytes, and span `period`.
    pub(crate) fn new(
        item: &'a Item,
        head: &'a Head,
        budget: u64,
        period: u64,
        age: Age<'a>,
    ) -> Self {
        let segments = &item.history.segments[..];
        let is_closed =
            |one: &&Segment| head.open.as_ref().is_none_or(|open| open.file != one.file);
        Self {
            coarse: segments
                .iter()
                .take_while(|one| one.coarse.is_some())
                .count(),
            closed: segments.iter().take_while(is_closed).count(),
            item,
            head,
            segments,
            age,
            budget,
            period,
        }
    }

    pub(crate) fn next_step(&self) -> Option<Step> {
        let expired = (0..self.segments.len()).take_while(|at| self.is_expired(*at));
        if let Some(last) = expired.last() {
            return Some(Step::Expire(last));
        }
        if self.item.can_truncate() {
            return Some(Step::Truncate);
        }
        let exact = || self.coarse..self.closed;
        let (is_large, is_fragmented) =
            (self.item.bytes() > self.budget, exact().len() > EXACT_MAX);
        if (is_large || is_fragmented)
            && let Some(at) = exact().find(|at| self.segments[*at].is_whole)
        {
            Some(Step::Rewrite(Job::Pack, at..at + 1))
        } else if self.coarse > COARSE_MAX {
            Some(
                self.cheapest_merge((1..self.coarse).map(|at| at..at + 1))?
                    .1,
            )
        } else if is_large {
            (!self.segments.is_empty()).then(|| self.shrink())
        } else if is_fragmented {
            let fullness = |pair: &Range<usize>| {
                let bytes = u128::from(self.bytes(pair.clone())) * u128::from(self.period);
                bytes.max(u128::from(self.span(pair.clone())) * u128::from(self.budget))
            };
            let pairs = exact().skip(1).map(|at| at - 1..at + 1);
            Some(Step::Rewrite(Job::Pack, pairs.min_by_key(fullness)?))
        } else {
            let at = exact().find(|at| {
                self.segments[*at].exact_from.is_none() && !self.segments[*at].is_whole
            })?;
            Some(Step::Rewrite(Job::Inspect, at..at + 1))
        }
    }

    fn start_of(&self, index: usize) -> u64 {
        self.item.history.start_of(index, self.head)
    }

    fn bytes(&self, range: Range<usize>) -> u64 {
        self.segments[range].iter().map(|one| one.bytes).sum()
    }

    /// The time from the first change in these segments to the last.
    fn span(&self, range: Range<usize>) -> u64 {
        self.start_of(range.end)
            .saturating_sub(self.segments[range.start].first.until)
    }

    /// A coarse point stands for all times until the next one, but must not keep its content forever.
    fn is_expired(&self, index: usize) -> bool {
        let age = (self.age)(self.segments[index].first.until);
        (self.age)(self.start_of(index + 1)) >= self.period
            || (index < self.coarse && age / 2 >= self.period)
    }

    fn shrink(&self) -> Step {
        let (total, exact) = (
            self.item.bytes(),
            self.bytes(self.coarse..self.segments.len()),
        );
        let mut groups = self.groups().into_iter();
        // No merge makes the first group or the former end of the database smaller.
        let rest = groups.next().map_or(0, |first| first.end)..self.segments.len();
        if total - self.bytes(rest) > self.budget {
            return Step::Trim;
        }
        let is_crowded = total - exact > self.budget / 2;
        match self.cheapest_merge(groups) {
            Some((Rank::Spare, merge)) if is_crowded => merge,
            _ if exact > self.budget / EXACT_SHARE => {
                self.thin(total - self.budget, exact, is_crowded)
            }
            Some((_, merge)) => merge,
            None => Step::Trim,
        }
    }

    /// Takes more segments the greater the `excess` is, so that it keeps up with any rate of writes.
    fn thin(&self, excess: u64, exact: u64, is_crowded: bool) -> Step {
        let wanted = excess.min(exact - self.budget / EXACT_SHARE);
        let end = (self.coarse..self.closed).find(|end| self.bytes(self.coarse..*end) >= wanted);
        let range = self.coarse..end.unwrap_or(self.closed);
        if range.is_empty() {
            return Step::Close;
        }
        let span = self.span(range.clone());
        // Further points would have to be merged at once.
        let spacing = if is_crowded { u64::MAX } else { span / 4 };
        Step::Rewrite(
            Job::Thin(spacing.min(self.period / 16).max(span / 32)),
            range,
        )
    }

    /// Groups each coarse segment with the much smaller ones before it. Dropping only some points of a group frees nearly nothing.
    fn groups(&self) -> Vec<Range<usize>> {
        let (mut groups, mut end) = (Vec::new(), self.coarse);
        while let Some(last) = end.checked_sub(1) {
            let is_small = |start: &usize| self.bytes(*start..last) < self.segments[last].bytes / 8;
            let start = (0..last).rev().take_while(is_small).last().unwrap_or(last);
            groups.insert(0, start..end);
            end = start;
        }
        groups
    }

    /// Drops the points of the least useful candidate. None of them has the first segment.
    fn cheapest_merge(
        &self,
        candidates: impl Iterator<Item = Range<usize>>,
    ) -> Option<(Rank, Step)> {
        let point = |index: usize| self.segments[index].first;
        let is_protected = |at: &usize| {
            self.segments[*at]
                .coarse
                .is_some_and(|one| one.is_protected)
        };
        let is_notable = |at: &usize| self.segments[*at].coarse.is_some_and(|one| one.is_notable);
        let protected = Vec::from_iter(
            (0..self.coarse)
                .rev()
                .filter(is_protected)
                .take(PROTECTED_MAX),
        );
        // This one outlives even the older points.
        let pinned = protected
            .iter()
            .find(|at| point(**at).is_marked && (self.age)(point(**at).until) < GRACE)
            .or(protected.first());
        let judge = |group: Range<usize>| {
            let (merged, last) = (group.start - 1..group.end, point(group.end - 1));
            // How much further back a restore would go, relative to how far it was meant to.
            let setback = last.until.saturating_sub(point(merged.start).until) as f64
                / (self.age)(last.until).max(SECOND) as f64;
            if protected.iter().any(|at| group.contains(at)) {
                return (Rank::Protected, setback, merged);
            }
            let rank = match self.span(merged.clone()) {
                gap if gap <= self.period / 7 && group.clone().any(|at| is_notable(&at)) => {
                    let recent =
                        (0..group.start).filter(|at| point(*at).until + REPETITION > last.until);
                    let repeated = recent.filter(is_notable).count() as f64;
                    return (
                        Rank::Notable,
                        if repeated > 0.0 { -repeated } else { setback },
                        merged,
                    );
                }
                gap if gap <= self.period / 7 => Rank::Spare,
                gap if gap <= self.period / 2 => Rank::Daily,
                gap => return (Rank::Spanning, gap as f64, merged),
            };
            let affected = self
                .start_of(group.end)
                .saturating_sub(self.start_of(group.start));
            (rank, setback * affected as f64, merged)
        };
        let judged = candidates
            .filter(|group| pinned.is_none_or(|at| !group.contains(at)))
            .map(judge);
        let (rank, _, merged) = judged.min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)))?;
        Some((rank, Step::Rewrite(Job::Merge, merged)))
    }
}
