//! History and deleted databases take only space that nothing else needs. Each server counts them as free space, and removes
//! them as its disk fills, always from the namespace that has the most.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use euston_data::Error;
use raft_store::{Revision, Store};

use super::survey::{self, Item, Removal};
use crate::log;
use crate::space::{RECORD_BYTES_MAX, RESERVED_BYTES, Space};

/// Items for which one more check uses the last survey, so that many databases cost little.
const ITEMS_PER_CHECK: usize = 500;
/// Room for a second copy is made only after this many checks, so that a large upload or transfer costs no history.
const CHECKS_WITHOUT_ROOM: usize = 60;
const REPORTED_FOR: Duration = Duration::from_secs(60 * 60);

/// When this server last removed history for space.
#[derive(Default)]
pub(crate) struct Shortened(Mutex<Option<Instant>>);

impl Shortened {
    pub(crate) fn record(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(crate) fn is_recent(&self) -> bool {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .is_some_and(|at| at.elapsed() < REPORTED_FOR)
    }
}

/// What is kept, as of the last survey.
#[derive(Default)]
pub(crate) struct Kept {
    space: Space,
    revision: Revision,
    checks_left: usize,
    /// Of the databases that are not deleted.
    live_bytes: u64,
    checks_without_room: usize,
}

/// The measure of the resource that is short, if `kept` has too much of one. With `live_bytes`, a second copy of those and of
/// `kept` must fit, which a member receives after it has fallen behind.
fn shortage(
    kept: Space,
    free: Space,
    disk_bytes: u64,
    live_bytes: Option<u64>,
) -> Option<fn(&Item) -> u64> {
    let available = kept.bytes.saturating_add(free.bytes);
    // By default, a node evicts pods and refuses writes to volumes when a tenth of its disk is free.
    let room = available.saturating_sub((disk_bytes / 8).saturating_sub(RESERVED_BYTES));
    let room = live_bytes
        .map_or(room, |live| room.saturating_sub(live) / 2)
        .max(disk_bytes / 100);
    if kept.files > free.files || (kept.files > 0 && free.record_bytes < RECORD_BYTES_MAX / 4) {
        Some(Item::files)
    } else if kept.bytes > room.min(available / 4 * 3) {
        Some(Item::bytes)
    } else {
        None
    }
}

fn next_removal(items: &[Item], measure: fn(&Item) -> u64) -> Option<(&Item, Removal)> {
    let mut totals = BTreeMap::<&str, u64>::new();
    for item in items {
        *totals.entry(item.name.namespace()).or_default() += measure(item);
    }
    let item = items
        .iter()
        .max_by_key(|item| (totals.get(item.name.namespace()), measure(item)))?;
    let removal = match item.history.segments.first() {
        _ if item.can_truncate() => Removal::Truncate,
        Some(oldest) => Removal::Trim(oldest.file.clone()),
        None => Removal::Erase,
    };
    Some((item, removal))
}

impl Kept {
    /// The space that data can use.
    pub(crate) fn added_to(&self, free: Space) -> Space {
        match free.bytes {
            0 => free,
            bytes => Space {
                bytes: bytes.saturating_add(self.space.bytes),
                files: free.files.saturating_add(self.space.files),
                ..free
            },
        }
    }

    fn survey(&mut self, store: &Store) -> Result<Vec<Item>, Error> {
        let revision = store.revision();
        let items = log::read_local(store, |tx| survey::items(tx, None))?;
        self.space.bytes = items.iter().map(Item::bytes).sum();
        self.space.files = items.iter().map(Item::files).sum();
        self.live_bytes = items
            .iter()
            .flat_map(|item| &item.live)
            .map(|one| one.size)
            .sum();
        (self.revision, self.checks_left) = (revision, items.len() / ITEMS_PER_CHECK);
        Ok(items)
    }

    /// Removes one part if this server's disk needs that, and returns whether it did.
    pub(crate) async fn give_way(
        &mut self,
        store: &Store,
        mut free: Space,
        disk_bytes: u64,
    ) -> Result<bool, Error> {
        let status = store.status();
        free.record_bytes = RECORD_BYTES_MAX.saturating_sub(status.db_bytes);
        self.checks_left = self.checks_left.saturating_sub(1);
        let is_current = self.checks_left > 0 || self.revision == status.revision;
        if !is_current {
            self.survey(store)?;
        }
        let members = store.members();
        let with_copy = (members.len() > 1).then_some(self.live_bytes);
        let checks = std::mem::take(&mut self.checks_without_room) + 1;
        // A server that is joining or receiving a copy must not cost the cluster its history.
        let votes = members
            .iter()
            .any(|one| one.id == status.member_id && !one.learner);
        if !votes || shortage(self.space, free, disk_bytes, with_copy).is_none() {
            return Ok(false);
        }
        log::barrier(store).await?;
        self.checks_without_room = checks;
        let items = self.survey(store)?;
        let measure = shortage(
            self.space,
            free,
            disk_bytes,
            with_copy.filter(|_| checks > CHECKS_WITHOUT_ROOM),
        );
        let Some((item, removal)) = measure.and_then(|measure| next_removal(&items, measure))
        else {
            return Ok(false);
        };
        if !item.remove(store, &removal).await? {
            let what = if removal == Removal::Erase {
                "a deleted database"
            } else {
                "the oldest history"
            };
            tracing::warn!(database = %item.name, "removed {what}, because this server is short of space");
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use euston_data::Name;

    use super::*;
    use crate::records::history::{History, Segment};

    #[test]
    fn history_shrinks_before_disk_pressure_and_is_gone_before_the_disk_is_full() {
        let space = |gib: u64, files| Space {
            bytes: gib << 30,
            files,
            record_bytes: RECORD_BYTES_MAX,
        };
        for (kept, free, is_short) in [
            (600, 300, false),
            (700, 200, true),
            (100, 130, false),
            (100, 120, true),
            (10, 50, false),
            (1, 0, true),
            (0, 0, false),
        ] {
            assert_eq!(
                shortage(space(kept, 1), space(free, 9), 1000 << 30, None).is_some(),
                is_short,
                "{kept} {free}"
            );
        }
        assert!(shortage(space(0, 10), space(900, 9), 1000 << 30, None).is_some());
        let lacks_room = |live: u64| {
            shortage(space(200, 1), space(500, 9), 1000 << 30, Some(live << 30)).is_some()
        };
        assert_eq!([170, 180].map(lacks_room), [false, true]);
    }

    #[test]
    fn the_namespace_with_the_most_history_loses_it_first() {
        let items = [("many", "a", 4), ("many", "b", 5), ("one", "c", 8)].map(
            |(namespace, name, bytes)| Item {
                name: Name::new(namespace, name).unwrap(),
                id: 0,
                live: None,
                history: History {
                    segments: vec![Segment {
                        file: name.into(),
                        bytes,
                        ..Segment::default()
                    }],
                    deleted: None,
                },
            },
        );
        assert_eq!(
            next_removal(&items, Item::bytes).unwrap().1,
            Removal::Trim("b".into())
        );
    }
}
