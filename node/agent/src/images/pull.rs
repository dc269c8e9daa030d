//! Downloads an image into the store, unless the store already has what its name points to.

use super::store::{Access, bundle_of};
use super::{ImageFailure, LONG_BYTES, LoadedImage, LocalImage, PULL_TIMEOUT, PodEvents, Shared};
use bytes::Bytes;
use euston_images::{Credential, Digest, Found, ImageError, Keyring, Reference};
use euston_runtime::disk::on_disk;
use euston_shares::Tenant;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const ACTION: &str = "pull image";
/// How long a container whose image is stored waits for the registry before it starts without it.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn image_id(reference: &Reference, digest: Digest) -> String {
    format!("{}@{digest}", reference.repository())
}

pub(super) async fn download<T>(
    name: &str,
    work: impl Future<Output = Result<T, ImageError>>,
) -> Result<T, ImageFailure> {
    tokio::time::timeout(PULL_TIMEOUT, work)
        .await
        .map_err(|_| {
            ImageFailure::pull(name, format_args!("it took longer than {PULL_TIMEOUT:?}"))
        })?
        .map_err(|e| ImageFailure::pull(name, e))
}

impl Shared {
    pub(super) fn access(&self, credential: Option<&Credential>) -> Access {
        credential.map_or(Access::Everybody, |key| {
            Access::keys([self.store.hash(key)])
        })
    }

    /// Checks with a HEAD request whether the stored name `key` is still current. If so, returns its
    /// image ID and content, and records the credential that was accepted.
    pub(super) async fn recheck(
        &self,
        key: &str,
        reference: &Reference,
        keyring: &Keyring,
        tenant: &Tenant,
    ) -> Result<Option<(String, String)>, ImageError> {
        let Some((id, content)) = self.store.find(key).filter(|_| !self.store.is_legacy(key))
        else {
            return Ok(None);
        };
        let _turn = self.turns.take(tenant, reference.host.as_deref()).await;
        match self.registries.resolve(ACTION, reference, keyring).await? {
            Some((digest, credential)) if image_id(reference, digest) == id => {
                self.note(key, &id, &content, self.access(credential.as_ref()))
                    .await;
                Ok(Some((id, content)))
            }
            _ => Ok(None),
        }
    }

    /// Replaces a legacy entry, which has only the program, with the complete image of the same
    /// digest. If the registry cannot provide that, the entry stays in use.
    pub(super) async fn upgrade(
        self: &Arc<Self>,
        name: &str,
        keyring: &Keyring,
        pod: PodEvents<'_>,
    ) {
        let Some(Ok(pinned)) = self.store.find(name).map(|(id, _)| id.parse()) else {
            return;
        };
        let reachable = self.registries.resolve(ACTION, &pinned, keyring);
        if let Ok(Ok(Some(_))) = tokio::time::timeout(UPGRADE_TIMEOUT, reachable).await
            && let Err(failed) = self.pull(name, &pinned, keyring, pod).await
        {
            tracing::warn!(
                image = name,
                error = failed.message,
                "using the program stored by an older version"
            );
        }
    }

    pub(super) async fn pull(
        self: &Arc<Self>,
        name: &str,
        reference: &Reference,
        keyring: &Keyring,
        pod: PodEvents<'_>,
    ) -> Result<LocalImage, ImageFailure> {
        let (began, tenant) = (Instant::now(), &pod.tenant());
        let current = self.recheck(name, reference, keyring, tenant).await;
        if let Some((id, content)) = current.map_err(|e| ImageFailure::pull(name, e))?
            && let Some(loaded) = self.load(&content, tenant).await
        {
            return Ok(LocalImage::pulled(id, loaded, began.elapsed()));
        }
        let host = reference.host.as_deref();
        let opened = {
            let _turn = self.turns.take(tenant, host).await;
            let found = self.registries.find(ACTION, reference, keyring).await;
            found.map_err(|e| ImageFailure::pull(name, e))?
        };
        let found = &opened.found;
        let id = image_id(reference, found.digest());
        let (content, loaded, downloaded) = if found.is_single_file() {
            self.pull_program(name, &id, found, host, pod).await?
        } else {
            let content = bundle_of(found.digest());
            let loaded = self
                .pull_bundle(name, &id, &content, found, host, tenant)
                .await?;
            (content, loaded, Instant::now())
        };
        self.note(name, &id, &content, self.access(opened.credential.as_ref()))
            .await;
        Ok(LocalImage::pulled(id, loaded, downloaded - began))
    }

