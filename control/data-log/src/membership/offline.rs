//! Reads the records of a stopped server.

use std::io;
use std::path::Path;

use prost::Message;
use raft_store::{KeyRange, RangeRequest};

use super::{GROUP, Group, PREFIX, SEATS, Seat};

/// Whether the cluster of the control plane's store in `store_dir` has a data log. Blocks.
///
/// # Errors
/// If the store is missing, in use or damaged.
pub fn exists_in_cluster(store_dir: &Path) -> io::Result<bool> {
    let (keys, _) = raft_store::internal::check_member(store_dir).map_err(io::Error::other)?;
    let found = keys.range(&RangeRequest::new(KeyRange::prefix(PREFIX)));
    let mut records = found.map_err(io::Error::other)?.kvs;
    records.sort_by_key(|kv| kv.mod_revision);
    let mut cluster = None;
    for kv in records {
        if kv.key == GROUP {
            cluster = Some(Group::decode(kv.value)?.cluster);
        } else if kv.key.starts_with(SEATS.as_bytes()) {
            // A later cluster has started without the log.
            let seat = Seat::decode(kv.value)?;
            cluster = cluster.filter(|cluster| *cluster == seat.cluster);
        }
    }
    Ok(cluster.is_some())
}
