//! Putting the volumes of a restored backup on nodes.
//!
//! A node that reconnects keeps the directories that it has, which are newer than the backup, and gets those that it lacks.
//! The volume of a lost node loses its node affinity, so that the scheduler and the autoscaler can find a node for its pod.
//! The pod cannot mount it until the files are there. The staged files are the only state, so a restart resumes the work.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::Context;
use euston_api::local_path::{Directory, set_created};
use euston_api::volumes::pod_claims;
use euston_client::{Api, Backoff, EventRecorder, EventType};
use euston_machine::describe;
use euston_volumes::Status;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{
    Node, ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::api::ObjectMeta;
use tokio_util::io::ReaderStream;

use super::objects::{Objects, for_each, is_bare, unscheduled};
use crate::location::CHUNK_BYTES;
use crate::volume_transfer::{
    Lock, PlacementInputs, Transfers, node_of, point_to, reschedule, using,
};

const POLL: Duration = Duration::from_millis(250);
const POLL_MAX: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// For controllers to replace the pods of lost nodes. A claim that then has no pod is placed by its workloads' templates.
const REPLACEMENT_DELAY: Duration = Duration::from_secs(3);

pub(super) struct StagedVolumes {
    pub(super) dir: PathBuf,
    pub(super) transfers: Transfers,
    pub(super) objects: Objects,
    pub(super) events: EventRecorder,
}

/// The claim that a volume refers to, without its spec.
fn claim_of(reference: &ObjectReference) -> PersistentVolumeClaim {
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            namespace: reference.namespace.clone(),
            name: reference.name.clone(),
            ..ObjectMeta::default()
        },
        ..PersistentVolumeClaim::default()
    }
}

/// The node of the scheduled pod with the most claims. Every claim of that pod then gets the same result.
fn scheduled_node(pods: &[Pod], is_eligible: impl Fn(&str) -> bool) -> Option<String> {
    let scheduled = pods.iter().filter(|pod| {
        pod.metadata.deletion_timestamp.is_none() && node_of(pod).is_some_and(|n| is_eligible(n))
    });
    let claims = |pod: &&Pod| pod.spec.as_ref().map(|spec| pod_claims("", spec).len());
    scheduled.max_by_key(claims).and_then(node_of).cloned()
}

