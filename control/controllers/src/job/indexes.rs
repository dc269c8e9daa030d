//! Sets of completion indexes, as a Job's status writes them: `0,2-5,9`.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#completion-mode>

use std::fmt;

/// A set of indexes stored as runs, so its size depends on the number of gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes {
    /// First and last index of each run. Runs rise and do not touch.
    runs: Vec<(i32, i32)>,
}

impl Indexes {
    /// Parses the indexes in `text` that are less than `below`. Invalid parts are skipped, so a
    /// corrupted status repeats some work instead of breaking the Job.
    pub(super) fn parse(text: &str, below: i32) -> Self {
        let runs = text.split(',').filter_map(|part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last): (i32, i32) = (first.parse().ok()?, last.parse().ok()?);
            let last = last.min(below.checked_sub(1)?);
            (0 <= first && first <= last).then_some((first, last))
        });
        Self::of_runs(runs.collect())
    }

    fn of_runs(mut runs: Vec<(i32, i32)>) -> Self {
        runs.sort_unstable();
        let mut joined: Vec<(i32, i32)> = Vec::new();
        for (first, last) in runs {
            match joined.last_mut() {
                Some(before) if first <= before.1.saturating_add(1) => {
                    before.1 = before.1.max(last);
                }
                _ => joined.push((first, last)),
            }
        }
        Self { runs: joined }
    }

    /// The union of both sets.
    pub(super) fn with(&self, other: &Self) -> Self {
        Self::of_runs([&self.runs[..], &other.runs[..]].concat())
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        let place = self.runs.partition_point(|run| run.1 < index);
        self.runs.get(place).is_some_and(|run| run.0 <= index)
    }

    pub(super) fn len(&self) -> usize {
        self.runs.iter().map(|&run| length(run)).sum()
    }

    /// How many indexes are in both.
    pub(super) fn common(&self, other: &Self) -> usize {
        let (mut mine, mut theirs) = (self.runs.iter().peekable(), other.runs.iter().peekable());
        let mut common = 0;
        while let (Some(&&a), Some(&&b)) = (mine.peek(), theirs.peek()) {
            common += length((a.0.max(b.0), a.1.min(b.1)));
            if a.1 <= b.1 {
                mine.next();
            } else {
                theirs.next();
            }
        }
        common
    }

    /// The indexes from 0 that are below `below` and not in the set, lowest first.
    pub(super) fn missing(&self, below: i32) -> impl Iterator<Item = i32> {
        let starts = std::iter::once(0).chain(self.runs.iter().map(|run| run.1.saturating_add(1)));
        let ends = self.runs.iter().map(|run| run.0).chain([below]);
        starts
            .zip(ends)
            .flat_map(move |(start, end)| start..end.min(below))
    }
}

fn length((first, last): (i32, i32)) -> usize {
    usize::try_from(i64::from(last) - i64::from(first) + 1).unwrap_or_default()
}

impl FromIterator<i32> for Indexes {
    fn from_iter<I: IntoIterator<Item = i32>>(indexes: I) -> Self {
        Self::of_runs(indexes.into_iter().map(|index| (index, index)).collect())
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, &(first, last)) in self.runs.iter().enumerate() {
            if place > 0 {
                f.write_str(",")?;
            }
            match length((first, last)) {
                1 => write!(f, "{first}")?,
                // Kubernetes writes a run of two as a list.
                2 => write!(f, "{first},{last}")?,
                _ => write!(f, "{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_read_and_written_as_kubernetes_does() {
        let check = |text: &str, below: i32, expect: &str, len: usize| {
            let read = Indexes::parse(text, below);
            assert_eq!(
                (read.to_string().as_str(), read.len()),
                (expect, len),
                "{text:?} {below}"
            );
        };
        check("", 10, "", 0);
        check("0", 10, "0", 1);
        check("0,1", 10, "0,1", 2);
        check("0,1,2", 10, "0-2", 3);
        check("1,3-5,7", 10, "1,3-5,7", 5);
        check("3-5,1", 10, "1,3-5", 4);
        check("0-9", 4, "0-3", 4);
        check("2,5-9", 5, "2", 1);
        check("0-9", 0, "", 0);
        check("0-9", -1, "", 0);
        check("0-9", i32::MIN, "", 0);
        check("x,2,-,3-y,5-4,-1,4", 10, "2,4", 2);
        check("0-2147483647", i32::MAX, "0-2147483646", 2_147_483_647);
        check("99999999999999999999,1", 10, "1", 1);
    }

    #[test]
    fn sets_are_compared_and_joined() {
        let set = |text: &str| Indexes::parse(text, i32::MAX);
        for (a, b, with, common) in [
            ("", "", "", 0),
            ("1", "", "1", 0),
            ("0-3", "2-5", "0-5", 2),
            ("0,2,4", "1,3", "0-4", 0),
            ("0-9", "1,3-4,9", "0-9", 4),
            ("5", "7", "5,7", 0),
        ] {
            assert_eq!(set(a).with(&set(b)).to_string(), with, "{a} {b}");
            assert_eq!(
                (set(a).common(&set(b)), set(b).common(&set(a))),
                (common, common),
                "{a} {b}"
            );
        }
        let some = set("1,3-5");
        let held: Vec<i32> = (-1..8).filter(|&i| some.contains(i)).collect();
        assert_eq!(held, [1, 3, 4, 5]);
    }

    #[test]
    fn the_lowest_missing_indexes_come_first() {
        for (text, below, expect) in [
            ("", 3, vec![0, 1, 2]),
            ("0", 3, vec![1, 2]),
            ("1", 3, vec![0, 2]),
            ("0-2", 3, vec![]),
            ("0,2,4", 6, vec![1, 3, 5]),
            ("", 0, vec![]),
            ("", -5, vec![]),
        ] {
            let found: Vec<i32> = Indexes::parse(text, 100).missing(below).collect();
            assert_eq!(found, expect, "{text:?} below {below}");
        }
        let far: Vec<i32> = Indexes::default().missing(i32::MAX).take(2).collect();
        assert_eq!(far, [0, 1], "what nobody asks for costs nothing");
    }
}
