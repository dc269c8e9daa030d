//! Removes the earlier images of `euston deploy` once nothing refers to them.

use std::sync::Arc;
use std::time::Duration;

use euston_images::{AutoPruner, Registry};
use tokio::time::{Instant, sleep};

use crate::access::ImageUsage;
use crate::storage::Storage;

/// How long an image must have been unused. It covers an object that is deleted and created again.
const DELAY: Duration = Duration::from_secs(20);
/// The shortest pause between rounds.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// A round may read every object. In a large cluster the pause is this many times as long as the round, up to [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 200;
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Runs until it is dropped. Only the leader prunes; two that overlap are harmless.
pub async fn prune_images(images: Registry, storage: Arc<Storage>) {
    let usage = ImageUsage {
        storage,
        client: None,
    };
    let (mut pruner, mut pause) = (None, PAUSE_MIN);
    loop {
        sleep(pause).await;
        pause = PAUSE_MIN;
        if !usage.storage.leads() {
            pruner = None;
            continue;
        }
        let began = Instant::now();
        let pruner = pruner.get_or_insert_with(|| AutoPruner::new(images.clone(), DELAY));
        match pruner.round(&usage).await {
            Ok(_) => pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX),
            Err(error) => tracing::debug!(%error, "failed to remove unused images; retrying"),
        }
    }
}
