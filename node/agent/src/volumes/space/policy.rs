//! Decides how far pods may fill a file system. No I/O.
//!
//! They stop a margin before the stores' reserve and the eviction threshold, so they cause no disk pressure.

use crate::eviction::threshold::Signal;
use euston_shares::{Ledger, Tenant};

/// The bytes or the inodes of a file system.
#[derive(Debug, Clone, Copy)]
pub(super) struct Supply {
    pub(super) free: u64,
    /// What the stores need.
    reserve: u64,
    /// Below this, the node evicts pods.
    threshold: u64,
    margin: u64,
}

/// What a write counts against.
#[derive(Debug, Clone, Copy)]
pub(super) enum Holder<'a> {
    /// A namespace, with its usage.
    Namespace(&'a Tenant, u64),
    /// A directory that is not measured. It leaves a second margin to the namespaces.
    HostPath,
    /// A temporary file of the node.
    Node,
}

impl Supply {
    /// A `capacity` of 0 means that the file system has no limit.
    pub(super) fn new(
        signal: Signal,
        free: u64,
        capacity: u64,
        threshold: u64,
        has_stores: bool,
    ) -> Self {
        // The data log stops growing at the first amount. A disk that is too small for it keeps the second, for the store.
        let (data_log, store, margin) = match signal {
            Signal::Inodes => (10_000, 500, 50_000),
            _ => (512 << 20, 32 << 20, 256 << 20),
        };
        Self {
            free: if capacity == 0 { 1 << 60 } else { free },
            reserve: match has_stores {
                true if capacity > data_log / 4 * 5 => data_log,
                true => store.min(capacity / 4),
                false => 0,
            },
            threshold,
            margin: margin.min(capacity / 20),
        }
    }

    /// Whether `holder` may use `amount` more. Overhead may use half of the margin. A holder of less than a quarter of it
    /// can write under disk pressure too.
    pub(super) fn admits(&self, holder: Holder<'_>, amount: u64, is_overhead: bool) -> bool {
        let above = |floor: u64, margin| self.free.saturating_sub(floor.saturating_add(margin));
        let floor = self.reserve.max(self.threshold);
        let (tenant, held) = match holder {
            Holder::Namespace(tenant, held) => (tenant, held),
            Holder::HostPath => return amount <= above(floor, 2 * self.margin),
            Holder::Node => (&Tenant::CLUSTER, 0),
        };
        if held.saturating_add(amount) <= self.margin / 4 {
            return amount <= above(self.reserve, self.margin / 4);
        }
        let usable = above(
            floor,
            if is_overhead {
                self.margin / 2
            } else {
                self.margin
            },
        );
        // A ledger gives everything to a tenant that holds nothing.
        let held = held.max(1) as usize;
        let mut ledger = Ledger::new(held.saturating_add(usable as usize), 0);
        ledger.add(tenant, held);
        ledger.admits(tenant, amount as usize)
    }

    /// The most that [`Self::admits`] allows.
    pub(super) fn available(&self, holder: Holder<'_>) -> u64 {
        (0..u64::BITS).rev().fold(0, |amount, bit| {
            let more = amount | 1 << bit;
            if self.admits(holder, more, false) {
                more
            } else {
                amount
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn namespaces_leave_space_to_each_other_the_stores_and_the_threshold() {
        let tenant = Tenant::namespace("a");
        for (signal, capacity, threshold, floor) in [
            (Signal::Disk, 100_000 * MIB, 10_000 * MIB, 10_000 * MIB),
            (Signal::Disk, 1_000 * MIB, 100 * MIB, 512 * MIB),
            (Signal::Disk, 200 * MIB, 0, 32 * MIB),
            (Signal::Inodes, 100_000, 5_000, 10_000),
        ] {
            let mut disk = Supply::new(signal, capacity, capacity, threshold, true);
            for _ in 0..3 {
                let held = disk.available(Holder::Namespace(&tenant, 0));
                disk.free -= held;
                assert!(held > 0 && disk.free > floor, "{disk:?}");
                let full = Holder::Namespace(&tenant, held);
                assert!(
                    !disk.admits(full, 2, false) && disk.admits(full, 2, true),
                    "{disk:?}"
                );
            }
            assert_eq!(disk.available(Holder::HostPath), 0);
        }
    }

    #[test]
    fn under_pressure_only_small_holders_write_and_none_uses_the_reserve() {
        let tenant = Tenant::namespace("a");
        let admits = |free, held| {
            let disk = Supply::new(Signal::Disk, free * MIB, 100_000 * MIB, 10_000 * MIB, true);
            disk.admits(Holder::Namespace(&tenant, held * MIB), MIB, true)
        };
        assert!(admits(5_000, 2) && !admits(5_000, 100) && !admits(512, 0));
    }
}
