//! The events of a subscription that wait on disk, for a producer's delay or for a retry.
//!
//! Each queue holds its entries for one fixed time, so they become due in order and need no index in memory. An event enters
//! the queue for the three leading bits of its remaining time, and then the one for the rest. There are at most 112 queues,
//! and an arbitrary delay of an hour passes through about four.

use std::collections::BTreeMap;

use euston_data_log::FileOp;

use crate::queue::Queue;
use crate::records::QueueRecord;

/// The shortest hold, and thereby the most that an event is late.
const HOLD_MIN: u64 = 128;
/// With fewer queues, a producer's delay gets one of its own. Most producers use a few constant delays.
const EXACT_MAX: usize = 8;

/// By the milliseconds for which each holds its entries.
#[derive(Default)]
pub(crate) struct Delays(pub(crate) BTreeMap<u64, Queue>);

/// The hold for an event that must wait for `remaining`.
pub(crate) fn rounded_hold(remaining: u64) -> u64 {
    let remaining = remaining.max(HOLD_MIN);
    let shift = remaining.ilog2() - 2;
    remaining >> shift << shift
}

impl Delays {
    pub(crate) fn load(records: BTreeMap<u64, QueueRecord>) -> Self {
        Self(
            records
                .into_iter()
                .map(|(hold, record)| (hold, Queue::load(record)))
                .collect(),
        )
    }

    /// As [`Queue::save`]. Empty queues are removed.
    pub(crate) fn save(&mut self, files: &mut Vec<FileOp>) -> BTreeMap<u64, QueueRecord> {
        let mut records = BTreeMap::new();
        self.0.retain(|hold, queue| {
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
        match self.0.len() < EXACT_MAX || self.0.contains_key(&delay) {
            true => delay,
            false => rounded_hold(delay),
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.values().map(Queue::count).sum()
    }

    /// When each queue's first hold ends, or a little earlier, and the queue's key.
    pub(crate) fn due_times(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0
            .iter()
            .filter_map(|(hold, queue)| Some((queue.oldest_unread()? + hold, *hold)))
    }
}
