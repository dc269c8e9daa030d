//! Precompiles stored images. Compiled code is specific to its engine, so after an upgrade a node
//! has images but no code. The first request to each application that is scaled to zero would
//! otherwise wait for the compiler.

use super::store::{BUNDLE, FILES};
use super::unpacked::Program;
use super::{Images, Shared};
use euston_runtime::disk::on_disk;
use euston_shares::Tenant;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The delay before precompiling, so that running pods get their code first.
const AFTER: Duration = Duration::from_secs(10);

impl Images {
    /// Compiles the stored images that have no code. Stops at shutdown.
    pub(crate) async fn compile_ahead(self, shutdown: CancellationToken) {
        let work = async {
            tokio::time::sleep(AFTER).await;
            self.shared.compile_all().await;
        };
        let _ = shutdown.run_until_cancelled(work).await;
    }
}

impl Shared {
    /// Compiles one image at a time, most recently used first.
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
            let _room = self.room.take(&Tenant::CLUSTER, stored.bytes).await;
            let Some(wasm) = self.store.read(&stored.content).await else {
                continue;
            };
            if let Err(error) = self.runtime.compile_ahead(wasm).await {
                // A pod that uses the image gets the same error.
                tracing::debug!(images = ?stored.names, %error, "cannot precompile an image");
            }
        }
    }

    async fn compile_bundle(self: &Arc<Self>, content: &str) {
        let Some(unpacked) = self.open_bundle(content).await else {
            return;
        };
        for program in Program::defaults(&unpacked.bundle) {
            let _room = self
                .room
                .take(&Tenant::CLUSTER, program.bytes(&unpacked.bundle))
                .await;
            let unpacked = unpacked.clone();
            if let Ok(Ok(wasm)) = on_disk(move || program.read(&unpacked.bundle)).await
                && let Err(error) = self.runtime.compile_ahead(wasm).await
            {
                tracing::debug!(content, %error, "cannot precompile an image");
            }
        }
    }
}