    /// Also returns the content, and when the download ended.
    async fn pull_program(
        self: &Arc<Self>,
        name: &str,
        id: &str,
        found: &Found,
        host: Option<&str>,
        pod: PodEvents<'_>,
    ) -> Result<(String, LoadedImage, Instant), ImageFailure> {
        let tenant = &pod.tenant();
        if let Some(content) = self.store.content_of(id)
            && let Some(loaded) = self.load(&content, tenant).await
        {
            return Ok((content, loaded, Instant::now()));
        }
        let (file, size) = {
            let _turn = self.turns.take(tenant, host).await;
            let file = self
                .store
                .begin()
                .map_err(|e| ImageFailure::pull(name, e))?;
            download(name, found.fetch(file)).await?
        };
        let downloaded = Instant::now();
        if size >= LONG_BYTES {
            let message =
                format!("Compiling image {name:?} of {size} bytes, unless a server has its code");
            pod.record("Compiling", message);
        }
        let _room = self.room.take(tenant, size).await;
        let wasm = tokio::fs::read(file.path()).await;
        let wasm = wasm.map_err(|e| ImageFailure::pull(name, e))?;
        let runtime = self.runtime.for_tenant(tenant);
        let prepared = runtime.prepare(Bytes::from(wasm)).await;
        let image = prepared.map_err(|error| ImageFailure::cannot_run(name, error))?;
        let content = image.digest();
        if let Err(error) = self.store.keep(file, &content, size) {
            tracing::warn!(%error, image = name, "cannot store a pulled image on disk; it will be pulled again after a restart");
        }
        Ok((content, LoadedImage::Program(image), downloaded))
    }

    async fn pull_bundle(
        self: &Arc<Self>,
        name: &str,
        id: &str,
        content: &str,
        found: &Found,
        host: Option<&str>,
        tenant: &Tenant,
    ) -> Result<LoadedImage, ImageFailure> {
        // Pulls of the same digest under other names wait here.
        let _only = self.slot(content).lock_owned().await;
        if let Some(loaded) = self.load(content, tenant).await {
            return Ok(loaded);
        }
        let _turn = self.turns.take(tenant, host).await;
        let dir = self
            .store
            .begin_files()
            .map_err(|e| ImageFailure::pull(name, e))?;
        let base = match self.store.latest_bundle_beside(id) {
            Some(content) => self.open_bundle(&content).await,
            None => None,
        };
        let base = base.filter(|open| !open.is_suspect.load(Ordering::Relaxed));
        let on_program = |file, size| self.compile_during_pull(file, size, tenant);
        let unpacking = found.unpack_beside(
            dir.path(),
            base.as_ref().map(|open| &open.bundle),
            &on_program,
        );
        let unpacked = download(name, unpacking).await;
        if let (Err(_), Some(open)) = (&unpacked, base) {
            // It may have been damaged since it was opened.
            open.is_suspect.store(true, Ordering::Relaxed);
        }
        let bundle = unpacked?;
        let kept = self
            .store
            .keep_directory(dir.path().to_owned(), content, bundle.bytes())
            .await;
        kept.map_err(|e| ImageFailure::pull(name, e))?;
        let stored = self.store.path(content);
        let moved = async { on_disk(move || bundle.moved_to(&stored)).await? };
        let bundle = moved.await.map_err(|e| ImageFailure::pull(name, e))?;
        Ok(LoadedImage::Bundle(self.cache_bundle(content, bundle)))
    }
}
