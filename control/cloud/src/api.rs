//! What the controller needs of the Kubernetes API. The simulation has a second implementation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use euston_api::labels::{NAMESPACE_NODE_LEASE, NAMESPACE_SYSTEM};
use euston_api::local_path::is_ephemeral;
use euston_client::{Api, EventRecorder, Informer, Selection, errors, without_managed_fields};
use euston_join::tokens;
use euston_scheduler::Profile;
use euston_scheduler::simulation::{Simulation, Volumes};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Client;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::autoscaler::{self, Input, Plan, Snapshot};
use crate::load::Sample;
use crate::nodes::{self, Nodes};
use crate::notice::Notice;
use crate::pool::{DEFINITION, NodePool};

/// The source of this crate's events.
pub(crate) const COMPONENT: &str = "cloud-controller";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How a new node reaches the cluster.
pub struct JoinTarget {
    /// The servers, as `https://HOST:PORT`.
    pub servers: Vec<String>,
    /// The CA of their certificates.
    pub ca_pem: String,
}

/// A request that failed, as a sentence. Every such request is repeated by a later round.
pub(crate) type Result<T> = std::result::Result<T, String>;

/// Reads that are `async` are consistent; the others come from informers, which may be behind.
#[async_trait]
pub(crate) trait Cluster: Send + Sync {
    fn now(&self) -> Timestamp;
    /// Returns when a pool, a node or a pending pod has changed since the previous call.
    async fn changed(&self);
    fn nodes(&self) -> Nodes;
    fn record(&self, notice: Notice);
    async fn plan(&self, nodes: Nodes, input: Input) -> Result<Plan>;

    /// The store's revision.
    async fn revision(&self) -> Result<u64>;
    async fn pools(&self) -> Result<Vec<NodePool>>;
    /// Both writes fail if the pool has changed since it was read.
    async fn write_status(&self, pool: &NodePool) -> Result<NodePool>;
    async fn write_finalizers(&self, pool: &NodePool, finalizers: Vec<String>) -> Result<NodePool>;

    async fn node(&self, name: &str) -> Result<Option<Node>>;
    async fn pods_on(&self, node: &str) -> Result<Vec<Pod>>;
    /// A PersistentVolume, in any phase, whose data is on the node. Ephemeral volumes do not count.
    async fn volume_on(&self, node: &str) -> Result<Option<String>>;
    /// Applies a merge patch, to the status if the patch has one.
    async fn patch_node(&self, name: &str, patch: Value) -> Result<()>;
    /// Deletes the Node, its Lease and its machine's credentials.
    async fn delete_node(&self, name: &str) -> Result<()>;
    async fn evict(&self, pod: &Pod) -> Result<()>;
    async fn sample(&self, node: &str, with_pods: bool) -> Result<Sample>;

    /// A token for one node, and the servers to use it with.
    async fn issue_token(&self, node: &str, ttl: Duration) -> Result<(String, Vec<String>)>;
    async fn revoke_tokens(&self, node: &str) -> Result<()>;
    /// Lets a node whose credential the store lacks renew its certificate.
    async fn adopt_name(&self, node: &str) -> Result<()>;
}

/// Runs a request under a timeout.
pub(crate) async fn request<T, E: ToString>(
    call: impl Future<Output = std::result::Result<T, E>>,
) -> Result<T> {
    match tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(call)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!(
            "no response from the API within {REQUEST_TIMEOUT:?}"
        )),
    }
}

