//! Free disk space. Data stops growing well before any server's disk is full, because the control plane's store shares it.

use std::path::Path;

use bytes::Bytes;
use raft_store::{KeyRange, MemberStatus, RangeRequest, Store, Txn};

use crate::records;

/// What stays free: for the logs of both groups, and for what is written between two checks.
const RESERVED_BYTES: u64 = 512 << 20;
const RESERVED_INODES: u64 = 10_000;
/// The records of databases and objects are in memory. Beyond this size, nothing grows.
const RECORD_BYTES_MAX: u64 = 1 << 30;

/// The bytes that may still be written to the file system of `dir`.
pub(crate) fn free_bytes(dir: &Path) -> std::io::Result<u64> {
    let found = rustix::fs::statvfs(dir)?;
    // Each object is a file. Some file systems have no limit, and report 0.
    if found.f_files > 0 && found.f_favail < RESERVED_INODES {
        return Ok(0);
    }
    let free = found.f_bavail.saturating_mul(found.f_frsize);
    Ok(free.saturating_sub(RESERVED_BYTES))
}

pub(crate) fn is_marked_full(store: &Store, member: u64) -> bool {
    let request = RangeRequest::new(KeyRange::Key(records::full(member)));
    store
        .read_local(&request)
        .is_ok_and(|found| found.count > 0)
}

/// The bytes by which data may grow, given those that are free on this server.
pub(crate) fn usable_bytes(store: &Store, free_here: u64) -> u64 {
    let is_full = |member: &MemberStatus| member.reachable && is_marked_full(store, member.id);
    let is_any_full = store.member_statuses().iter().any(is_full);
    match is_any_full || store.status().db_bytes > RECORD_BYTES_MAX {
        true => 0,
        false => free_here,
    }
}

/// Tells the other members whether this one's disk is full.
pub(crate) async fn publish(store: &Store, is_full: bool) -> Result<(), raft_store::Error> {
    let member = store.status().member_id;
    if is_marked_full(store, member) == is_full {
        return Ok(());
    }
    let txn = match is_full {
        true => Txn::put(records::full(member), Bytes::new()),
        false => Txn::delete(KeyRange::Key(records::full(member))),
    };
    store.txn(txn).await?;
    match is_full {
        true => tracing::warn!(
            "less than {} MiB of disk space are free on this server, so no database can grow",
            RESERVED_BYTES >> 20
        ),
        false => tracing::info!("this server has disk space for databases again"),
    }
    Ok(())
}
