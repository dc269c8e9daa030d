//! Copies a database from the servers to the node.

use super::{ClosedCopy, disk_failure, on_disk};
use crate::retry::Servers;
use euston_data::log::{Call, Ownership, Read};
use euston_databases::sqlite::copy_fits;
use euston_databases::sqlite::replica::{Cause, FILE};
use futures::{TryStreamExt, stream};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

const PART_BYTES: u64 = 1 << 20;
/// Parts in progress at a time.
const PARTS_MAX: usize = 4;

/// Creates `directory`, and the database's file in it. A current `closed` copy replaces the download.
pub(super) async fn download(
    servers: &Servers,
    ownership: &Ownership,
    (directory, closed): (PathBuf, Option<ClosedCopy>),
) -> Result<(), Cause> {
    let (version, size) = (ownership.version, ownership.size);
    let create = move || {
        std::fs::create_dir_all(&directory)?;
        let path = directory.join(FILE);
        if closed
            .as_ref()
            .is_some_and(|copy| copy.take((version, size), &path))
        {
            return Ok(None);
        }
        let file = File::create_new(path)?;
        if let Some(copy) = closed.filter(|_| !copy_fits(&file, size)) {
            copy.remove_all();
        }
        Ok(Some(Arc::new(file)))
    };
    let Some(file) = on_disk(create).await.map_err(disk_failure)? else {
        tracing::info!(database = %servers.name, version, "reusing the node's copy of a database");
        return Ok(());
    };
    let copy = |offset: u64| {
        let file = file.clone();
        async move {
            let length = PART_BYTES.min(ownership.size - offset);
            let read = Call::Read(Read {
                token: ownership.token.clone(),
                offset,
                length: length as u32,
            });
            let data = servers.call(read).await?.data;
            if data.len() as u64 != length {
                let why = "the servers sent an incomplete copy of the database";
                return Err(Cause::Failed(why.into()));
            }
            let written = on_disk(move || match copy_fits(&file, size) {
                true => file.write_all_at(&data, offset),
                false => Err(std::io::ErrorKind::StorageFull.into()),
            });
            written.await.map_err(disk_failure)
        }
    };
    let offsets = (0..ownership.size).step_by(PART_BYTES as usize);
    let offsets = stream::iter(offsets.map(Ok));
    offsets.try_for_each_concurrent(PARTS_MAX, copy).await
}