impl StagedVolumes {
    /// Returns when no volume is staged. `pods_deleted` is set when the pods of lost nodes have been deleted.
    pub(super) async fn run(&self, pods_deleted: &OnceLock<Instant>) {
        let mut waiting = Backoff::new(POLL, POLL_MAX);
        let mut failing = Backoff::new(POLL, RETRY_MAX);
        loop {
            let is_settled = pods_deleted
                .get()
                .is_some_and(|at| at.elapsed() >= REPLACEMENT_DELAY);
            let pause = match Box::pin(self.round(is_settled)).await {
                Ok(true) => return,
                Ok(false) => waiting.next_delay(),
                Err(error) => {
                    tracing::warn!("{}; trying again", describe::sentence(&error));
                    failing.next_delay()
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Whether all is done.
    async fn round(&self, is_settled: bool) -> anyhow::Result<bool> {
        let unreadable = || format!("cannot read {}", self.dir.display());
        let mut names = Vec::new();
        match std::fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
            entries => {
                for entry in entries.with_context(unreadable)? {
                    names.extend(entry.with_context(unreadable)?.file_name().into_string());
                }
            }
        }
        if names.is_empty() {
            std::fs::remove_dir(&self.dir).with_context(unreadable)?;
            return Ok(true);
        }
        let reconnected = &self.objects.reconnected().await?;
        let restored = for_each(names, |name| async move {
            let is_done = Box::pin(self.advance(&name, reconnected, is_settled)).await;
            if is_done.with_context(|| format!("cannot restore the PersistentVolume {name}"))? {
                tokio::fs::remove_file(self.dir.join(name)).await?;
            }
            Ok(())
        });
        restored.await.map(|()| false)
    }

    /// Takes the next step for a volume. Returns whether its staged files are no longer needed.
    async fn advance(
        &self,
        name: &str,
        reconnected: &BTreeSet<String>,
        is_settled: bool,
    ) -> anyhow::Result<bool> {
        let client = &self.objects.client;
        let volume = Api::<PersistentVolume>::all(client.clone())
            .get_opt(name)
            .await?;
        let Some((source, volume)) =
            volume.and_then(|one| Some((Directory::of(&one)?, Box::new(one))))
        else {
            return Ok(true);
        };
        let spec = volume.spec.as_ref();
        let is_pinned = spec.is_some_and(|spec| spec.node_affinity.is_some());
        let reference = spec
            .and_then(|spec| spec.claim_ref.clone())
            .unwrap_or_default();
        let claim = Box::new(claim_of(&reference));
        let node = Api::<Node>::all(client.clone())
            .get_opt(&source.node)
            .await?;
        let is_present = node.is_some();
        let node = if is_present && reconnected.contains(&source.node) {
            source.node.clone()
        } else if is_pinned {
            if !is_present {
                let lock = Lock::acquire(client, &volume).await?;
                let unpin = |volume: &mut PersistentVolume| {
                    volume.spec.get_or_insert_default().node_affinity = None;
                    set_created(volume);
                };
                lock.during(lock.update(&unpin)).await?;
            }
            return Ok(false);
        } else {
            match self.choose(&claim, reconnected, is_settled).await? {
                Some(node) => node,
                None => return Ok(false),
            }
        };
        let target = self.transfers.free_directory(&source, &node).await?;
        if self.transfers.nodes.status(&target).await? == Status::Missing {
            Box::pin(self.fill(&volume, target)).await?;
            let message =
                format!("The volume's files were restored from the backup on the node {node}");
            tracing::info!(volume = name, node, "restored a volume");
            (self.events).event(&reference, EventType::Normal, "VolumeRestored", message);
        } else if !is_pinned {
            let lock = Lock::acquire(client, &volume).await?;
            let pin = |volume: &mut PersistentVolume| point_to(volume, &target);
            lock.during(lock.update(&pin)).await?;
        }
        Box::pin(self.gather_pods(&claim, &node)).await?;
        Ok(true)
    }

    async fn choose(
        &self,
        claim: &PersistentVolumeClaim,
        reconnected: &BTreeSet<String>,
        is_settled: bool,
    ) -> anyhow::Result<Option<String>> {
        let is_eligible = |node: &str| reconnected.contains(node);
        let pods = using(&self.objects.client, claim).await?;
        if !pods.is_empty() || !is_settled {
            return Ok(scheduled_node(&pods, is_eligible));
        }
        let survey = PlacementInputs::read(&self.objects.client, claim).await?;
        Ok(survey.choose(is_eligible).filter(|_| !survey.expects_pod()))
    }

    async fn fill(&self, volume: &PersistentVolume, target: Directory) -> anyhow::Result<()> {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        let file = tokio::fs::File::open(self.dir.join(name)).await?;
        let archive = ReaderStream::with_capacity(file, CHUNK_BYTES).boxed();
        let upload = self
            .transfers
            .nodes
            .upload((volume, false), target, archive)
            .await?;
        let installed = async {
            let lock = Lock::acquire(&self.objects.client, volume).await?;
            lock.during(self.transfers.install(&lock, volume, &upload, false))
                .await
        };
        let installed = Box::pin(installed).await;
        if installed.is_err() {
            self.transfers.nodes.discard(&upload).await;
        }
        installed
    }

    /// Has the claim's pods on other nodes scheduled again.
    async fn gather_pods(&self, claim: &PersistentVolumeClaim, node: &str) -> anyhow::Result<()> {
        reschedule(&self.objects.client, claim, node).await?;
        let mut pods = using(&self.objects.client, claim).await?;
        pods.retain(|pod| is_bare(pod) && node_of(pod).is_some_and(|other| other != node));
        for_each(pods, |old| self.objects.recreate(unscheduled(&old), old)).await
    }
}
