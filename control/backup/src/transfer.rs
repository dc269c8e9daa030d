//! Verifying an archive while it streams, and storing it only if it is whole.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::archive;
use crate::archive::{Contents, Extract};
use crate::catalog;
use crate::encryption::{Encryptor, Identities, Recipient, SUFFIX};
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
    /// The data log, if there is one, is extracted into this directory as [`archive::DATA_SNAPSHOT`].
    Data(PathBuf),
}

/// Reads a stored archive to its end and verifies it.
pub async fn verify(
    location: &Location,
    name: &str,
    identities: &Identities,
    depth: Depth,
) -> anyhow::Result<Contents> {
    let verified =
        async { read(location.open(name).await?, identities.clone(), depth, None).await };
    Box::pin(verified).await
}

fn unpack(
    input: impl io::Read,
    identities: &Identities,
    depth: &Depth,
) -> anyhow::Result<Contents> {
    let (plain, encrypted) = identities.open(input)?;
    let extract = match depth {
        Depth::Checksums => Extract::Nothing,
        Depth::Extract(dir) => Extract::All(dir),
        Depth::Claim(key, file) => Extract::Claim(key, file),
        Depth::Data(dir) => Extract::Data(dir),
        Depth::Store(dir) => Extract::Snapshot(dir),
    };
    let contents = archive::read(plain, extract)?;
    if let Depth::Store(dir) = depth {
        raft_store::snapshot_status(&dir.join(archive::SNAPSHOT))?;
    }
    Ok(Contents {
        encrypted,
        ..contents
    })
}

/// Verifies an archive, and writes it to `copy` on the way.
async fn read(
    mut chunks: Chunks,
    identities: Identities,
    depth: Depth,
    mut copy: Option<(&mut Upload<'_>, Option<Encryptor>)>,
) -> anyhow::Result<Contents> {
    let (sender, received) = mpsc::channel::<io::Result<Bytes>>(CHUNKS_AHEAD);
    let reader = SyncIoBridge::new(StreamReader::new(ReceiverStream::new(received)));
    let verifier = tokio::task::spawn_blocking(move || unpack(reader, &identities, &depth));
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
            match &mut copy {
                Some((upload, Some(encryptor))) => upload.write(&encryptor.update(&chunk)?).await?,
                Some((upload, None)) => upload.write(&chunk).await?,
                None => {}
            }
        }
        if let Some((upload, Some(encryptor))) = copy {
            upload.write(&encryptor.finish()?).await?;
        }
        anyhow::Ok(())
    }
    .await;
    // Also after a failure, so that nothing writes to the directory any more.
    let verified = verifier.await?;
    copied.and(verified)
}

/// Stores an archive under `name`, encrypted if there are `recipients`. The name appears only once the archive is verified and complete.
pub async fn store(
    chunks: Chunks,
    depth: Depth,
    location: &Location,
    name: &str,
    recipients: &[Recipient],
) -> anyhow::Result<Contents> {
    let encryptor = Encryptor::new(recipients)?;
    let encrypted = encryptor.is_some();
    ensure!(
        encrypted || !name.ends_with(SUFFIX),
        "a name that ends in {SUFFIX} needs --age-recipient"
    );
    let mut upload = location.create(name).await?;
    let stored = async {
        let contents = read(
            chunks,
            Identities::default(),
            depth,
            Some((&mut upload, encryptor)),
        )
        .await?;
        // First, so that an incomplete archive is never taken for a complete one.
        catalog::record_missing(location, name, &contents).await?;
        upload.commit().await?;
        anyhow::Ok(Contents {
            encrypted,
            ..contents
        })
    }
    .await;
    if stored.is_err() {
        upload.abort().await;
    }
    stored
}
