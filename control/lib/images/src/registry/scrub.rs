//! Verifies this server's blobs in the background, so that damage is repaired before the other copies are lost too.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::copies::Copies;
use super::error::index_sentence;
use super::index::Index;

/// Before the first pass, and before one that failed is repeated. Short, so that a server that restarts often is scrubbed too.
const FIRST_DELAY: Duration = Duration::from_secs(30);
/// The average rate of reading: a small part of a slow disk's, and 84 GiB in the default interval.
const BYTES_PER_SECOND: f64 = 4.0 * 1024.0 * 1024.0;
/// The least that a blob counts for, which limits the seeks for small files.
const BLOB_BYTES_MIN: u64 = 64 << 10;

/// Runs until it is dropped.
pub(super) async fn run(index: Arc<Index>, copies: Arc<Copies>) {
    let every = copies.limits.scrub_every;
    let mut next = Instant::now() + FIRST_DELAY.min(every);
    loop {
        sleep_until(next).await;
        let began = Instant::now();
        next = match pass(&index, &copies).await {
            Ok(()) => began + every,
            Err(error) => {
                tracing::debug!(%error, "cannot scrub the image registry; retrying");
                Instant::now() + FIRST_DELAY.min(every)
            }
        };
    }
}

async fn pass(index: &Index, copies: &Arc<Copies>) -> Result<(), String> {
    // In a random order, so that passes that are interrupted do not always omit the same blobs.
    let references = index.references().await;
    for digest in references.map_err(|e| index_sentence(&e))? {
        let size = match copies.blobs.open_blob(&digest).await {
            Ok(Some((_, size))) => size,
            // Its image was deleted after the pass began.
            Ok(None) if !copies.referenced().contains(&digest) => 0,
            Ok(None) => {
                // Replaces an unreadable file. If this fails, `maintenance` reports and retries a missing one.
                let _ = copies.bring(digest).await;
                0
            }
            Err(error) => {
                tracing::warn!(%digest, %error, "cannot verify an image blob");
                0
            }
        };
        let seconds = size.max(BLOB_BYTES_MIN) as f64 / BYTES_PER_SECOND;
        sleep(Duration::from_secs_f64(seconds)).await;
    }
    Ok(())
}
