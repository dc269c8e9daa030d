//! This node's images: each is pulled once however many containers wait, compiled once, and kept on
//! disk.
//!
//! - [`Images::ensure`] applies the pull policy for containers, and [`files`] for volumes.
//! - [`pull`] downloads into the [`store`], with credentials from [`secrets`].
//! - [`unpacked`] and [`spin`] compile the programs of images with more than one file, and [`site`] reads their static sites.
//! - [`collect`] keeps the store within its budget, and [`ahead`] precompiles after an upgrade, as [`mod@preload`] does before a reload.
//! - [`pull_limiter`] keeps a slow registry from delaying other registries' images, and [`budget`] keeps
//!   slow compilations from delaying small images.

mod ahead;
mod budget;
pub(crate) mod collect;
mod files;
mod preload;
mod prepared;
mod pull;
mod pull_limiter;
pub(crate) mod secrets;
mod shared_code;
mod site;
mod spin;
mod store;
#[cfg(test)]
mod tests;
mod unpacked;

pub(crate) use preload::preload;
pub(crate) use prepared::{ImageCommand, PreparedImage, Programs};
pub(crate) use shared_code::SharedCode;
pub(crate) use unpacked::Unpacked;

use crate::pod::desired::PullPolicy;
use crate::pod::state::HoldReason;
use budget::ImageBudget;
use euston_client::{EventRecorder, EventType};
use euston_images::{Puller, Reference};
use euston_sandbox::{Image, Runtime};
use euston_shares::Tenant;
use k8s_openapi::api::core::v1::ObjectReference;
use parking_lot::Mutex;
use pull_limiter::PullLimiter;
use secrets::PullSecrets;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::{Access, BUNDLE, Store};
use tokio::sync::{OwnedMutexGuard, watch};

/// The timeout of a pull: enough for the largest image at half a megabyte per second. A registry
/// that stalls for a minute fails earlier.
const PULL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Images from this size on take long to compile, and their pods are told that they wait for it.
const LONG_BYTES: u64 = 4 << 20;
/// Compiled images kept in memory beyond those in use.
const IDLE_MAX: usize = 256;

/// An image on this node.
pub(crate) struct LocalImage {
    /// `NAME@sha256:...`, what `imageID` shows.
    pub(crate) id: String,
    pub(crate) loaded: LoadedImage,
    /// Set if it came from the registry just now: how long that took, and its bytes.
    pub(crate) pulled: Option<(Duration, u64)>,
}

impl LocalImage {
    fn pulled(id: String, loaded: LoadedImage, took: Duration) -> Self {
        let bytes = match &loaded {
            LoadedImage::Program(image) => image.info().size_bytes,
            LoadedImage::Bundle(unpacked) => unpacked.bundle.bytes(),
        };
        Self {
            id,
            loaded,
            pulled: Some((took, bytes)),
        }
    }
}

pub(crate) enum LoadedImage {
    /// A single-file image, compiled.
    Program(Arc<Image>),
    Bundle(Arc<Unpacked>),
}

/// The pod that needs an image, and receives the events about it.
#[derive(Clone, Copy)]
pub(crate) struct PodEvents<'a> {
    pub(crate) recorder: &'a EventRecorder,
    pub(crate) about: &'a ObjectReference,
}

impl PodEvents<'_> {
    /// Pulls and compilations count towards the share of the pod's namespace.
    pub(crate) fn tenant(&self) -> Tenant {
        Tenant::namespace(self.about.namespace.as_deref().unwrap_or_default())
    }

    pub(crate) fn record(&self, reason: &str, message: String) {
        self.record_as(EventType::Normal, reason, message);
    }

    pub(crate) fn record_as(&self, kind: EventType, reason: &str, message: String) {
        self.recorder.event(self.about, kind, reason, message);
    }
}

/// Why there is no image.
#[derive(Debug, Clone)]
pub(crate) struct ImageFailure {
    pub(crate) why: HoldReason,
    pub(crate) message: String,
}

