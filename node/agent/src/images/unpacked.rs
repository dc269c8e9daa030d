//! An image with files, execution parameters or several programs. Each program is compiled when a
//! container first needs it.

use super::{LONG_BYTES, PodEvents, Shared};
use bytes::Bytes;
use euston_images::Bundle;
use euston_runtime::disk::on_disk;
use euston_runtime::{ApplicationImage, SiteIndex, compose_spin_component};
use euston_sandbox::Image;
use euston_shares::Tenant;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use tokio::sync::OnceCell;

/// Identifies a program within its image.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Program {
    File(PathBuf),
    /// An index into the components of the Spin application.
    Component(usize),
}

impl Program {
    /// The programs that a container without a `command` needs. Blocks.
    pub(super) fn defaults(bundle: &Bundle) -> Vec<Self> {
        match bundle.spin() {
            Some(spin) => (0..spin.app().components.len())
                .map(Self::Component)
                .collect(),
            None => Vec::from_iter(bundle.default_program().map(Self::File)),
        }
    }

    pub(super) fn bytes(&self, bundle: &Bundle) -> u64 {
        match self {
            Self::File(path) => path.metadata().map_or(0, |file| file.len()),
            Self::Component(index) => bundle
                .spin()
                .map_or(0, |spin| spin.wasm_bytes(&spin.app().components[*index])),
        }
    }

    /// The binary to compile. Blocks.
    pub(super) fn read(&self, bundle: &Bundle) -> Result<Bytes, String> {
        match self {
            Self::File(path) => std::fs::read(path)
                .map(Bytes::from)
                .map_err(|e| e.to_string()),
            Self::Component(index) => {
                let spin = bundle.spin().ok_or("it is not a Spin application")?;
                compose_spin_component(&spin.app().components[*index], |source| {
                    spin.read_wasm(source)
                })
            }
        }
    }
}

/// An unpacked image. It is not garbage-collected while a reference exists outside the cache.
pub(crate) struct Unpacked {
    pub(crate) bundle: Bundle,
    /// A pull that reused its layers has failed, so the next one does not.
    pub(super) is_suspect: AtomicBool,
    /// Its key in the store.
    content: String,
    images: Weak<Shared>,
    programs: Mutex<HashMap<Program, Arc<OnceCell<Arc<Image>>>>>,
    /// Weak, because the application's directories refer to this image.
    pub(super) spin: Mutex<Weak<ApplicationImage>>,
    pub(super) site: OnceCell<Arc<SiteIndex>>,
}

impl Shared {
    /// Opens a stored bundle; `None` if it is missing or damaged.
    pub(super) async fn open_bundle(self: &Arc<Self>, content: &str) -> Option<Arc<Unpacked>> {
        self.store.bytes(content)?;
        if let Some(open) = self.bundles.lock().get(content) {
            return Some(open.clone());
        }
        let dir = self.store.path(content);
        let bundle = on_disk(move || Bundle::open(&dir)).await.ok()?;
        let warn = |error: &_| tracing::warn!(content, %error, "an unpacked image is damaged");
        Some(self.cache_bundle(content, bundle.inspect_err(warn).ok()?))
    }

    pub(super) fn cache_bundle(self: &Arc<Self>, content: &str, bundle: Bundle) -> Arc<Unpacked> {
        let unpacked = Unpacked {
            bundle,
            is_suspect: AtomicBool::new(false),
            content: content.to_owned(),
            images: Arc::downgrade(self),
            programs: Mutex::default(),
            spin: Mutex::default(),
            site: OnceCell::new(),
        };
        let mut bundles = self.bundles.lock();
        if bundles.len() >= super::IDLE_MAX {
            bundles.retain(|_, open| Arc::strong_count(open) > 1);
        }
        bundles
            .entry(content.to_owned())
            .or_insert(Arc::new(unpacked))
            .clone()
    }

    pub(super) fn bundle_in_use(&self, content: &str) -> bool {
        let bundles = self.bundles.lock();
        bundles
            .get(content)
            .is_some_and(|open| Arc::strong_count(open) > 1)
    }
}

impl Unpacked {
    /// Compiles a file of the bundle, once.
    pub(crate) async fn program(
        self: &Arc<Self>,
        file: PathBuf,
        tenant: Tenant,
        pod: Option<PodEvents<'_>>,
    ) -> Result<Arc<Image>, String> {
        self.prepare(Program::File(file), tenant, pod).await
    }

    pub(super) async fn prepare(
        self: &Arc<Self>,
        program: Program,
        tenant: Tenant,
        pod: Option<PodEvents<'_>>,
    ) -> Result<Arc<Image>, String> {
        let cell = self
            .programs
            .lock()
            .entry(program.clone())
            .or_default()
            .clone();
        if let Some(image) = cell.get() {
            return Ok(image.clone());
        }
        let size = program.bytes(&self.bundle);
        if let Some(pod) = pod.filter(|_| size >= LONG_BYTES) {
            pod.record(
                "Compiling",
                format!("Compiling a program of {size} bytes, unless a server has its code"),
            );
        }
        // A separate task, so that a deleted pod or an expired probe does not cancel the work.
        let this = self.clone();
        let task = async move {
            cell.get_or_try_init(|| this.compile(program, size, tenant))
                .await
                .cloned()
        };
        tokio::spawn(task).await.map_err(|e| e.to_string())?
    }

    async fn compile(
        self: Arc<Self>,
        program: Program,
        size: u64,
        tenant: Tenant,
    ) -> Result<Arc<Image>, String> {
        let images = self.images.upgrade().ok_or("the node is shutting down")?;
        let _room = images.room.take(&tenant, size).await;
        let this = self.clone();
        let wasm = on_disk(move || program.read(&this.bundle))
            .await
            .map_err(|e| e.to_string())??;
        let image = images
            .runtime
            .for_tenant(&tenant)
            .prepare(wasm)
            .await
            .map_err(|e| e.to_string())?;
        if let Err(error) = images
            .store
            .add_program(&self.content, image.digest())
            .await
        {
            tracing::warn!(%error, "cannot write the image index");
        }
        images.changes.send_modify(|count| *count += 1);
        Ok(image)
    }
}
