//! History and deleted databases take only space that nothing else needs. Each server removes them as its disk fills, in the order
//! of [`super::shares`].

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use euston_data::Error;
use raft_store::{Revision, Store};

use super::plan::{Planner, Step};
use super::shares::{Disk, Part, Shares};
use super::steps;
use super::survey::{self, Item, Removal};
use crate::catalog::Limits;
use crate::decide::Capacity;
use crate::log;
use crate::space::{self, RECORD_BYTES_MAX, Space};

/// The disk is not measured during a rewrite, so larger ones are not attempted.
const REWRITE_BYTES_MAX: u64 = 1 << 30;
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
    shares: Shares,
    /// The part that counts as free.
    reclaimable: Space,
    revision: Revision,
    checks_left: usize,
    checks_without_room: usize,
}

/// The largest item of the namespace that has the most files.
fn with_most_files(items: &[Item]) -> Option<&Item> {
    let mut totals = BTreeMap::<&str, u64>::new();
    for item in items {
        *totals.entry(item.name.namespace()).or_default() += item.files();
    }
    items
        .iter()
        .max_by_key(|item| (totals.get(item.name.namespace()), item.files()))
}

async fn remove_oldest(store: &Store, item: &Item) -> Result<(), Error> {
    let (removal, what) = match item.history.segments.first() {
        _ if item.can_truncate() => return item.remove(store, &Removal::Truncate).await.map(drop),
        Some(oldest) => (Removal::Trim(oldest.file.clone()), "the oldest history"),
        None => (Removal::Evict, "a deleted database"),
    };
    if !item.remove(store, &removal).await? {
        tracing::warn!(database = %item.name, "removed {what}, because this server is short of space");
    }
    Ok(())
}

/// Makes a history coarser if `free` bytes suffice for that, and otherwise shorter.
async fn shrink(store: &Store, item: &Item, free: u64) -> Result<(), Error> {
    let Some(head) = item.head() else {
        return remove_oldest(store, item).await;
    };
    let age = |time: u64| head.changed_at.saturating_sub(time);
    let period = age(item.history.since(head)) + 1;
    let is_possible = |step: &Step| match step {
        Step::Rewrite(_, range) => {
            let bytes: u64 = item.history.segments[range.clone()]
                .iter()
                .map(|one| one.bytes)
                .sum();
            bytes <= free.min(REWRITE_BYTES_MAX)
        }
        Step::Close => free > 0,
        _ => false,
    };
    let step = Planner::new(item, head, item.bytes() / 16 * 15, period, &age).next_step();
    let capacity = Capacity {
        limits: Limits {
            database_bytes: u64::MAX,
            namespace_bytes: u64::MAX,
        },
        used_by_others: 0,
        disk_bytes: free,
    };
    match step.filter(is_possible) {
        Some(step) => steps::perform(store, (item, head), step, &capacity).await,
        None => remove_oldest(store, item).await,
    }
}

impl Kept {
    /// The space that data can use.
    pub(crate) fn added_to(&self, free: Space) -> Space {
        match free.bytes {
            0 => free,
            bytes => Space {
                bytes: bytes.saturating_add(self.reclaimable.bytes),
                files: free.files.saturating_add(self.reclaimable.files),
                ..free
            },
        }
    }

    fn survey(&mut self, store: &Store, disk_bytes: u64) -> Result<Vec<Item>, Error> {
        let revision = store.revision();
        let items = log::read_local(store, |tx| survey::items(tx, None))?;
        self.shares.update(&items);
        self.reclaimable.bytes = self.shares.reclaimable(disk_bytes);
        self.reclaimable.files = items.iter().map(Item::files).sum();
        (self.revision, self.checks_left) = (revision, items.len() / ITEMS_PER_CHECK);
        Ok(items)
    }

    fn lacks_files(&self, free: Space) -> bool {
        let files = self.reclaimable.files;
        files > free.files || (files > 0 && free.record_bytes < RECORD_BYTES_MAX / 4)
    }

    /// Takes one step if this server's disk needs that, and returns whether it did.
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
            self.survey(store, disk_bytes)?;
        }
        let (members, dir) = (store.members(), store.config().data_dir.clone());
        let mut disk = Disk {
            bytes: disk_bytes,
            free: free.bytes,
            needs_copy: members.len() > 1,
            is_critical: free.bytes == 0
                && log::blocking(move || space::is_critical(&dir))
                    .await
                    .map_err(log::file_error)?,
        };
        let checks = std::mem::take(&mut self.checks_without_room) + 1;
        if self.shares.excess(disk) == 0 {
            self.shares.age_growth();
        }
        // A server that is joining or receiving a copy must not cost the cluster its history.
        let votes = members
            .iter()
            .any(|one| one.id == status.member_id && !one.learner);
        if !votes || (!self.lacks_files(free) && self.shares.next(disk).is_none()) {
            return Ok(false);
        }
        log::barrier(store).await?;
        self.checks_without_room = checks;
        disk.needs_copy &= checks > CHECKS_WITHOUT_ROOM;
        let items = self.survey(store, disk_bytes)?;
        if self.lacks_files(free)
            && let Some(item) = with_most_files(&items)
        {
            return remove_oldest(store, item).await.map(|()| true);
        }
        let largest = self.shares.next(disk).and_then(|(namespace, part)| {
            let own = items
                .iter()
                .filter(|item| item.name.namespace() == namespace);
            own.max_by_key(|item| match part {
                Part::History => item.history_bytes(),
                Part::Deleted => item.bytes() - item.history_bytes(),
            })
        });
        match largest {
            Some(item) => Box::pin(shrink(store, item, free.bytes))
                .await
                .map(|()| true),
            None => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use euston_data::Name;

    use super::*;
    use crate::records::history::{History, Segment};

    #[test]
    fn the_namespace_with_the_most_files_loses_them_first() {
        let items = [("many", "a", 4), ("many", "b", 5), ("one", "c", 8)].map(
            |(namespace, name, files)| Item {
                name: Name::new(namespace, name).unwrap(),
                id: 0,
                live: None,
                history: History {
                    segments: vec![Segment::default(); files],
                    ..History::default()
                },
            },
        );
        assert_eq!(with_most_files(&items).unwrap().name.name(), "b");
    }
}