impl ImageFailure {
    pub(crate) fn cannot_run(name: &str, why: impl std::fmt::Display) -> Self {
        Self {
            why: HoldReason::ImageInspect,
            message: format!("the image {name:?} cannot be run: {why}"),
        }
    }

    fn pull(name: &str, why: impl std::fmt::Display) -> Self {
        Self {
            why: HoldReason::ImagePull,
            message: format!("failed to pull image {name:?}: {why}"),
        }
    }
}

/// A node's images. Clones share everything.
#[derive(Clone)]
pub(crate) struct Images {
    shared: Arc<Shared>,
}

struct Shared {
    /// The directories of pods, which may have links to files of images.
    pods: PathBuf,
    runtime: Runtime,
    registries: Puller,
    store: Store,
    turns: PullLimiter,
    room: ImageBudget,
    slots: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Slot>>>>,
    /// Open bundles, by content.
    bundles: Mutex<HashMap<String, Arc<Unpacked>>>,
    /// Counts changes of what is stored, for the node's status and the collector.
    changes: watch::Sender<u64>,
}

#[derive(Default)]
struct Slot {
    /// The ID and the code of a single-file image.
    program: Option<(String, Arc<Image>)>,
    /// When the registry was last queried. Callers that arrived before that reuse the result.
    asked: Option<Instant>,
    /// That query's failure, for callers with the same credentials.
    failed: Option<(Vec<String>, ImageFailure)>,
}

