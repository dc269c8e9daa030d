//! The addresses and ports in use, derived from the caches.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::Range;

use euston_kinds::FromJson;
use k8s_openapi::api::core::v1::Service;

use super::held::{Held, held_by};
use crate::storage::{Entry, ResourceCache, WatchCursor};

/// Changes read at a time; the cache's lock is held meanwhile.
const CHANGES_AT_A_TIME: usize = 1024;

/// The allocation state of either addresses or ports.
#[derive(Debug, Default)]
pub(super) struct Pool {
    /// Used by existing Services, as of the last change read.
    held: BTreeSet<u32>,
    /// Reserved by IPAddress objects.
    kept: BTreeSet<u32>,
    /// Reserved by this server's writes in flight.
    pub(super) pending: BTreeSet<u32>,
    /// The value after the last one allocated.
    pub(super) next: u32,
}

impl Pool {
    /// Takes this number; false if it is taken.
    pub(super) fn take(&mut self, number: u32) -> bool {
        !self.held.contains(&number) && !self.kept.contains(&number) && self.pending.insert(number)
    }

    /// Takes the next free value of `upper` in round-robin order, so that a freed value is not
    /// reused immediately. Falls back to `lower`.
    pub(super) fn take_any(&mut self, upper: &[Range<u32>], lower: &[Range<u32>]) -> Option<u32> {
        let at = upper.iter().position(|range| range.contains(&self.next));
        let (before, after) = upper.split_at(at.unwrap_or(0));
        let (first, after) = after.split_first()?;
        let next = if at.is_some() { self.next } else { first.start };
        let round = std::iter::once(next..first.end)
            .chain(after.iter().chain(before).cloned())
            .chain(std::iter::once(first.start..next));
        if let Some(number) = round.flatten().find(|&number| self.take(number)) {
            self.next = number + 1;
            return Some(number);
        }
        lower
            .iter()
            .cloned()
            .flatten()
            .find(|&number| self.take(number))
    }
}

#[derive(Debug, Default)]
pub(super) struct Pools {
    pub(super) ips: Pool,
    pub(super) ports: Pool,
    /// The position in the change feed of Services.
    services_read: Option<WatchCursor>,
    /// The position in the change feed of IPAddresses.
    addresses_read: Option<WatchCursor>,
}

impl Pools {
    /// Reads what has changed since the last time.
    pub(super) fn catch_up(&mut self, services: &ResourceCache, addresses: &ResourceCache) {
        let (ips, ports) = (&mut self.ips, &mut self.ports);
        follow(services, &mut self.services_read, |step| match step {
            Step::Anew => {
                ips.held.clear();
                ports.held.clear();
            }
            Step::Went(entry) => {
                let old = decoded(entry);
                for ip in &old.ips {
                    ips.held.remove(ip);
                }
                for port in &old.ports {
                    ports.held.remove(port);
                }
            }
            Step::Came(entry) => {
                let new = decoded(entry);
                ips.held.extend(new.ips);
                ports.held.extend(new.ports);
            }
        });
        // The name of an IPAddress is the address.
        let address = |entry: &Entry| entry.name().parse::<Ipv4Addr>().map(u32::from);
        follow(addresses, &mut self.addresses_read, |step| match step {
            Step::Anew => ips.kept.clear(),
            Step::Went(entry) => {
                if let Ok(ip) = address(entry) {
                    ips.kept.remove(&ip);
                }
            }
            Step::Came(entry) => ips.kept.extend(address(entry)),
        });
    }
}

/// An event from a cache.
enum Step<'a> {
    /// Discard all state. Every object is delivered again.
    Anew,
    /// An object was deleted, or this is its old version and the new one follows.
    Went(&'a Entry),
    Came(&'a Entry),
}

/// Calls `tell` for each change in a cache since the last call.
fn follow(cache: &ResourceCache, read: &mut Option<WatchCursor>, mut tell: impl FnMut(Step<'_>)) {
    while let Some(cursor) = read {
        match cache.changes(cursor, CHANGES_AT_A_TIME, usize::MAX) {
            Ok((changes, _)) if changes.is_empty() => return,
            Ok((changes, _)) => {
                for change in changes {
                    change.old.iter().for_each(|old| tell(Step::Went(old)));
                    change.new.iter().for_each(|new| tell(Step::Came(new)));
                }
            }
            // The cursor is too far behind. Start again from a snapshot.
            Err(_) => *read = None,
        }
    }
    let (snapshot, _, cursor) = cache.snapshot_and_cursor();
    *read = Some(cursor);
    tell(Step::Anew);
    for entry in snapshot.values() {
        tell(Step::Came(entry));
    }
}

/// The addresses and ports of a stored Service.
fn decoded(entry: &Entry) -> Held {
    match Service::from_json(&entry.value) {
        Ok(service) => held_by(&service),
        Err(error) => {
            // Its keys in the store still prevent a double allocation.
            tracing::error!(%error, service = entry.key.as_str(), "a stored Service cannot be read");
            Held::default()
        }
    }
}
