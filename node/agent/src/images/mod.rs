//! Images on this node: pulled once however many containers wait, compiled once, kept on disk.
//!
//! [`Images::ensure`] decides by pull policy whether a registry is asked, [`files`] does so for volumes; [`pull`] downloads;
//! [`store`] has what was pulled; [`unpacked`] and [`spin`] compile the programs of images that are more than one file;
//! [`collect`] keeps that within its budget; [`ahead`] compiles what a new version has no code of; [`secrets`] has what opens
//! private registries; [`turns`] sees to it that a slow registry holds up its own images only, and [`room`] that images which take long to
//! compile hold up few others.

mod ahead;
pub(crate) mod collect;
mod files;
mod pull;
mod ready;
mod room;
pub(crate) mod secrets;
mod shared_code;
mod spin;
mod store;
#[cfg(test)]
mod tests;
mod turns;
mod unpacked;

pub(crate) use ready::{Launch, Programs, Ready};
pub(crate) use shared_code::SharedCode;
pub use spin::compose_spin_component;
pub(crate) use spin::{SpinComponent, SpinImage};
pub(crate) use unpacked::Unpacked;

use crate::pod::desire::PullPolicy;
use crate::pod::state::HoldReason;
use euston_client::{EventRecorder, EventType};
use euston_images::{Puller, Reference};
use euston_sandbox::{Image, Runtime};
use k8s_openapi::api::core::v1::ObjectReference;
use parking_lot::Mutex;
use room::Room;
use secrets::PullSecrets;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::{Access, BUNDLE, Store};
use tokio::sync::{OwnedMutexGuard, watch};
use turns::Turns;

/// A pull that takes longer has failed; a registry that says nothing for a minute fails earlier. The largest
/// image comes in that time at half a megabyte per second.
const PULL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Images from this size on take long to compile, and their pods are told that they wait for it.
const LONG_BYTES: u64 = 4 << 20;
/// Compiled images kept in memory beyond those in use.
const IDLE_MAX: usize = 256;

/// An image on this node.
pub(crate) struct Present {
    /// `NAME@sha256:...`, what `imageID` shows.
    pub(crate) id: String,
    pub(crate) loaded: Loaded,
    /// Set if it came from the registry just now: how long that took, and its bytes.
    pub(crate) pulled: Option<(Duration, u64)>,
}

impl Present {
    fn pulled(id: String, loaded: Loaded, took: Duration) -> Self {
        let bytes = match &loaded {
            Loaded::Program(image) => image.info().size_bytes,
            Loaded::Bundle(unpacked) => unpacked.bundle.bytes(),
        };
        Self {
            id,
            loaded,
            pulled: Some((took, bytes)),
        }
    }
}

pub(crate) enum Loaded {
    /// A single-file image, compiled.
    Program(Arc<Image>),
    Bundle(Arc<Unpacked>),
}

/// The pod that an image is for, which is told what becomes of it.
#[derive(Clone, Copy)]
pub(crate) struct For<'a> {
    pub(crate) events: &'a EventRecorder,
    pub(crate) about: &'a ObjectReference,
}

impl For<'_> {
    pub(crate) fn tell(&self, reason: &str, message: String) {
        self.events
            .event(self.about, EventType::Normal, reason, message);
    }
}

/// Why there is no image.
#[derive(Debug, Clone)]
pub(crate) struct NoImage {
    pub(crate) why: HoldReason,
    pub(crate) message: String,
}

impl NoImage {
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

/// Where the images of one node are. Clones share everything.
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
    turns: Turns,
    room: Room,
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
    /// When a registry was last asked: nobody who came before that has to ask again.
    asked: Option<Instant>,
    /// What came of it, for those who would ask with the same credentials.
    failed: Option<(Vec<String>, NoImage)>,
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
            turns: Turns::default(),
            room: Room::default(),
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

