//! The events of a subscription that wait on disk, for a producer's delay or for a retry.
//!
//! Each queue holds its entries for one fixed time, so they become due in order and need no index in memory. An event enters
//! the queue for the three leading bits of its remaining time, and then the one for the rest. There are at most 112 queues,
//! and an arbitrary delay of an hour passes through about four.
//!
//! Withheld events have a queue too. It holds them for the retention time, or until the subscription's filters change.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use euston_data_log::FileOp;

use crate::queue::Queue;
use crate::records::QueueRecord;

/// The shortest hold, and thereby the most that an event is late.
const HOLD_MIN: u64 = 128;
/// With fewer queues, a producer's delay gets one of its own. Most producers use a few constant delays.
const EXACT_MAX: usize = 8;
/// Marks the key of a queue of withheld events. The other bits are a hash of the filters.
const WITHHELD: u64 = 1 << 63;

#[derive(Default)]
pub(crate) struct Delays {
    /// By the milliseconds for which each holds its entries, except for withheld events.
    pub(crate) queues: BTreeMap<u64, Queue>,
    /// For the events that the present filters withhold.
    pub(crate) withheld_key: u64,
    retention: u64,
}

/// The hold for an event that must wait for `remaining`.
pub(crate) fn rounded_hold(remaining: u64) -> u64 {
    let remaining = remaining.max(HOLD_MIN);
    let shift = remaining.ilog2() - 2;
    remaining >> shift << shift
}

impl Delays {
    pub(crate) fn load(records: BTreeMap<u64, QueueRecord>) -> Self {
        Self {
            queues: records
                .into_iter()
                .map(|(key, record)| (key, Queue::load(record)))
                .collect(),
            ..Self::default()
        }
    }

    /// Makes the events that other filters have withheld due.
    pub(crate) fn configure(&mut self, filters: impl Hash, retention: u64) {
        let mut hasher = DefaultHasher::new();
        filters.hash(&mut hasher);
        (self.withheld_key, self.retention) = (WITHHELD | hasher.finish(), retention);
    }

    /// When a queue's first hold ends, or a little earlier.
    pub(crate) fn due_time(&self, key: u64) -> Option<u64> {
        let hold = match key {
            ..WITHHELD => key,
            _ if key == self.withheld_key => self.retention,
            _ => 0,
        };
        Some(self.queues.get(&key)?.oldest_unread()?.saturating_add(hold))
    }

    /// As [`Queue::save`]. Empty queues are removed.
    pub(crate) fn save(&mut self, files: &mut Vec<FileOp>) -> BTreeMap<u64, QueueRecord> {
        let mut records = BTreeMap::new();
        self.queues.retain(|hold, queue| {
            if queue.can_trim() {
                queue.clear();
            }
            let record = queue.save(files).rewound();
            let is_kept = !queue.is_empty() || queue.has_garbage();
            records.extend(is_kept.then_some((*hold, record)));
            is_kept
        });
        records
    }

    /// The hold for a new event with this delay.
    pub(crate) fn first_hold(&self, delay: u64) -> u64 {
        match self.queues.len() < EXACT_MAX || self.queues.contains_key(&delay) {
            true => delay,
            false => rounded_hold(delay),
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.queues.values().map(Queue::count).sum()
    }

    /// The [`Delays::due_time`] and the key of each queue.
    pub(crate) fn due_times(&self) -> impl Iterator<Item = (u64, u64)> {
        let keys = self.queues.keys();
        keys.filter_map(|key| Some((self.due_time(*key)?, *key)))
    }
}
