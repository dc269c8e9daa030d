//! Moving the workloads of a restored cluster off the nodes that are gone.
//!
//! The node controller would not: it evicts nothing while most nodes are silent, and it replaces neither pods
//! without a controller nor volumes. Each object is recorded in the [`Marker`] before it is deleted, so that a
//! restart resumes the work.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_api::labels::NAMESPACE_NODE_LEASE;
use euston_api::volumes::{self, local_path_node};
use euston_client::{Backoff, errors};
use euston_tls::files::{self, Access};
use futures::StreamExt;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{
    DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions,
};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::output;

const POLL: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The least time that a node with the restored server's own name has to start.
const OWN_NODE_GRACE: Duration = Duration::from_secs(30);
/// Objects deleted or recreated concurrently.
const CONCURRENCY: usize = 16;

/// A file in a restored data directory.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Marker {
    pub(super) source: String,
    server: String,
    /// Every later revision was written after the restore.
    pub(super) revision: u64,
    node_grace_seconds: u64,
    /// The running pods without a controller, as they were restored.
    bare_pods: Option<Vec<Pod>>,
    lost_nodes: Option<BTreeSet<String>>,
    /// The claims whose volumes are on lost nodes.
    claims: Option<Vec<PersistentVolumeClaim>>,
    done: bool,
}

impl Marker {
    pub(super) const FILE: &str = "restored.json";

    pub(super) fn new(source: &str, server: &str, node_grace: Duration) -> Self {
        Self {
            source: source.to_owned(),
            server: server.to_owned(),
            revision: 0,
            node_grace_seconds: node_grace.as_secs(),
            bare_pods: None,
            lost_nodes: None,
            claims: None,
            done: false,
        }
    }

    pub(super) fn read(dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = dir.join(Self::FILE);
        let parsed = files::read(&path)?.map(|text| serde_json::from_str(&text));
        parsed
            .transpose()
            .with_context(|| format!("{} is damaged", path.display()))
    }

    pub(super) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string(self)?;
        Ok(files::write(&dir.join(Self::FILE), &text, Access::Owner)?)
    }
}

pub(crate) struct Recovery {
    dir: PathBuf,
    marker: Marker,
    client: Client,
    started: Instant,
}

impl Recovery {
    /// The work that a restore has left in the data directory `dir`.
    pub(crate) fn pending(dir: &Path, client: Client) -> anyhow::Result<Option<Self>> {
        let marker = Marker::read(dir)?.filter(|marker| !marker.done);
        Ok(marker.map(|marker| Self {
            dir: dir.to_owned(),
            marker,
            client,
            started: Instant::now(),
        }))
    }

    /// Retries until all is done.
    pub(crate) async fn run(mut self) {
        let mut pause = Backoff::new(POLL, RETRY_MAX);
        while let Err(error) = Box::pin(self.attempt()).await {
            let why = output::sentence(&error);
            tracing::warn!("cannot move all pods off the lost nodes yet; trying again: {why}");
            tokio::time::sleep(pause.next_delay()).await;
        }
    }

