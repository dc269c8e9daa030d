//! The node's sandbox slots.

use euston_shares::{Permit, Pool, Tenant};
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

/// The slots of one sandbox; released on drop.
pub(crate) type SlotPermit = Permit;

/// Whether a namespace holds so much of a scarce resource that it must not keep idle sandboxes. A quiet one keeps its few.
pub(crate) fn holds_much(held: usize, free: usize) -> bool {
    held >= free / 8
}

/// One slot for each memory that may be alive.
#[derive(Debug)]
pub(crate) struct Slots {
    all: Pool,
    /// The part that commands may hold.
    commands: Pool,
    waiting: AtomicUsize,
    reclaim: Notify,
}

impl Slots {
    /// The commands of one namespace may hold `command_slots`.
    pub(crate) fn new(slots: u32, command_slots: u32) -> Self {
        Self {
            all: Pool::new(slots as usize),
            commands: Pool::new((command_slots as usize * 8).div_ceil(7)),
            waiting: AtomicUsize::new(0),
            reclaim: Notify::new(),
        }
    }

    pub(crate) fn free(&self) -> u32 {
        u32::try_from(self.all.free()).unwrap_or(u32::MAX)
    }

    pub(crate) fn try_take(&self, tenant: &Tenant, slots: u32) -> Option<SlotPermit> {
        self.all.try_acquire(tenant, slots as usize)
    }

    pub(crate) fn try_take_for_command(
        &self,
        tenant: &Tenant,
        slots: u32,
    ) -> Option<[SlotPermit; 2]> {
        let part = self.commands.try_acquire(tenant, slots as usize)?;
        let Some(room) = self.try_take(tenant, slots) else {
            self.reclaim.notify_one();
            return None;
        };
        Some([part, room])
    }

    /// Waits until the slots are within the tenant's share. The caller bounds the wait.
    pub(crate) async fn take(&self, tenant: &Tenant, slots: u32) -> SlotPermit {
        let _waiting = Counted::new(&self.waiting);
        self.reclaim.notify_one();
        self.all.acquire(tenant, slots as usize).await
    }

    /// Whether a sandbox of the tenant should end instead of becoming idle.
    pub(crate) fn is_needed(&self, tenant: &Tenant) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0 && self.holds_much(tenant)
    }

    /// Completes when an idle sandbox of the tenant should end.
    pub(crate) async fn reclaimed(&self, tenant: &Tenant) {
        loop {
            self.reclaim.notified().await;
            if self.holds_much(tenant) {
                return;
            }
        }
    }

    fn holds_much(&self, tenant: &Tenant) -> bool {
        holds_much(self.all.held(tenant).0, self.all.free())
    }
}

/// Adds one to a count until it is dropped.
pub(crate) struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    pub(crate) fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_namespace_with_many_applications_leaves_slots_for_requests_and_commands() {
        let slots = Slots::new(4_096, 3_072);
        let [greedy, quiet] = ["greedy", "quiet"].map(Tenant::namespace);
        let commands: Vec<_> =
            std::iter::from_fn(|| slots.try_take_for_command(&greedy, 1)).collect();
        let request = |n: u32| slots.try_take(&Tenant::application("greedy", n.to_string()), 1);
        let requests: Vec<_> = (0..4_096).filter_map(request).collect();
        assert_eq!((commands.len(), requests.len()), (3_072, 512));
        let mut waiting = Box::pin(slots.take(&greedy, 1));
        assert!(futures::poll!(&mut waiting).is_pending());
        let _command = slots.try_take_for_command(&quiet, 1).unwrap();
        let _request = slots.try_take(&quiet, 1).unwrap();
        assert!(slots.is_needed(&greedy) && !slots.is_needed(&quiet));
    }
}
