//! A log of recently changed nodes, used to update cached per-node results.

use std::collections::VecDeque;

/// The number of changes kept (64 KiB). A reader that falls further behind rescans all nodes, which
/// costs about the same.
const RECENT_MAX: usize = 16_384;

/// The indexes of changed nodes, in order. Changes are numbered, and a reader keeps the number of
/// the last one that it saw.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    last: u64,
    recent: VecDeque<u32>,
}

impl Journal {
    /// The number of the last change.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Records a change to the node at this index or to its pods.
    pub fn changed(&mut self, at: usize) {
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        // That many nodes would not fit in memory.
        self.recent.push_back(u32::try_from(at).unwrap_or(u32::MAX));
        self.last += 1;
    }

    /// Forces all readers to rescan, for example because node indexes changed.
    pub fn renumbered(&mut self) {
        self.recent.clear();
        self.last += 1;
    }

    /// The nodes that changed after change number `seen`, or `None` if the log no longer covers it.
    pub fn since(&self, seen: u64) -> Option<impl ExactSizeIterator<Item = usize> + '_> {
        let behind = usize::try_from(self.last.checked_sub(seen)?).ok()?;
        let start = self.recent.len().checked_sub(behind)?;
        Some(self.recent.range(start..).map(|at| *at as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_what_it_has_not_seen_or_learns_that_it_cannot() {
        let mut journal = Journal::default();
        let since = |journal: &Journal, seen| journal.since(seen).map(Iterator::collect::<Vec<_>>);
        assert_eq!(since(&journal, 0), Some(vec![]));
        for at in [3, 1, 3] {
            journal.changed(at);
        }
        assert_eq!(since(&journal, 0), Some(vec![3, 1, 3]));
        assert_eq!(since(&journal, 2), Some(vec![3]));
        assert_eq!(since(&journal, 3), Some(vec![]));
        assert_eq!(since(&journal, 4), None, "of another cache");
        journal.renumbered();
        assert_eq!(since(&journal, 3), None);
        let seen = journal.last();
        assert_eq!(since(&journal, seen), Some(vec![]));
        for _ in 0..=RECENT_MAX {
            journal.changed(7);
        }
        assert_eq!(since(&journal, seen), None);
        assert_eq!(
            since(&journal, seen + 1).map(|all| all.len()),
            Some(RECENT_MAX)
        );
    }
}
