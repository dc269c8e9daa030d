//! Sets of bytes.

use std::collections::BTreeMap;
use std::ops::Range;

/// The end for each start. No two ranges touch.
#[derive(Debug, Default)]
pub(crate) struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    pub(crate) fn insert(&mut self, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        while let Some((&start, &end)) = self.0.range(..=range.end).next_back()
            && end >= range.start
        {
            self.0.remove(&start);
            range = range.start.min(start)..range.end.max(end);
        }
        self.0.insert(range.start, range.end);
    }

    /// The parts of `range` that are not in the set, in order.
    pub(crate) fn gaps(&self, range: &Range<u64>) -> Vec<Range<u64>> {
        let before = self.0.range(..range.start).next_back();
        let (mut gaps, mut at) = (Vec::new(), range.start);
        for (&start, &end) in before.into_iter().chain(self.0.range(range.clone())) {
            gaps.extend((at < start).then_some(at..start));
            at = at.max(end);
        }
        gaps.extend((at < range.end).then_some(at..range.end));
        gaps
    }
}
