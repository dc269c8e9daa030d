//! Shares the memory of received bodies between tenants.
//!
//! Every stream may receive its initial window, so flow control alone would allow gigabytes. A tenant that nears its share of
//! unread bytes gets no new streams, and a stream that exceeds the share is interrupted.

use euston_shares::{Ledger, Tenant};
use parking_lot::Mutex;
use std::sync::Arc;

const UNREAD_BYTES_MAX: usize = 256 << 20;
/// The bytes by which windows may grow in total.
const GROWTH_MAX: usize = 48 << 20;

/// The memory of a group of links.
pub(crate) struct Buffers {
    unread: Mutex<Ledger>,
    growth: Mutex<Ledger>,
}

impl Default for Buffers {
    fn default() -> Self {
        Self {
            unread: Mutex::new(Ledger::new(UNREAD_BYTES_MAX, 0)),
            growth: Mutex::new(Ledger::new(GROWTH_MAX, 0)),
        }
    }
}

impl Buffers {
    /// Whether the tenant's streams could still receive a quarter more than they hold.
    pub(super) fn has_room(&self, tenant: &Tenant) -> bool {
        let unread = self.unread.lock();
        let (namespace, application) = unread.held(tenant);
        unread.admits(tenant, (application / 4).max(namespace / 8))
    }
}

/// What one stream holds. It is returned on drop.
pub(super) struct Charge {
    buffers: Arc<Buffers>,
    tenant: Tenant,
    unread: usize,
    growth: usize,
}

impl Charge {
    pub(super) fn new(buffers: Arc<Buffers>, tenant: Tenant) -> Self {
        Self {
            buffers,
            tenant,
            unread: 0,
            growth: 0,
        }
    }

    /// Returns false, and changes nothing, if that exceeds the tenant's share.
    pub(super) fn set_unread(&mut self, bytes: usize) -> bool {
        if bytes < self.unread {
            self.buffers
                .unread
                .lock()
                .remove(&self.tenant, self.unread - bytes);
        } else if bytes > self.unread
            && !self
                .buffers
                .unread
                .lock()
                .try_add(&self.tenant, bytes - self.unread)
        {
            return false;
        }
        self.unread = bytes;
        true
    }

    /// The bytes by which the window may grow: `wanted`, or none.
    pub(super) fn grow_window(&mut self, wanted: usize) -> usize {
        if !self.buffers.growth.lock().try_add(&self.tenant, wanted) {
            return 0;
        }
        self.growth += wanted;
        wanted
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set_unread(0);
        if self.growth > 0 {
            self.buffers.growth.lock().remove(&self.tenant, self.growth);
        }
    }
}
