//! Divides the space for history and deleted databases among namespaces. No I/O.
//!
//! Each namespace has a *guarantee*: its fair part of the room that there would be without the others' live data. What it keeps within
//! that is never removed for them, and does not count as their free space.

use std::collections::BTreeMap;

use super::survey::Item;
use crate::space::RESERVED_BYTES;

/// The guarantees for history add up to at most this part of a disk, and so do those for deleted databases.
const GUARANTEED_SHARE: u64 = 8;
/// The part of a disk that history may use even under disk pressure.
const LEAST_SHARE: u64 = 100;

#[derive(Clone, Copy, Default)]
pub(crate) struct Disk {
    pub(crate) bytes: u64,
    pub(crate) free: u64,
    /// A second copy of everything must fit, which a member receives after it has fallen behind.
    pub(crate) needs_copy: bool,
    /// Its reserve is running out, which ends all guarantees.
    pub(crate) is_critical: bool,
}

/// The bytes of one namespace.
#[derive(Clone, Copy, Default)]
struct Held {
    live: u64,
    history: u64,
    deleted: u64,
    /// Recent increases of their sum.
    growth: u64,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Part {
    History,
    Deleted,
}

/// Sizes that compete for one amount, in ascending order.
pub(crate) struct Claims {
    /// Each size, and what all take if none may exceed it.
    levels: Vec<(u64, u64)>,
}

impl Claims {
    pub(crate) fn new(sizes: impl Iterator<Item = u64>) -> Self {
        let mut sizes = Vec::from_iter(sizes);
        sizes.sort_unstable();
        let levels =
            sizes
                .iter()
                .zip((0..sizes.len() as u64).rev())
                .scan(0, |sum, (size, larger)| {
                    *sum += size;
                    Some((*size, *sum + size * larger))
                });
        Self {
            levels: levels.collect(),
        }
    }

    /// The max-min fair limit on each size by which all fit into `total`.
    pub(crate) fn limit(&self, total: u64) -> u64 {
        let (fitting, larger) = self
            .levels
            .split_at(self.levels.partition_point(|level| level.1 <= total));
        let (size, used) = fitting.last().copied().unwrap_or_default();
        (total - used)
            .checked_div(larger.len() as u64)
            .map_or(u64::MAX, |more| size + more)
    }
}

#[derive(Default)]
pub(crate) struct Shares {
    /// `None` before the first survey.
    namespaces: Option<BTreeMap<String, Held>>,
    live: u64,
    /// All history and deleted databases.
    kept: u64,
}

impl Shares {
    pub(crate) fn update(&mut self, items: &[Item]) {
        let mut all = BTreeMap::<String, Held>::new();
        for item in items {
            let held = all.entry(item.name.namespace().to_owned()).or_default();
            held.live += item.live.as_ref().map_or(0, |one| one.size);
            held.history += item.history_bytes();
            held.deleted += item.bytes() - item.history_bytes();
        }
        if let Some(earlier) = &self.namespaces {
            let sum = |held: &Held| held.live + held.history + held.deleted;
            for (name, held) in &mut all {
                let before = earlier.get(name).copied().unwrap_or_default();
                held.growth = before.growth + sum(held).saturating_sub(sum(&before));
            }
        }
        self.live = all.values().map(|held| held.live).sum();
        self.kept = all.values().map(|held| held.history + held.deleted).sum();
        self.namespaces = Some(all);
    }

    /// Call it for each check without a shortage.
    pub(crate) fn age_growth(&mut self) {
        for (_, held) in self.namespaces.iter_mut().flatten() {
            held.growth -= held.growth.div_ceil(64);
        }
    }

    fn all(&self) -> impl Iterator<Item = (&String, &Held)> {
        self.namespaces.iter().flatten()
    }

    /// What could be kept if only `live` bytes of live data existed.
    fn room(&self, disk: Disk, live: u64) -> u64 {
        if disk.is_critical {
            return 0;
        }
        // Other data also has a working copy if a node shares the disk, and its writes fill the Raft log.
        let others = match self.live - live {
            0 => 0,
            bytes => 2 * bytes + RESERVED_BYTES / 2,
        };
        let available = disk.free.saturating_add(self.kept + others);
        // By default, a node evicts pods and refuses writes to volumes when a tenth of its disk is free.
        let room = available.saturating_sub((disk.bytes / 8).saturating_sub(RESERVED_BYTES));
        let room = if disk.needs_copy {
            room.saturating_sub(live) / 2
        } else {
            room
        };
        room.max(disk.bytes / LEAST_SHARE).min(available / 4 * 3)
    }

    /// The bytes that should be removed.
    pub(crate) fn excess(&self, disk: Disk) -> u64 {
        self.kept.saturating_sub(self.room(disk, self.live))
    }

    /// For each namespace, the history and the deleted databases above its guarantee. Deleted databases get theirs first.
    fn unguaranteed(&self, disk: Disk) -> Vec<(&str, u64, u64)> {
        let most = disk.bytes / GUARANTEED_SHARE;
        let deleted = Claims::new(self.all().map(|(_, held)| held.deleted));
        let history = Claims::new(self.all().map(|(_, held)| held.history));
        let deleted_max = |held: &Held| deleted.limit(self.room(disk, held.live).min(most));
        let taken = self
            .all()
            .map(|(_, held)| held.deleted.min(deleted_max(held)))
            .sum();
        let above = self.all().map(|(name, held)| {
            let history_max =
                history.limit(self.room(disk, held.live).saturating_sub(taken).min(most));
            (
                name.as_str(),
                held.history.saturating_sub(history_max),
                held.deleted.saturating_sub(deleted_max(held)),
            )
        });
        above.collect()
    }

