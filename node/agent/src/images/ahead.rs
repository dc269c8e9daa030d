//! Compiles programs before a container asks for them.
//!
//! Compiled code is specific to its engine, so after an upgrade a node has images but no code. The first request to each
//! application that is scaled to zero would otherwise wait for the compiler.

use super::store::{BUNDLE, FILES};
use super::unpacked::Program;
use super::{Images, LONG_BYTES, Shared};
use euston_runtime::disk::on_disk;
use euston_shares::Tenant;
use futures::FutureExt;
use std::cmp::Reverse;
use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The delay before precompiling, so that running pods get their code first.
const AFTER: Duration = Duration::from_secs(10);
/// How long a program that was compiled during its pull stays loaded for its container, which otherwise loads it from the cache.
const KEPT: Duration = Duration::from_secs(2);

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
    /// Starts to compile a large program while its image's files are unpacked. Its container reports any error.
    pub(super) fn compile_during_pull(
        self: &Arc<Self>,
        mut file: File,
        size: u64,
        tenant: &Tenant,
    ) {
        if size < LONG_BYTES {
            return;
        }
        let (this, tenant) = (self.clone(), tenant.clone());
        tokio::spawn(async move {
            // Without waiting, so that failing pulls cannot accumulate tasks.
            let Some(room) = this.room.take(&tenant, size).now_or_never() else {
                return;
            };
            let mut wasm = Vec::new();
            if let Ok(Ok(wasm)) = on_disk(move || file.read_to_end(&mut wasm).map(|_| wasm)).await {
                let _image = this.runtime.for_tenant(&tenant).prepare(wasm.into()).await;
                drop((room, this));
                tokio::time::sleep(KEPT).await;
            }
        });
    }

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
