//! Verifying an archive while it streams, and storing it only if it is whole.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::archive;
use crate::archive::{Contents, Extract};
use crate::catalog;
use crate::location::{Location, Upload};
use crate::volume_transfer::Chunks;

/// Chunks between a producer and a consumer; then the producer waits.
pub(crate) const CHUNKS_AHEAD: usize = 4;
/// For the next chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How far an archive is unpacked.
#[non_exhaustive]
pub enum Depth {
    /// Checksums only.
    Checksums,
    /// The snapshot is also extracted into this directory and loaded.
    Store(PathBuf),
    /// Everything is extracted into this directory.
    Extract(PathBuf),
    /// The files of the claim `NAMESPACE/NAME` are extracted into this file.
    Claim(String, PathBuf),
}

/// Reads an archive to its end and verifies it, copying it to `upload` on the way.
pub async fn verify(
    mut chunks: Chunks,
    depth: Depth,
    mut upload: Option<&mut Upload<'_>>,
) -> anyhow::Result<Contents> {
    let (sender, received) = mpsc::channel::<io::Result<Bytes>>(CHUNKS_AHEAD);
    let reader = SyncIoBridge::new(StreamReader::new(ReceiverStream::new(received)));
    let verifier = tokio::task::spawn_blocking(move || match &depth {
        Depth::Checksums => archive::read(reader, Extract::Nothing),
        Depth::Extract(dir) => archive::read(reader, Extract::All(dir)),
        Depth::Claim(key, file) => archive::read(reader, Extract::Claim(key, file)),
        Depth::Store(dir) => {
            let contents = archive::read(reader, Extract::Snapshot(dir))?;
            raft_store::snapshot_status(&dir.join(archive::SNAPSHOT))?;
            Ok(contents)
        }
    });
    let copied = async move {
        let stalled = || format!("no data arrived for {STALL_TIMEOUT:?}");
        while let Some(chunk) = tokio::time::timeout(STALL_TIMEOUT, chunks.next())
            .await
            .with_context(stalled)?
        {
            let chunk = chunk?;
            if sender.send(Ok(chunk.clone())).await.is_err() {
                // The verifier has failed, and says why.
                break;
            }
            if let Some(upload) = &mut upload {
                upload.write(&chunk).await?;
            }
        }
        anyhow::Ok(())
    }
    .await;
    // Also after a failure, so that nothing writes to the directory any more.
    let verified = verifier.await?;
    copied.and(verified)
}

/// Stores an archive under `name`. The name appears only once the archive is verified and complete.
pub async fn store(
    chunks: Chunks,
    depth: Depth,
    location: &Location,
    name: &str,
) -> anyhow::Result<Contents> {
    let mut upload = location.create(name).await?;
    let stored = async {
        let contents = verify(chunks, depth, Some(&mut upload)).await?;
        // First, so that an incomplete archive is never taken for a complete one.
        catalog::record_missing(location, name, &contents).await?;
        upload.commit().await?;
        anyhow::Ok(contents)
    }
    .await;
    if stored.is_err() {
        upload.abort().await;
    }
    stored
}
