//! Code belongs to the engine that made it: a node that starts with another version has the images, and no code. So it is made
//! ahead, or the first request to each application that sleeps would wait for a compiler.

use super::store::{BUNDLE, FILES};
use super::unpacked::Program;
use super::{Images, Shared};
use crate::disk::on_disk;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// What the pods that are there need is compiled first, as they start.
const AFTER: Duration = Duration::from_secs(10);

impl Images {
    /// Compiles what is here and has no code, unless there is a shutdown first.
    pub(crate) async fn compile_ahead(self, shutdown: CancellationToken) {
        let work = async {
            tokio::time::sleep(AFTER).await;
            self.shared.compile_all().await;
        };
        let _ = shutdown.run_until_cancelled(work).await;
    }
}

impl Shared {
    /// One after the other, what was used last first.
    async fn compile_all(self: &Arc<Self>) {
        let mut stored = self.store.list();
        stored.retain(|stored| !stored.content.ends_with(FILES));
        stored.sort_by_key(|stored| Reverse(stored.used));
        for stored in stored {
            let programs = self.store.programs(&stored.content);
            if programs
                .iter()
                .all(|program| self.runtime.code_bytes(program) > 0)
            {
                continue;
            }
            if stored.content.ends_with(BUNDLE) {
                self.compile_bundle(&stored.content).await;
                continue;
            }
            let _room = self.room.take(stored.bytes).await;
            let Some(wasm) = self.store.read(&stored.content).await else {
                continue;
            };
            if let Err(error) = self.runtime.compile_ahead(wasm).await {
                // Whoever starts it is told the same.
                tracing::debug!(images = ?stored.names, %error, "cannot precompile an image");
            }
        }
    }

    async fn compile_bundle(self: &Arc<Self>, content: &str) {
        let Some(unpacked) = self.open_bundle(content).await else {
            return;
        };
        for program in Program::defaults(&unpacked.bundle) {
            let _room = self.room.take(program.bytes(&unpacked.bundle)).await;
            let unpacked = unpacked.clone();
            if let Ok(Ok(wasm)) = on_disk(move || program.read(&unpacked.bundle)).await
                && let Err(error) = self.runtime.compile_ahead(wasm).await
            {
                tracing::debug!(content, %error, "cannot precompile an image");
            }
        }
    }
}