fn unless_gone<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(error) if !errors::is_not_found(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Installs or upgrades the NodePool kind, and returns the cluster's ID. That is the UID of `kube-system`, which a restore keeps.
pub(crate) async fn prepare(client: &Client) -> Result<String> {
    let mut wanted: CustomResourceDefinition =
        serde_json::from_str(DEFINITION).map_err(|error| error.to_string())?;
    let (api, params) = (
        Api::<CustomResourceDefinition>::all(client.clone()),
        PostParams::default(),
    );
    let name = wanted.metadata.name.clone().unwrap_or_default();
    match request(api.get_opt(&name)).await? {
        Some(current) => {
            wanted.metadata = current.metadata;
            request(api.replace(&name, &params, &wanted)).await?
        }
        None => request(api.create(&params, &wanted)).await?,
    };
    let namespace = request(Api::<Namespace>::all(client.clone()).get(NAMESPACE_SYSTEM)).await?;
    namespace
        .metadata
        .uid
        .ok_or_else(|| "kube-system has no UID".to_owned())
}

/// The real API.
pub(crate) struct Live {
    client: Client,
    join: Arc<dyn Fn() -> JoinTarget + Send + Sync>,
    profiles: Vec<Profile>,
    events: EventRecorder,
    changed: Arc<Notify>,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    namespaces: Informer<Namespace>,
    daemon_sets: Informer<DaemonSet>,
    budgets: Informer<PodDisruptionBudget>,
    volumes: Arc<Volumes>,
    /// Only reports changes: decisions use a consistent read.
    pools: Informer<NodePool>,
}

impl Live {
    /// Starts the informers and waits for their lists. `None` on shutdown.
    pub(crate) async fn start(
        client: Client,
        pods: Informer<Pod>,
        join: Arc<dyn Fn() -> JoinTarget + Send + Sync>,
        profiles: Vec<Profile>,
        stop: &CancellationToken,
    ) -> Option<Self> {
        let follow = without_managed_fields(&client);
        let live = Self {
            join,
            profiles,
            events: EventRecorder::new(client.clone(), COMPONENT, None),
            changed: Arc::default(),
            nodes: Informer::start(follow.clone(), Selection::all(), stop.clone()),
            namespaces: Informer::start(follow.clone(), Selection::all(), stop.clone()),
            daemon_sets: Informer::start(follow.clone(), Selection::all(), stop.clone()),
            budgets: Informer::start(follow.clone(), Selection::all(), stop.clone()),
            pools: Informer::start(follow.clone(), Selection::all(), stop.clone()),
            volumes: Arc::new(Volumes::start(&follow, pods.clone(), stop)),
            pods,
            client,
        };
        let changed = live.changed.clone();
        live.pools.on_change(move |_| changed.notify_one());
        let changed = live.changed.clone();
        live.nodes.on_change(move |delta| {
            let state = |node: &Arc<Node>| {
                (
                    nodes::is_ready(node),
                    node.spec.clone(),
                    nodes::addresses(node).len(),
                )
            };
            if delta.old.map(state) != delta.new.map(state) {
                changed.notify_one();
            }
        });
        // The scheduler gives a pod its first condition when it finds no node.
        let changed = live.changed.clone();
        live.pods.on_change(move |delta| {
            let has_condition = |pod: &Pod| {
                pod.status
                    .as_ref()
                    .is_some_and(|status| status.conditions.is_some())
            };
            if delta
                .new
                .is_some_and(|pod| Simulation::node_of(pod).is_none() && has_condition(pod))
            {
                changed.notify_one();
            }
        });
        let synced = live.pods.synced().await
            && live.nodes.synced().await
            && live.namespaces.synced().await
            && live.daemon_sets.synced().await
            && live.budgets.synced().await
            && live.volumes.synced().await;
        synced.then_some(live)
    }

    pub(crate) fn node_informer(&self) -> Informer<Node> {
        self.nodes.clone()
    }

    /// The first of `volumes` that has lasting data on the node.
    async fn first_on(
        &self,
        node: &str,
        volumes: Vec<Arc<PersistentVolume>>,
    ) -> Result<Option<String>> {
        for volume in volumes {
            if !nodes::holding(&volume).any(|name| name == node) {
                continue;
            }
            let spec = volume.spec.clone().unwrap_or_default();
            let reference = spec.claim_ref.unwrap_or_default();
            if spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete")
                && let (Some(namespace), Some(name)) = (&reference.namespace, &reference.name)
            {
                let api = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), namespace);
                let claim = request(api.get_opt(name)).await?;
                if claim.is_some_and(|one| one.metadata.uid == reference.uid && is_ephemeral(&one))
                {
                    continue;
                }
            }
            return Ok(volume.metadata.name.clone());
        }
        Ok(None)
    }

    async fn proxy(&self, node: &str, path: &str) -> Result<String> {
        let get = http::Request::get(format!("/api/v1/nodes/{node}/proxy/{path}")).body(Vec::new());
        let get = self
            .client
            .request_text(get.map_err(|error| error.to_string())?);
        let response = tokio::time::timeout(SAMPLE_TIMEOUT, request(get)).await;
        response.map_err(|error| error.to_string())?
    }
}

#[async_trait]
impl Cluster for Live {
    fn now(&self) -> Timestamp {
        euston_clock::now()
    }

    async fn changed(&self) {
        self.changed.notified().await;
    }

    fn nodes(&self) -> Nodes {
        let nodes = self.nodes.list().into_iter();
        nodes
            .map(|node| (node.metadata.name.clone().unwrap_or_default(), node))
            .collect()
    }

    fn record(&self, notice: Notice) {
        self.events
            .event(&notice.about, notice.type_, notice.reason, notice.message);
    }

    async fn plan(&self, nodes: Nodes, input: Input) -> Result<Plan> {
        let (started, volumes) = (Instant::now(), self.volumes.clone());
        let snapshot = Snapshot {
            nodes,
            pods: self.pods.list(),
            namespaces: self.namespaces.list(),
            daemon_sets: self.daemon_sets.list(),
            budgets: self.budgets.list(),
            volumes: volumes.list(),
            demands: Some(Arc::new(move |pod| volumes.demand(pod))),
            profiles: self.profiles.clone(),
        };
        let planned =
            tokio::task::spawn_blocking(move || autoscaler::plan(&snapshot, &input)).await;
        let plan = planned.map_err(|error| error.to_string())?;
        Ok(Plan {
            took: started.elapsed(),
            ..plan
        })
    }

    async fn revision(&self) -> Result<u64> {
        let api = Api::<NodePool>::all(self.client.clone());
        let list = request(api.list(&ListParams::default())).await?;
        let version = list.metadata.resource_version.unwrap_or_default();
        version
            .parse()
            .map_err(|_| format!("invalid resourceVersion {version:?}"))
    }

