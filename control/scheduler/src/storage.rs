//! Informers for claims, volumes and storage classes, and the pods that wait for volume binding.

use std::sync::Arc;
use std::time::{Duration, Instant};

use euston_api::volumes::{SELECTED_NODE, annotation, claim_class, free_class};
use euston_client::pods::{BY_CLAIM, claim_value};
use euston_client::{Api, Informer, ObjectKey, Selection, revision_of};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Client;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::pod::{PodInfo, Situation, situation};
use crate::volumes::{Storage, is_bound};

/// The index of unclaimed volumes by class.
const FREE: &str = "free";

/// The time allowed for a pod's claims to be bound, as in kube-scheduler. The pod is then
/// rescheduled.
const PATIENCE: Duration = Duration::from_secs(600);

/// The informers behind [`Storage`].
pub(crate) struct StorageInformers {
    claims: Informer<PersistentVolumeClaim>,
    pub(crate) volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    pods: Informer<Pod>,
    /// Notified when a claim, volume or class changes.
    pub(crate) changed: Arc<Notify>,
}

impl StorageInformers {
    pub(crate) fn start(
        client: &Client,
        pods: Informer<Pod>,
        shutdown: &CancellationToken,
    ) -> Self {
        let stop = || shutdown.clone();
        let informed = Self {
            claims: Informer::start(client.clone(), Selection::all(), stop()),
            volumes: Informer::builder(Api::<PersistentVolume>::all(client.clone()))
                .index(FREE, |volume| {
                    free_class(volume).map(str::to_owned).into_iter().collect()
                })
                .index(BY_CLAIM, |volume| {
                    let claim = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
                    let part = |text: &Option<String>| text.clone().unwrap_or_default();
                    let value = claim.map(|c| claim_value(&part(&c.namespace), &part(&c.name)));
                    value.into_iter().collect()
                })
                .start(stop()),
            classes: Informer::start(client.clone(), Selection::all(), stop()),
            pods,
            changed: Arc::default(),
        };
        let tell = || {
            let changed = informed.changed.clone();
            move || changed.notify_one()
        };
        let (claims, volumes, classes) = (tell(), tell(), tell());
        informed.claims.on_change(move |_| claims());
        informed.volumes.on_change(move |_| volumes());
        informed.classes.on_change(move |_| classes());
        informed
    }

    pub(crate) async fn synced(&self) -> bool {
        self.claims.synced().await && self.volumes.synced().await && self.classes.synced().await
    }

    /// The binding progress of a pod's claims.
    pub(crate) fn progress(&self, waiting: &Waiting, now: Instant) -> Progress {
        let namespace = &waiting.pod.key.namespace;
        for (name, written) in &waiting.written {
            let Some(claim) = self.claims.get(namespace, name) else {
                return Progress::Failed(format!("persistentvolumeclaim {name:?} not found"));
            };
            if is_bound(&claim) {
                continue;
            }
            let seen = revision_of(&claim.metadata).unwrap_or_default();
            // A provisioner removes the annotation if it cannot create the volume on that node.
            if *written > 0
                && seen >= *written
                && annotation(&claim.metadata, SELECTED_NODE) != Some(&*waiting.node)
            {
                return Progress::Failed(format!("selectedNode annotation reset for PVC {name:?}"));
            }
            if now >= waiting.until {
                return Progress::Failed(format!(
                    "PVC {name:?} has no volume after {} minutes",
                    PATIENCE.as_secs() / 60
                ));
            }
            return Progress::NotYet;
        }
        Progress::Bound
    }
}

impl Storage for StorageInformers {
    fn claim(&self, namespace: &str, name: &str) -> Option<Arc<PersistentVolumeClaim>> {
        self.claims.get(namespace, name)
    }

    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
        self.volumes.get("", name)
    }

    fn candidates(&self, claim: &PersistentVolumeClaim) -> Vec<Arc<PersistentVolume>> {
        let ObjectKey { namespace, name } = ObjectKey::of(&claim.metadata);
        let mut found = self
            .volumes
            .by_index(BY_CLAIM, &claim_value(&namespace, &name));
        found.extend(self.volumes.by_index(FREE, claim_class(claim)));
        found
    }

    fn class(&self, name: &str) -> Option<Arc<StorageClass>> {
        self.classes.get("", name)
    }

    fn used_by_another(&self, namespace: &str, claim: &str, pod_uid: &str) -> bool {
        let pods = self.pods.by_index(BY_CLAIM, &claim_value(namespace, claim));
        pods.iter().any(|pod| {
            pod.metadata.uid.as_deref() != Some(pod_uid)
                && matches!(situation(pod, |_| false), Situation::Assigned(_))
        })
    }
}

/// A pod whose node is decided, and which is bound once its claims are.
pub(crate) struct Waiting {
    pub(crate) pod: Arc<PodInfo>,
    pub(crate) node: Arc<str>,
    /// Each claim with the revision at which its selected node was written, or 0 if none was
    /// written.
    written: Vec<(String, u64)>,
    until: Instant,
}

impl Waiting {
    pub(crate) fn new(
        pod: Arc<PodInfo>,
        node: Arc<str>,
        written: Vec<(String, u64)>,
        now: Instant,
    ) -> Self {
        Self {
            pod,
            node,
            written,
            until: now + PATIENCE,
        }
    }
}

/// The binding progress of a pod's claims.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// All claims are bound.
    Bound,
    NotYet,
    /// The claims cannot be bound on this node.
    Failed(String),
}
