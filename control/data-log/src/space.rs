//! Free disk space. Data stops growing well before any server's disk is full, because the control plane's store shares it.

use std::path::Path;

use bytes::Bytes;
use euston_shares::{Ledger, Tenant};
use prost::Message;
use raft_store::{FILE_BYTES_MAX, KeyRange, Quota, RangeRequest, Store, Txn};

use crate::records;

/// What stays free: for the logs of both groups, and for what is written between two checks.
pub(crate) const RESERVED_BYTES: u64 = 512 << 20;
const RESERVED_INODES: u64 = 10_000;
/// The records of databases and objects are in memory. Beyond this size, nothing grows.
pub(crate) const RECORD_BYTES_MAX: u64 = 1 << 30;

/// An amount of each resource that data needs.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Space {
    #[prost(uint64, tag = "1")]
    pub(crate) bytes: u64,
    /// Each object is a file.
    #[prost(uint64, tag = "2")]
    pub(crate) files: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) record_bytes: u64,
}

impl Space {
    /// Of this free space, the bytes that a namespace may add to what it has.
    pub(crate) fn share(self, held: Self) -> u64 {
        let tenant = Tenant::namespace("");
        let ledger = |free: u64, held: u64| {
            // A ledger gives everything to a tenant that holds nothing.
            let held = held.max(1) as usize;
            let mut ledger = Ledger::new(held.saturating_add(free as usize), 0);
            ledger.add(&tenant, held);
            ledger
        };
        let has_room = |free, held| ledger(free, held).admits(&tenant, 1);
        if !has_room(self.files, held.files) || !has_room(self.record_bytes, held.record_bytes) {
            return 0;
        }
        let bytes = ledger(self.bytes, held.bytes);
        // In whole pages, up to the largest file.
        (12..=FILE_BYTES_MAX.ilog2()).rev().fold(0, |share, bit| {
            let more = share | 1 << bit;
            if bytes.admits(&tenant, more as usize) {
                more
            } else {
                share
            }
        })
    }
}

/// What may still be written to the file system of `dir`.
pub(crate) fn measure(dir: &Path) -> std::io::Result<Space> {
    let found = rustix::fs::statvfs(dir)?;
    // Some file systems have no limit, and report 0.
    let files = match found.f_files {
        0 => u64::MAX,
        _ => found.f_favail.saturating_sub(RESERVED_INODES),
    };
    let free = found.f_bavail.saturating_mul(found.f_frsize);
    let bytes = if files == 0 {
        0
    } else {
        free.saturating_sub(RESERVED_BYTES)
    };
    Ok(Space {
        bytes,
        files,
        record_bytes: 0,
    })
}

/// The size of the file system of `dir`.
pub(crate) fn disk_bytes(dir: &Path) -> std::io::Result<u64> {
    let found = rustix::fs::statvfs(dir)?;
    Ok(found.f_blocks.saturating_mul(found.f_frsize))
}

/// Whether half of what should stay free in the file system of `dir` is used.
pub(crate) fn is_critical(dir: &Path) -> std::io::Result<bool> {
    let found = rustix::fs::statvfs(dir)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize) < RESERVED_BYTES / 2)
}

/// The bytes of [`measure`].
pub(crate) fn free_bytes(dir: &Path) -> std::io::Result<u64> {
    Ok(measure(dir)?.bytes)
}

pub(crate) fn reachable(store: &Store) -> impl Iterator<Item = u64> {
    let members = store.member_statuses().into_iter();
    members
        .filter(|member| member.reachable)
        .map(|member| member.id)
}

/// `None` for a member of a release that publishes only whether it is full.
fn published(store: &Store, member: u64) -> Option<Space> {
    let found = store.read_local(&RangeRequest::new(KeyRange::Key(records::free(member))));
    records::decode(found.ok()?.kvs.pop()?.value).ok()
}

pub(crate) fn is_marked_full(store: &Store, member: u64) -> bool {
    let request = RangeRequest::new(KeyRange::Key(records::full(member)));
    store
        .read_local(&request)
        .is_ok_and(|found| found.count > 0)
}

pub(crate) fn is_voter_full(store: &Store) -> bool {
    let votes = |id| {
        store
            .members()
            .iter()
            .any(|one| one.id == id && !one.learner)
    };
    reachable(store).any(|id| is_marked_full(store, id) && votes(id))
}

/// The free space of the fullest server, given the bytes that are free on this one.
pub(crate) fn usable(store: &Store, free_here: u64) -> Space {
    let record_bytes = RECORD_BYTES_MAX.saturating_sub(store.status().db_bytes);
    let mut space = Space {
        bytes: free_here,
        files: u64::MAX,
        record_bytes,
    };
    for member in reachable(store) {
        let other = published(store, member).unwrap_or(space);
        space.files = space.files.min(other.files);
        space.bytes = match record_bytes == 0 || is_marked_full(store, member) {
            true => 0,
            false => space.bytes.min(other.bytes),
        };
    }
    space
}

/// Tells the other members this one's free space, if that has changed by an eighth.
pub(crate) async fn publish(store: &Store, free: Space) -> Result<(), raft_store::Error> {
    publish_full(store, free.bytes == 0).await?;
    let member = store.status().member_id;
    let is_near = |old: u64, new: u64| old.abs_diff(new) <= old / 8;
    if !published(store, member)
        .is_some_and(|old| is_near(old.bytes, free.bytes) && is_near(old.files, free.files))
    {
        store
            .txn(Txn::put(records::free(member), free.encode_to_vec()))
            .await?;
    }
    Ok(())
}

/// Tells the other members whether this one's disk is full.
async fn publish_full(store: &Store, is_full: bool) -> Result<(), raft_store::Error> {
    let member = store.status().member_id;
    if is_marked_full(store, member) == is_full {
        return Ok(());
    }
    let txn = match is_full {
        true => Txn::put(records::full(member), Bytes::new()),
        false => Txn::delete(KeyRange::Key(records::full(member))),
    };
    store.txn_with_quota(txn, Quota::Exempt).await?;
    match is_full {
        true => tracing::warn!(
            "less than {} MiB of disk space are free on this server, so no database can grow",
            RESERVED_BYTES >> 20
        ),
        false => tracing::info!("this server has disk space for databases again"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_bytes_files_and_records_to_others() {
        let none = Space::default();
        let free = Space {
            bytes: 1 << 20,
            files: 100,
            record_bytes: 1000,
        };
        assert_eq!(free.share(none), (7 << 17) - 4096);
        for held in [
            Space {
                bytes: 7 << 20,
                ..none
            },
            Space { files: 700, ..none },
            Space {
                record_bytes: 7000,
                ..none
            },
        ] {
            assert_eq!(free.share(held), 0);
        }
    }
}