    async fn attempt(&mut self) -> anyhow::Result<()> {
        if self.marker.bare_pods.is_none() {
            let pods = self.list::<Pod>().await?.into_iter();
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
            let nodes: Api<Node> = Api::all(self.client.clone());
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
        let claims = for_each(claims, |old| self.recreate(unbound(&old), old)).await;
        let mut pods = self.list::<Pod>().await?;
        pods.retain(|pod| is_on_lost(pod) && !has_ended(pod));
        let deleted = for_each(pods, |pod| self.delete(pod)).await;
        let mut bare = self.marker.bare_pods.clone().unwrap_or_default();
        bare.retain(is_on_lost);
        let recreated = for_each(bare, |old| self.recreate(unscheduled(&old), old)).await;
        claims.and(deleted).and(recreated)?;
        self.marker.done = true;
        (self.marker.bare_pods, self.marker.claims) = (Some(Vec::new()), Some(Vec::new()));
        self.marker.write(&self.dir)
    }

    /// The restored nodes that have not renewed their lease when the grace period ends.
    async fn wait_for_nodes(&self) -> anyhow::Result<BTreeSet<String>> {
        let grace = Duration::from_secs(self.marker.node_grace_seconds);
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), NAMESPACE_NODE_LEASE);
        let is_renewed = |lease: &&Lease| {
            let version = lease
                .resource_version()
                .and_then(|text| text.parse::<u64>().ok());
            version.is_some_and(|version| version > self.marker.revision)
        };
        let nodes = self.list::<Node>().await?;
        let mut silent: BTreeSet<String> = nodes.iter().map(Node::name_any).collect();
        loop {
            let waited = self.started.elapsed();
            for lease in leases
                .list(&ListParams::default())
                .await?
                .iter()
                .filter(is_renewed)
            {
                silent.remove(&lease.name_any());
            }
            let own_is_starting = silent.contains(&self.marker.server) && waited < OWN_NODE_GRACE;
            if silent.is_empty() || (waited >= grace && !own_is_starting) {
                return Ok(silent);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Marks the local volumes of `lost` nodes to be retained, in case a node returns, and returns their claims.
    async fn retain_volumes(
        &self,
        lost: &BTreeSet<String>,
    ) -> anyhow::Result<Vec<PersistentVolumeClaim>> {
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        let retain = Patch::Merge(json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
        let mut stranded = self.list::<PersistentVolume>().await?;
        stranded.retain(|volume| local_path_node(volume).is_some_and(|node| lost.contains(node)));
        let mut claims = Vec::new();
        for claim in self.list::<PersistentVolumeClaim>().await? {
            let Some(volume) = stranded
                .iter()
                .find(|volume| volumes::is_for(volume, &claim))
            else {
                continue;
            };
            // The claim of an ephemeral volume is replaced with its pod.
            let is_ephemeral = claim
                .owner_references()
                .iter()
                .any(|owner| owner.kind == "Pod");
            if is_ephemeral || claim.metadata.deletion_timestamp.is_some() {
                continue;
            }
            let name = volume.name_any();
            api.patch(&name, &PatchParams::default(), &retain).await?;
            tracing::warn!(
                "the claim {} gets an empty volume; its PersistentVolume {name} is on a lost node, and is retained",
                describe(&claim)
            );
            claims.push(claim);
        }
        Ok(claims)
    }

    async fn list<K: Object>(&self) -> anyhow::Result<Vec<K>> {
        let all = Api::<K>::all(self.client.clone());
        Ok(all.list(&ListParams::default()).await?.items)
    }

    fn api_of<K: Object<Scope = NamespaceResourceScope>>(&self, object: &K) -> Api<K> {
        Api::namespaced(self.client.clone(), &object.namespace().unwrap_or_default())
    }

    /// Deletes this very object without a grace period.
    async fn delete<K: Object<Scope = NamespaceResourceScope>>(
        &self,
        object: K,
    ) -> anyhow::Result<()> {
        let params = DeleteParams::default()
            .grace_period(0)
            .preconditions(Preconditions {
                uid: object.uid(),
                resource_version: None,
            });
        let deleted = self
            .api_of(&object)
            .delete(&object.name_any(), &params)
            .await;
        unless_gone(deleted).with_context(|| format!("cannot delete {}", describe(&object)))
    }

    /// Replaces `old` with `new` of the same name, unless a controller has done so.
    async fn recreate<K: Object<Scope = NamespaceResourceScope>>(
        &self,
        new: K,
        old: K,
    ) -> anyhow::Result<()> {
        let (api, name, uid) = (self.api_of(&old), old.name_any(), old.uid());
        self.delete(old).await?;
        if let Some(present) = api.get_opt(&name).await? {
            if present.uid() != uid {
                return Ok(());
            }
            // The finalizers would wait for the lost node. `new` has them again.
            let patch = json!({"metadata": {"resourceVersion": present.resource_version(), "finalizers": null}});
            unless_gone(
                api.patch(&name, &PatchParams::default(), &Patch::Merge(patch))
                    .await,
            )?;
        }
        match api.create(&PostParams::default(), &new).await {
            Err(error) if errors::is_already_exists(&error) => {
                let is_replaced = api.get(&name).await?.uid() != uid;
                ensure!(is_replaced, "{} is not deleted yet", describe(&new));
                Ok(())
            }
            Err(error) if errors::is_namespace_terminating(&error) => Ok(()),
            created => {
                unless_gone(created).with_context(|| format!("cannot create {}", describe(&new)))
            }
        }
    }
}

trait Object: Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned {}

impl<K: Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned> Object for K {}

/// Runs `action` on all items, and returns the first error.
async fn for_each<T, F: Future<Output = anyhow::Result<()>>>(
    items: Vec<T>,
    action: impl Fn(T) -> F,
) -> anyhow::Result<()> {
    let results = futures::stream::iter(items)
        .map(action)
        .buffer_unordered(CONCURRENCY);
    results.collect::<Vec<_>>().await.into_iter().collect()
}

/// Accepts that the object is gone or has been replaced.
fn unless_gone<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(error) if errors::is_not_found(&error) || errors::is_conflict(&error) => Ok(()),
        result => result.map(drop),
    }
}

fn describe(object: &impl Resource) -> String {
    format!(
        "{}/{}",
        object.namespace().unwrap_or_default(),
        object.name_any()
    )
}

fn node_of(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

fn has_ended(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

fn is_bare(pod: &Pod) -> bool {
    let has_controller = pod
        .owner_references()
        .iter()
        .any(|owner| owner.controller == Some(true));
    !has_controller && !has_ended(pod) && pod.metadata.deletion_timestamp.is_none()
}

/// The metadata that a client supplies.
fn fresh(meta: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        labels: meta.labels.clone(),
        annotations: meta.annotations.clone(),
        finalizers: meta.finalizers.clone(),
        owner_references: meta.owner_references.clone(),
        ..ObjectMeta::default()
    }
}

fn unscheduled(pod: &Pod) -> Pod {
    let mut spec = pod.spec.clone().unwrap_or_default();
    (spec.node_name, spec.ephemeral_containers) = (None, None);
    Pod {
        metadata: fresh(&pod.metadata),
        spec: Some(spec),
        status: None,
    }
}

fn unbound(claim: &PersistentVolumeClaim) -> PersistentVolumeClaim {
    let mut new = PersistentVolumeClaim {
        metadata: fresh(&claim.metadata),
        spec: claim.spec.clone(),
        status: None,
    };
    new.spec.get_or_insert_default().volume_name = None;
    let of_binding = [
        volumes::SELECTED_NODE,
        volumes::BIND_COMPLETED,
        volumes::BOUND_BY_CONTROLLER,
        volumes::PROVISIONER,
        volumes::PROVISIONER_BETA,
    ];
    new.annotations_mut()
        .retain(|name, _| !of_binding.contains(&name.as_str()));
    new
}