    async fn pools(&self) -> Result<Vec<NodePool>> {
        let api = Api::<NodePool>::all(self.client.clone());
        Ok(request(api.list(&ListParams::default())).await?.items)
    }

    async fn write_status(&self, pool: &NodePool) -> Result<NodePool> {
        // A merge patch keeps the keys of a map that it omits, so the status is replaced.
        let body = json!({
            "apiVersion": "cloud.euston.dev/v1", "kind": "NodePool",
            "metadata": {"name": pool.name(), "resourceVersion": pool.metadata.resource_version},
            "status": pool.status,
        });
        let put = kube::core::Request::new("/apis/cloud.euston.dev/v1/nodepools");
        let put = put.replace_subresource(
            "status",
            pool.name(),
            &PostParams::default(),
            body.to_string().into_bytes(),
        );
        request(self.client.request(put.map_err(|error| error.to_string())?)).await
    }

    async fn write_finalizers(&self, pool: &NodePool, finalizers: Vec<String>) -> Result<NodePool> {
        let metadata =
            json!({"resourceVersion": pool.metadata.resource_version, "finalizers": finalizers});
        let (api, patch) = (
            Api::<NodePool>::all(self.client.clone()),
            Patch::Merge(json!({"metadata": metadata})),
        );
        request(api.patch(pool.name(), &PatchParams::default(), &patch)).await
    }

    async fn node(&self, name: &str) -> Result<Option<Node>> {
        request(Api::<Node>::all(self.client.clone()).get_opt(name)).await
    }

    async fn pods_on(&self, node: &str) -> Result<Vec<Pod>> {
        let params = ListParams::default().fields(&format!("spec.nodeName={node}"));
        Ok(request(Api::<Pod>::all(self.client.clone()).list(&params))
            .await?
            .items)
    }

    async fn volume_on(&self, node: &str) -> Result<Option<String>> {
        // A kept machine is checked in every round, for which the informer suffices.
        if let Some(name) = self.first_on(node, self.volumes.list()).await? {
            return Ok(Some(name));
        }
        let api = Api::<PersistentVolume>::all(self.client.clone());
        let listed = request(api.list(&ListParams::default())).await?.items;
        let listed = listed.into_iter().map(Arc::new).collect();
        self.first_on(node, listed).await
    }

    async fn patch_node(&self, name: &str, patch: Value) -> Result<()> {
        let (api, params) = (
            Api::<Node>::all(self.client.clone()),
            PatchParams::default(),
        );
        match patch.get("status") {
            Some(_) => request(api.patch_status(name, &params, &Patch::Merge(patch)))
                .await
                .map(drop),
            None => request(api.patch(name, &params, &Patch::Merge(patch)))
                .await
                .map(drop),
        }
    }

    async fn delete_node(&self, name: &str) -> Result<()> {
        let (client, params) = (&self.client, DeleteParams::default());
        request(async {
            euston_join::release_node_name(client, name).await?;
            unless_gone(
                Api::<Lease>::namespaced(client.clone(), NAMESPACE_NODE_LEASE)
                    .delete(name, &params)
                    .await,
            )?;
            unless_gone(Api::<Node>::all(client.clone()).delete(name, &params).await)
        })
        .await
    }

    async fn evict(&self, pod: &Pod) -> Result<()> {
        let key = euston_client::ObjectKey::of(&pod.metadata);
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": &*key.name},
            "deleteOptions": {"preconditions": {"uid": pod.metadata.uid}},
        });
        let api = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        request(async {
            let params = PostParams::default();
            unless_gone::<Value>(
                api.create_subresource("eviction", &key.name, &params, &eviction)
                    .await,
            )
        })
        .await
    }

    async fn sample(&self, node: &str, with_pods: bool) -> Result<Sample> {
        let summary = if with_pods {
            Some(self.proxy(node, "stats/summary").await?)
        } else {
            None
        };
        let mut sample = Sample::parse(&self.proxy(node, "metrics").await?)
            .ok_or("the metrics are incomplete")?;
        if let Some(summary) = summary {
            sample
                .add_pods(&summary)
                .map_err(|error| error.to_string())?;
        }
        Ok(sample)
    }

    async fn issue_token(&self, node: &str, ttl: Duration) -> Result<(String, Vec<String>)> {
        let target = (self.join)();
        let token = request(tokens::create_for_node(
            &self.client,
            node,
            ttl,
            &target.ca_pem,
            self.now(),
        ))
        .await?;
        Ok((token.to_string(), target.servers))
    }

    async fn adopt_name(&self, node: &str) -> Result<()> {
        request(async {
            match euston_join::adopt_node_name(&self.client, node).await {
                Err(error) if errors::is_already_exists(&error) => Ok(()),
                adopted => adopted,
            }
        })
        .await
    }

    async fn revoke_tokens(&self, node: &str) -> Result<()> {
        request(tokens::delete_for_node(&self.client, node)).await
    }
}