impl Images {
    pub(crate) fn open(
        dir: PathBuf,
        pods: PathBuf,
        runtime: Runtime,
        registries: Puller,
    ) -> std::io::Result<Self> {
        let shared = Shared {
            pods,
            runtime,
            registries,
            store: Store::open(dir)?,
            turns: PullLimiter::default(),
            room: ImageBudget::default(),
            slots: Mutex::default(),
            bundles: Mutex::default(),
            changes: watch::Sender::new(0),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Makes the next start check the registry whatever the pull policy, except `Never`: the stored
    /// image cannot run, and a fixed one may be pushed under the same tag.
    pub(crate) fn recheck_next_time(&self, name: &str) {
        self.shared.store.mark_suspect(name);
    }

    /// Provides the named image under a pull policy, for a container that has needed it since
    /// `since`.
    pub(crate) async fn ensure(
        &self,
        name: &str,
        policy: PullPolicy,
        since: Instant,
        secrets: &PullSecrets,
        pod: PodEvents<'_>,
    ) -> Result<LocalImage, ImageFailure> {
        let reference = name.parse::<Reference>().map_err(|error| ImageFailure {
            why: HoldReason::InvalidImageName,
            message: format!("cannot use the image name: {error}"),
        })?;
        let shared = &self.shared;
        let keys: Vec<String> = secrets
            .keyring
            .find(&reference)
            .iter()
            .map(|key| shared.store.hash(key))
            .collect();
        // Concurrent callers wait here and reuse the first one's result.
        let mut slot = shared.slot(name).lock_owned().await;
        let asked_since = slot.asked.is_some_and(|asked| asked >= since);
        if asked_since
            && let Some((with, failed)) = &slot.failed
            && *with == keys
        {
            return Err(failed.clone());
        }
        // A private image requires credentials even if it is already stored.
        let open = secrets.unreadable || shared.store.opens(name, &keys);
        let if_not_present = open && policy == PullPolicy::IfNotPresent;
        if if_not_present && slot.program.is_none() && shared.store.is_legacy(name) {
            Box::pin(shared.upgrade(name, &secrets.keyring, pod)).await;
        }
        let recheck =
            policy == PullPolicy::Always || (if_not_present && shared.store.take_suspect(name));
        if open
            && (!recheck || asked_since)
            && let Some(ready) = Box::pin(shared.present(name, &mut slot, &pod.tenant())).await
        {
            return Ok(ready);
        }
        if policy == PullPolicy::Never {
            let why = if open {
                "is not on this node"
            } else {
                "was pulled with credentials that this pod does not have"
            };
            return Err(ImageFailure {
                why: HoldReason::ImageNeverPull,
                message: format!("the image {name:?} {why}, and its pull policy is Never"),
            });
        }
        pod.record("Pulling", format!("Pulling image {name:?}"));
        // A separate task, so that other pods still get the image if this one is deleted.
        let (shared, secrets, pulled) = (shared.clone(), secrets.clone(), name.to_owned());
        let (events, about) = (pod.recorder.clone(), pod.about.clone());
        let pull = async move {
            let pod = PodEvents {
                recorder: &events,
                about: &about,
            };
            shared
                .pull_into(slot, pulled, reference, keys, secrets, pod)
                .await
        };
        let done = tokio::spawn(pull).await;
        done.unwrap_or_else(|error| Err(ImageFailure::pull(name, error)))
    }
}

impl Shared {
    fn slot(&self, name: &str) -> Arc<tokio::sync::Mutex<Slot>> {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(name) {
            return slot.clone();
        }
        if slots.len() >= IDLE_MAX {
            slots.retain(|_, slot| {
                // Locked means in use.
                Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|slot| slot.runs())
            });
        }
        slots.entry(name.to_owned()).or_default().clone()
    }

    /// The image as it is on this node.
    async fn present(
        self: &Arc<Self>,
        name: &str,
        slot: &mut Slot,
        tenant: &Tenant,
    ) -> Option<LocalImage> {
        self.store.touch(name);
        let (id, loaded) = match slot.program.clone() {
            Some((id, image)) => (id, LoadedImage::Program(image)),
            None => {
                let (id, content) = self.store.find(name)?;
                (id, self.load(&content, tenant).await?)
            }
        };
        let present = LocalImage {
            id,
            loaded,
            pulled: None,
        };
        slot.remember(&present);
        Some(present)
    }

    async fn load(self: &Arc<Self>, content: &str, tenant: &Tenant) -> Option<LoadedImage> {
        if content.ends_with(BUNDLE) {
            return self.open_bundle(content).await.map(LoadedImage::Bundle);
        }
        let _room = self.room.take(tenant, self.store.bytes(content)?).await;
        let runtime = self.runtime.for_tenant(tenant);
        let image = match runtime.prepare(self.store.read(content).await?).await {
            Ok(image) => image,
            Err(error) => {
                tracing::warn!(content, %error, "an image on disk is unusable; pulling it again");
                return None;
            }
        };
        // A file that changed on disk fails the digest check, and is pulled again.
        (image.digest() == content).then_some(LoadedImage::Program(image))
    }

    async fn pull_into(
        self: &Arc<Self>,
        mut slot: OwnedMutexGuard<Slot>,
        name: String,
        reference: Reference,
        keys: Vec<String>,
        secrets: PullSecrets,
        pod: PodEvents<'_>,
    ) -> Result<LocalImage, ImageFailure> {
        slot.asked = Some(Instant::now());
        slot.failed = None;
        let pulled = Box::pin(self.pull(&name, &reference, &secrets.keyring, pod)).await;
        match pulled {
            Ok(ready) => {
                slot.remember(&ready);
                Ok(ready)
            }
            Err(mut failed) => {
                failed.message.push_str(&secrets.note());
                slot.failed = Some((keys, failed.clone()));
                Err(failed)
            }
        }
    }

    async fn note(&self, name: &str, id: &str, content: &str, access: Access) {
        if let Err(error) = self.store.name(name, id, content, access).await {
            tracing::warn!(%error, image = name, "cannot write the image index; this image will be pulled again after a restart");
        }
        self.store.touch(name);
        self.changes.send_modify(|count| *count += 1);
    }
}

impl Slot {
    /// Whether a container has its image.
    fn runs(&self) -> bool {
        let program = self.program.as_ref();
        program.is_some_and(|(_, image)| Arc::strong_count(image) > 1)
    }

    fn remember(&mut self, present: &LocalImage) {
        self.program = match &present.loaded {
            LoadedImage::Program(image) => Some((present.id.clone(), image.clone())),
            LoadedImage::Bundle(_) => None,
        };
    }
}
