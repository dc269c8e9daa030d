//! Bounds the replies that descend from one delivery. A limit on their depth alone does not end a loop that branches.

use ahash::AHashMap;
use euston_events::{Refusal, RefusalKind};

use crate::records::Lineage;

pub(super) const REPLIES_MAX: u32 = 1000;
/// The roots in each generation.
const ROOTS_MAX: usize = 50_000;

/// The replies by root, for recent roots. Others, as after a leader change, continue from the count in their event.
#[derive(Default)]
pub(super) struct Loops {
    current: AHashMap<u64, u32>,
    previous: AHashMap<u64, u32>,
}

impl Loops {
    /// The lineage of a reply to an event of `cause`.
    pub(super) fn next(&self, cause: Lineage) -> Result<Lineage, Refusal> {
        let known = self
            .current
            .get(&cause.root)
            .or(self.previous.get(&cause.root));
        let count = known.map_or(cause.count, |known| cause.count.max(*known));
        if count >= REPLIES_MAX {
            let why =
                format!("one event has caused {REPLIES_MAX} replies; they are probably in a loop");
            return Err(RefusalKind::Invalid.because(why));
        }
        Ok(Lineage {
            count: count + 1,
            ..cause
        })
    }

    /// Counts an accepted reply.
    pub(super) fn record(&mut self, reply: Lineage) {
        if self.current.len() >= ROOTS_MAX {
            self.previous = std::mem::take(&mut self.current);
        }
        if reply.count > 1 {
            self.current.insert(reply.root, reply.count);
        }
    }
}