    /// What would have been removed by the time that a disk of this size is full.
    pub(crate) fn reclaimable(&self, bytes: u64) -> u64 {
        let above = self.unguaranteed(Disk {
            bytes,
            ..Disk::default()
        });
        let part = |size: u64, above: u64| if above > 0 { size } else { 0 };
        let parts = self
            .all()
            .zip(above)
            .map(|((_, held), (_, history, deleted))| {
                part(held.history, history) + part(held.deleted, deleted)
            });
        parts.sum()
    }

    /// The namespace that gives way: the one whose growth has caused the excess, and then those above their guarantees.
    pub(crate) fn next(&self, disk: Disk) -> Option<(&str, Part)> {
        let excess = Some(self.excess(disk)).filter(|bytes| *bytes > 0)?;
        // With less, a new namespace could never begin a history.
        let least =
            Claims::new(self.all().map(|(_, held)| held.history)).limit(disk.bytes / LEAST_SHARE);
        let (name, held) = self.all().max_by_key(|(_, held)| held.growth)?;
        if held.growth > excess / 4 && held.history > least {
            return Some((name, Part::History));
        }
        let above = self.unguaranteed(disk).into_iter();
        match above.max_by_key(|(_, history, deleted)| (*history, *deleted))? {
            (_, 0, 0) => None,
            (name, 0, _) => Some((name, Part::Deleted)),
            (name, ..) => Some((name, Part::History)),
        }
    }
}

#[cfg(test)]
mod tests {
    use euston_data::Name;

    use super::*;
    use crate::records::Database;
    use crate::records::history::{Deleted, History, Segment};

    /// The live data, history and deleted databases of the namespaces `a` and `b`.
    fn items(sizes: [[u64; 3]; 2], unit: u64) -> Vec<Item> {
        let database = |size: u64| Database {
            size: size * unit,
            ..Database::default()
        };
        let of = |(namespace, [live, history, deleted]): (&str, [u64; 3])| {
            let item = |live, history| Item {
                name: Name::new(namespace, "x").unwrap(),
                id: 0,
                live,
                history,
            };
            let segments = vec![Segment {
                bytes: history * unit,
                ..Segment::default()
            }];
            let deleted = Some(Deleted {
                database: database(deleted),
                ..Deleted::default()
            });
            [
                item(
                    Some(database(live)),
                    History {
                        segments,
                        ..History::default()
                    },
                ),
                item(
                    None,
                    History {
                        deleted,
                        ..History::default()
                    },
                ),
            ]
        };
        ["a", "b"].into_iter().zip(sizes).flat_map(of).collect()
    }

    #[test]
    fn history_shrinks_before_disk_pressure_and_is_gone_before_the_disk_is_full() {
        for (live, kept, free, is_short) in [
            (0, 600, 300, false),
            (0, 700, 200, true),
            (0, 100, 130, false),
            (0, 100, 120, true),
            (0, 10, 50, false),
            (0, 1, 0, true),
            (0, 0, 0, false),
            (170, 200, 500, false),
            (180, 200, 500, true),
        ] {
            let mut shares = Shares::default();
            shares.update(&items([[live, kept, 0], [0; 3]], 1 << 30));
            let disk = Disk {
                bytes: 1000 << 30,
                free: free << 30,
                needs_copy: live > 0,
                is_critical: false,
            };
            assert_eq!(shares.next(disk).is_some(), is_short, "{kept} {free}");
            assert_eq!(shares.reclaimable(disk.bytes), kept << 30);
        }
    }

    #[test]
    fn growth_takes_only_its_own_history_or_what_exceeds_a_guarantee() {
        use Part::{Deleted, History};
        for (case, a, b_before, b, free, expected) in [
            (
                "b updates",
                [0, 0, 39],
                [4, 20, 0],
                [4, 24, 0],
                18,
                Some(("b", History)),
            ),
            (
                "the same after a restart",
                [0, 0, 39],
                [4, 24, 0],
                [4, 24, 0],
                18,
                Some(("b", History)),
            ),
            (
                "a has more history",
                [9, 150, 0],
                [4, 20, 0],
                [4, 24, 0],
                55,
                Some(("b", History)),
            ),
            ("b fills the log", [0, 0, 39], [4, 0, 0], [4, 0, 0], 0, None),
            ("b inserts", [9, 20, 39], [50, 0, 0], [60, 0, 0], 0, None),
            (
                "b is new",
                [9, 200, 0],
                [0, 0, 0],
                [4, 1, 0],
                65,
                Some(("a", History)),
            ),
            (
                "a deleted too much",
                [0, 0, 200],
                [4, 3, 0],
                [4, 3, 0],
                60,
                Some(("a", Deleted)),
            ),
            (
                "other files fill the disk",
                [0, 5, 39],
                [0; 3],
                [0; 3],
                0,
                Some(("a", History)),
            ),
        ] {
            let mut shares = Shares::default();
            shares.update(&items([a, b_before], 1 << 20));
            shares.update(&items([a, b], 1 << 20));
            let disk = Disk {
                bytes: 800 << 20,
                free: free << 20,
                ..Disk::default()
            };
            assert_eq!(shares.next(disk), expected, "{case}");
            assert!(
                shares
                    .next(Disk {
                        is_critical: true,
                        ..disk
                    })
                    .is_some(),
                "{case}"
            );
            assert_eq!(
                shares.reclaimable(disk.bytes) == 0,
                expected.is_none(),
                "{case}"
            );
        }
    }

    #[test]
    fn small_claims_are_met_and_large_ones_share_the_rest() {
        let claims = Claims::new([50, 2, 30].into_iter());
        assert_eq!(
            [0, 3, 22, 72, 82].map(|total| claims.limit(total)),
            [0, 1, 10, 40, u64::MAX]
        );
    }
}