    /// The image of that name by that policy, for a container that wants it since `since`.
    pub(crate) async fn ensure(
        &self,
        name: &str,
        policy: PullPolicy,
        since: Instant,
        secrets: &PullSecrets,
        pod: For<'_>,
    ) -> Result<Present, NoImage> {
        let reference = name.parse::<Reference>().map_err(|error| NoImage {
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
        // Whoever comes second waits here and finds the result of the first.
        let mut slot = shared.slot(name).lock_owned().await;
        let asked_since = slot.asked.is_some_and(|asked| asked >= since);
        if asked_since
            && let Some((with, failed)) = &slot.failed
            && *with == keys
        {
            return Err(failed.clone());
        }
        // An image that only some may pull is theirs also when it is here.
        let open = secrets.unreadable || shared.store.opens(name, &keys);
        let if_not_present = open && policy == PullPolicy::IfNotPresent;
        if if_not_present && slot.program.is_none() && shared.store.is_legacy(name) {
            Box::pin(shared.upgrade(name, &secrets.keyring, pod)).await;
        }
        let recheck =
            policy == PullPolicy::Always || (if_not_present && shared.store.take_suspect(name));
        if open
            && (!recheck || asked_since)
            && let Some(ready) = Box::pin(shared.present(name, &mut slot)).await
        {
            return Ok(ready);
        }
        if policy == PullPolicy::Never {
            let why = if open {
                "is not on this node"
            } else {
                "was pulled with credentials that this pod does not have"
            };
            return Err(NoImage {
                why: HoldReason::ImageNeverPull,
                message: format!("the image {name:?} {why}, and its pull policy is Never"),
            });
        }
        pod.tell("Pulling", format!("Pulling image {name:?}"));
        // A task of its own: others wait for it, whatever becomes of the pod that came first.
        let (shared, secrets, pulled) = (shared.clone(), secrets.clone(), name.to_owned());
        let (events, about) = (pod.events.clone(), pod.about.clone());
        let pull = async move {
            let pod = For {
                events: &events,
                about: &about,
            };
            shared
                .pull_into(slot, pulled, reference, keys, secrets, pod)
                .await
        };
        let done = tokio::spawn(pull).await;
        done.unwrap_or_else(|error| Err(NoImage::pull(name, error)))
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
    async fn present(self: &Arc<Self>, name: &str, slot: &mut Slot) -> Option<Present> {
        self.store.touch(name);
        let (id, loaded) = match slot.program.clone() {
            Some((id, image)) => (id, Loaded::Program(image)),
            None => {
                let (id, content) = self.store.find(name)?;
                (id, self.load(&content).await?)
            }
        };
        let present = Present {
            id,
            loaded,
            pulled: None,
        };
        slot.remember(&present);
        Some(present)
    }

    async fn load(self: &Arc<Self>, content: &str) -> Option<Loaded> {
        if content.ends_with(BUNDLE) {
            return self.open_bundle(content).await.map(Loaded::Bundle);
        }
        let _room = self.room.take(self.store.bytes(content)?).await;
        let image = match self.runtime.prepare(self.store.read(content).await?).await {
            Ok(image) => image,
            Err(error) => {
                tracing::warn!(content, %error, "an image on disk is unusable; pulling it again");
                return None;
            }
        };
        // A file that changed on disk is another image; the registry has the right one.
        (image.digest() == content).then_some(Loaded::Program(image))
    }

    async fn pull_into(
        self: &Arc<Self>,
        mut slot: OwnedMutexGuard<Slot>,
        name: String,
        reference: Reference,
        keys: Vec<String>,
        secrets: PullSecrets,
        pod: For<'_>,
    ) -> Result<Present, NoImage> {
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

    fn remember(&mut self, present: &Present) {
        self.program = match &present.loaded {
            Loaded::Program(image) => Some((present.id.clone(), image.clone())),
            Loaded::Bundle(_) => None,
        };
    }
}
