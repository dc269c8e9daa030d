//! Keeps orphans, and reports what is erased.
//!
//! An *orphan* is a backlog whose subscription is missing when the engine loads. That may have been deleted between two leaders,
//! but the cluster's store may also be outdated, so the backlog is kept for a time.

use std::time::Duration;

use super::batch::Step;
use super::{Backlog, Engine, Id};
use crate::records::SubscriptionRecord;

pub(super) const ORPHAN_RETENTION: Duration = Duration::from_secs(7 * 86_400);

impl<W> Backlog<W> {
    fn has_entries(&self) -> bool {
        self.queues().any(|queue| queue.count() > 0)
    }

    pub(super) fn describe_erasure(&self, why: &str) -> Option<String> {
        let (name, events, letters) = (&self.name, self.count(), self.dead_letters.count());
        self.has_entries().then(|| {
            format!("erased {events} events and {letters} dead letters of {name}, which {why}")
        })
    }
}

impl<W> Engine<W> {
    /// Describes what was erased since the last call.
    pub(crate) fn take_erasures(&mut self) -> Vec<String> {
        for backlog in self.backlogs.values_mut() {
            let (name, total) = (&backlog.name, backlog.counts.expired);
            let count = total - std::mem::replace(&mut backlog.logged_expired, total);
            if count > 0 {
                self.erasures.push(format!(
                    "erased {count} dead letters of {name} after their retention time"
                ));
            }
        }
        std::mem::take(&mut self.erasures)
    }

    pub(super) fn add_orphan(&mut self, name: String, record: SubscriptionRecord) {
        let (id, mut backlog) = (self.next_id(), Backlog::load(name.clone(), record));
        let since = backlog.orphaned_at.take().unwrap_or(self.now);
        if backlog.has_entries() {
            backlog.orphaned_at = Some(since);
            self.orphans.insert(name, id);
            self.timers
                .insert((self.outages.erasure(since, ORPHAN_RETENTION), id));
        }
        self.backlogs.insert(id, backlog);
        self.push_step(id, Step::Save(id));
    }

    /// Makes an orphan an ordinary backlog, which is deleted unless it gets an owner.
    pub(super) fn reclaim_orphan(&mut self, name: &str) -> Option<Id> {
        let id = self.orphans.remove(name)?;
        let since = self.backlogs.get_mut(&id)?.orphaned_at.take()?;
        self.timers
            .remove(&(self.outages.erasure(since, ORPHAN_RETENTION), id));
        self.push_step(id, Step::Save(id));
        Some(id)
    }

    pub(super) fn advance_orphan(&mut self, id: Id) {
        if let Some(backlog) = self.backlogs.get(&id)
            && backlog
                .orphaned_at
                .is_some_and(|since| self.outages.erasure(since, ORPHAN_RETENTION) <= self.now)
        {
            self.erasures
                .extend(backlog.describe_erasure("no longer exists"));
            self.reclaim_orphan(&backlog.name.clone());
        }
    }
}
