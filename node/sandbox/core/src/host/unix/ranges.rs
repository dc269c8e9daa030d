//! The ranges that one owner has locked. The kernel has no limit on them, so the node counts them.

use euston_platform::locks::Kind;
use std::ops::Range;

/// In order. Neighbours of one kind are merged, as in the kernel.
#[derive(Debug, Default)]
pub(super) struct Ranges(Vec<(Range<u64>, Kind)>);

impl Ranges {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The result of locking or unlocking `new`.
    pub(super) fn with(&self, new: Range<u64>, kind: Kind) -> Self {
        let before = self
            .0
            .iter()
            .map(|(old, kind)| (old.start..old.end.min(new.start), *kind));
        let after = self
            .0
            .iter()
            .map(|(old, kind)| (old.start.max(new.end)..old.end, *kind));
        let mut merged: Vec<(Range<u64>, Kind)> = Vec::new();
        for (range, kind) in before.chain([(new.clone(), kind)]).chain(after) {
            match merged.last_mut() {
                _ if range.is_empty() || kind == Kind::Unlocked => {}
                Some((last, same)) if last.end == range.start && *same == kind => {
                    last.end = range.end
                }
                _ => merged.push((range, kind)),
            }
        }
        Self(merged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;

    #[test]
    fn the_count_equals_that_of_a_map_of_bytes() {
        let mut random = StdRng::seed_from_u64(83);
        let (mut ranges, mut bytes) = (Ranges::default(), [Kind::Unlocked; 40]);
        for _ in 0..5_000 {
            let start = random.random_range(0..32_usize);
            let end = start + random.random_range(1..8_usize);
            let kind =
                [Kind::Unlocked, Kind::Shared, Kind::Exclusive][random.random_range(0..3_usize)];
            ranges = ranges.with(start as u64..end as u64, kind);
            bytes[start..end].fill(kind);
            let runs = bytes
                .chunk_by(PartialEq::eq)
                .filter(|run| run[0] != Kind::Unlocked);
            assert_eq!(ranges.len(), runs.count(), "{ranges:?}");
        }
    }
}
