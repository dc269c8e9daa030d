//! Moving the workloads of a restored cluster off the nodes that are gone.
//!
//! The node controller would not: it evicts nothing while most nodes are silent, and it replaces neither pods
//! without a controller nor volumes. Each object is recorded in the [`Marker`] before it is deleted, so that a
//! restart resumes the work.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use euston_api::local_path::is_ephemeral;
use euston_api::volumes::{self, local_path_node};
use euston_client::{Api, Backoff, EventRecorder, EventType, reference};
use euston_machine::describe;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;

use super::marker::Marker;
use super::objects::{Objects, describe, for_each, is_bare, unbound, unless_gone, unscheduled};
use crate::volume_transfer::{has_ended, node_of};

const POLL: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The least time that a node with the restored server's own name has to start.
const OWN_NODE_GRACE: Duration = Duration::from_secs(30);

pub(super) struct LostNodes {
    pub(super) dir: PathBuf,
    pub(super) marker: Marker,
    pub(super) objects: Objects,
    pub(super) events: EventRecorder,
    pub(super) started: Instant,
}

impl LostNodes {
    /// Retries until all is done.
    pub(super) async fn run(mut self) {
        let mut pause = Backoff::new(POLL, RETRY_MAX);
        while !self.marker.done
            && let Err(error) = Box::pin(self.attempt()).await
        {
            let why = describe::sentence(&error);
            tracing::warn!("cannot move all pods off the lost nodes yet; trying again: {why}");
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    async fn attempt(&mut self) -> anyhow::Result<()> {
        if self.marker.bare_pods.is_none() {
            let pods = self.objects.list::<Pod>().await?.into_iter();
            self.marker.bare_pods = Some(pods.filter(is_bare).collect());
            self.marker.write(&self.dir)?;
        }
        if self.marker.lost_nodes.is_none() {
            self.marker.lost_nodes = Some(self.wait_for_nodes().await?);
            self.marker.write(&self.dir)?;
        }
        let lost = self.marker.lost_nodes.clone().unwrap_or_default();
        if self.marker.claims.is_none() {
            // Once: a retry must not delete a node that has joined again.
            let nodes: Api<Node> = Api::all(self.objects.client.clone());
            for name in &lost {
                tracing::warn!(
                    "the node {name} has not reconnected after the restore, and is deleted"
                );
                unless_gone(nodes.delete(name, &DeleteParams::default()).await)?;
            }
            self.marker.claims = Some(self.retain_volumes(&lost).await?);
            self.marker.write(&self.dir)?;
        }
        let is_on_lost = |pod: &Pod| node_of(pod).is_some_and(|node| lost.contains(node));
        let claims = self.marker.claims.clone().unwrap_or_default();
        let claims = for_each(claims, |old| self.start_empty(old)).await;
        let mut pods = self.objects.list::<Pod>().await?;
        pods.retain(|pod| is_on_lost(pod) && !has_ended(pod));
        let deleted = for_each(pods, |pod| self.objects.delete(pod)).await;
        let mut bare = self.marker.bare_pods.clone().unwrap_or_default();
        bare.retain(is_on_lost);
        let recreated = for_each(bare, |old| self.objects.recreate(unscheduled(&old), old)).await;
        claims.and(deleted).and(recreated)?;
        (self.marker.bare_pods, self.marker.claims) = (Some(Vec::new()), Some(Vec::new()));
        self.marker.done = true;
        let written = self.marker.write(&self.dir);
        self.marker.done = written.is_ok();
        written
    }

    /// The restored nodes that have not renewed their lease when the grace period ends.
    async fn wait_for_nodes(&self) -> anyhow::Result<BTreeSet<String>> {
        let grace = Duration::from_secs(self.marker.node_grace_seconds);
        let nodes = self.objects.list::<Node>().await?;
        let mut silent: BTreeSet<String> = nodes.iter().map(Node::name_any).collect();
        loop {
            let waited = self.started.elapsed();
            silent = &silent - &self.objects.reconnected().await?;
            let own_is_starting = silent.contains(&self.marker.server) && waited < OWN_NODE_GRACE;
            if silent.is_empty() || (waited >= grace && !own_is_starting) {
                return Ok(silent);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the claims on `lost` nodes that the backup leaves out on purpose. Their volumes are marked to be retained, in
    /// case a node returns.
    async fn retain_volumes(
        &self,
        lost: &BTreeSet<String>,
    ) -> anyhow::Result<Vec<PersistentVolumeClaim>> {
        let api: Api<PersistentVolume> = Api::all(self.objects.client.clone());
        let retain = Patch::Merge(json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
        let mut stranded = self.objects.list::<PersistentVolume>().await?;
        stranded.retain(|volume| local_path_node(volume).is_some_and(|node| lost.contains(node)));
        let mut claims = Vec::new();
        for claim in self.objects.list::<PersistentVolumeClaim>().await? {
            let Some(volume) = stranded
                .iter()
                .find(|volume| volumes::is_for(volume, &claim))
            else {
                continue;
            };
            let name = volume.name_any();
            // The claim of an ephemeral volume is replaced with its pod.
            let is_leaving = is_ephemeral(&claim) || claim.metadata.deletion_timestamp.is_some();
            if is_leaving || self.marker.saved.contains(&name) {
                continue;
            }
            if self.marker.missing.contains(&name) {
                let message = "is on a lost node, and the backup could not read its files. Its pods wait: bring the node back, \
                    run `euston volume import` with an older backup, or delete the claim";
                self.warn(&claim, "VolumeUnavailable", message);
                continue;
            }
            api.patch(&name, &PatchParams::default(), &retain).await?;
            claims.push(claim);
        }
        Ok(claims)
    }

    /// Gives a claim whose files are not in the backup a new volume.
    async fn start_empty(&self, old: PersistentVolumeClaim) -> anyhow::Result<()> {
        let volume = old.spec.as_ref().and_then(|spec| spec.volume_name.clone());
        let (namespace, name) = (old.namespace().unwrap_or_default(), old.name_any());
        self.objects.recreate(unbound(&old), old).await?;
        let api = Api::namespaced(self.objects.client.clone(), &namespace);
        if let Some(claim) = api.get_opt(&name).await? {
            let message = format!(
                "gets an empty volume: its node is lost, and the backup does not have its files. The PersistentVolume {} is retained",
                volume.unwrap_or_default()
            );
            self.warn(&claim, "VolumeReplaced", &message);
        }
        Ok(())
    }

    fn warn(&self, claim: &PersistentVolumeClaim, reason: &str, predicate: &str) {
        let message = format!("the claim {} {predicate}", describe(claim));
        tracing::warn!("{message}");
        (self.events).event(&reference(claim), EventType::Warning, reason, message);
    }
}
