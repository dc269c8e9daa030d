//! This agent's Node object and its lease.
//!
//! [`extended`] has the node's extended resources, and [`exclusive`] the check for a second agent with its identity.

pub(crate) mod exclusive;
pub(crate) mod extended;

use crate::addresses::PodAddresses;
use crate::config::{AgentConfig, Capacity};
use crate::health::{Health, TransitionTimes, WatchCheck};
use crate::heartbeat::HeartbeatClient;
use crate::images::Images;
use crate::node::exclusive::Exclusivity;
use crate::pod::bound::BoundPod;
use euston_api::ingress::GATEWAY_PORTS;
use euston_client::{Api, Informer, ObjectKey, errors, revision_of};
use euston_heartbeat::HEARTBEAT_ANNOTATION;
use euston_network::ServiceTable;
use euston_platform::machine;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node as ApiNode;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The version that a node reports: the Kubernetes API's and Euston's.
const KUBELET_VERSION: &str = concat!("v1.37.0+euston-", env!("CARGO_PKG_VERSION"));
const RUNTIME_VERSION: &str = "wasmtime://48.0.12";
/// Leases are renewed this often and are good for four times that, as a kubelet's.
pub(crate) const LEASE_EVERY: Duration = Duration::from_secs(10);
pub(crate) const LEASE_SECONDS: i32 = 40;
pub(crate) const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The status is written again this often although nothing changed.
pub(crate) const STATUS_EVERY: Duration = Duration::from_secs(300);
/// The delay between an image pull and the status that lists it, since more pulls usually follow.
const IMAGES_PAUSE: Duration = Duration::from_secs(1);
/// The resource that a command uses one of for as long as it runs: a sandbox. Pods that ask for it are placed by what is
/// left.
const COMMANDS: &str = "euston.dev/commands";
/// Tells a cloud-controller-manager which of the instance's addresses the node uses.
const PROVIDED_NODE_IP: &str = "alpha.kubernetes.io/provided-node-ip";
/// After a request to the API server failed.
pub(crate) const RETRY: Duration = Duration::from_millis(500);
/// The timeout of a request to the API server.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// More revisions than a cluster writes between two renewals of a lease, and far fewer than a recovery skips.
const REVISIONS_PER_RENEWAL_MAX: u64 = 1_000_000;

/// How long a start waits for the pods that the last stop withdrew, before it reports the node Ready.
const RESUME_MAX: Duration = Duration::from_secs(10);
/// For the announcement of a stop, which may have to wait for an election. Three times the heartbeat latency is added.
const ANNOUNCE_MAX: Duration = Duration::from_secs(5);

/// What this agent's Node object and its lease are made from.
pub(crate) struct LocalNode {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) capacity: Capacity,
    pub(crate) host_ip: String,
    /// The ports of its gateway, as the annotation spells them.
    pub(crate) gateway: String,
    /// Sandboxes that commands may hold.
    pub(crate) command_slots: u32,
    pub(crate) images: Images,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) heartbeat: Arc<HeartbeatClient>,
    pub(crate) addresses: Arc<PodAddresses>,
    pub(crate) table: Arc<ServiceTable>,
    pub(crate) exclusivity: Exclusivity,
    pub(crate) shutdown: CancellationToken,
}

/// Keeps the Node object and its lease until shutdown. `interrupted` tells since when one of the node's watches has been down.
pub(crate) async fn keep_registered(
    node: Arc<LocalNode>,
    pods: Informer<BoundPod>,
    interrupted: impl Fn() -> Option<Instant>,
) {
    let api: Api<ApiNode> = Api::all(node.config.client.clone());
    let work = async {
        let times = Mutex::new(TransitionTimes::default());
        exclusive::confirm(&node).await;
        let registered = retry("register the node", || register(&node, &api, &times));
        tokio::join!(registered, resumed(&pods));
        if node.config.heartbeat.is_some() {
            // A node that is Ready before the leader has received its heartbeat would be marked
            // lost.
            let _ = timeout(REQUEST_TIMEOUT, node.heartbeat.heard()).await;
        }
        // Ready means that pods can run, and they need addresses.
        let mut images = node.images.changes();
        let mut health = node.health.subscribe();
        tokio::join!(renew_lease(&node, interrupted), async {
            loop {
                let now = *health.borrow_and_update();
                let write = || write_status(&node, &api, now, &times);
                // Another agent may have taken over while an attempt hung.
                retry_after("write the node's status", write, || {
                    exclusive::confirm(&node)
                })
                .await;
                tokio::select! {
                    changed = health.changed() => if changed.is_err() { return },
                    // Its sender lives as long as the node.
                    _ = images.changed() => tokio::time::sleep(IMAGES_PAUSE).await,
                    () = tokio::time::sleep(STATUS_EVERY) => {}
                }
                exclusive::confirm(&node).await;
            }
        });
    };
    tokio::select! {
        () = work => {}
        () = node.shutdown.cancelled() => {}
    }
}

/// Waits until the pods that the last stop withdrew are ready again. A rolling restart proceeds when the node is Ready, and
/// must not stop the next replica before this one serves.
async fn resumed(pods: &Informer<BoundPod>) {
    if !pods.synced().await {
        return;
    }
    let mut changes = pods.subscribe();
    let withdrawn = pods.list().into_iter().filter(|pod| pod.is_withdrawn());
    let mut waiting: Vec<_> = withdrawn.map(|pod| ObjectKey::of(&pod.metadata)).collect();
    let is_pending = |pod: Arc<BoundPod>| {
        !pod.is_ready() && !pod.has_ended() && pod.metadata.deletion_timestamp.is_none()
    };
    let ready = async {
        while let Some(key) = waiting.last() {
            if !pods.get_key(key).is_some_and(is_pending) {
                waiting.pop();
            } else if changes.next().await.is_none() {
                return;
            }
        }
    };
    // A pod that is slow to become ready must not keep the node from taking others.
    let _ = timeout(RESUME_MAX, ready).await;
}

/// Tells the API that the node stops, so that it gets no new pods and keeps those that it has. Does nothing the second
/// time.
pub(crate) async fn announce_stop(node: &LocalNode) {
    let first = |health: &mut Health| !std::mem::replace(&mut health.stopping, true);
    // The Node may be another agent's.
    if !node.health.send_if_modified(first) || !node.exclusivity.is_sole() {
        return;
    }
    let write = timeout(
        ANNOUNCE_MAX + 3 * node.heartbeat.latency(),
        write_stopping(node),
    );
    if node.heartbeat.offline().unless(Box::pin(write)).await != Some(Ok(())) {
        tracing::warn!("cannot announce the shutdown; the servers will treat the node as lost");
    }
}

/// Writes that the node is not Ready because it stops; retries until that succeeds.
async fn write_stopping(node: &LocalNode) {
    let api: Api<ApiNode> = Api::all(node.config.client.clone());
    let mut health = *node.health.borrow();
    health.stopping = true;
    let patch = json!({"status": {"conditions": [health.ready(&mut TransitionTimes::default(), Timestamp::now())]}});
    let (name, params) = (&node.config.node_name, PatchParams::default());
    let patch = Patch::Strategic(patch);
    retry("announce the shutdown", || async {
        match api.patch_status(name, &params, &patch).await {
            Err(error) if !errors::is_not_found(&error) => Err(error),
            _ => Ok(()),
        }
    })
    .await;
}

/// Tries until it works: without it the node is of no use, and the API server may just be starting.
async fn retry<T, F>(what: &'static str, attempt: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, kube::Error>>,
{
    retry_after(what, attempt, || std::future::ready(())).await
}

/// As [`retry`], and completes `check` before each further attempt.
async fn retry_after<T, F, C>(
    what: &'static str,
    mut attempt: impl FnMut() -> F,
    check: impl Fn() -> C,
) -> T
where
    F: Future<Output = Result<T, kube::Error>>,
    C: Future<Output = ()>,
{
    let mut quiet = false;
    loop {
        let error = match timeout(REQUEST_TIMEOUT, attempt()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {REQUEST_TIMEOUT:?}"),
        };
        if !quiet {
            tracing::warn!(%error, "cannot {what}; retrying");
            quiet = true;
        }
        tokio::time::sleep(RETRY).await;
        check().await;
    }
}

async fn register(
    node: &LocalNode,
    api: &Api<ApiNode>,
    times: &Mutex<TransitionTimes>,
) -> Result<(), kube::Error> {
    let name = &node.config.node_name;
    let mut labels = node.config.labels.clone();
    labels.insert("kubernetes.io/hostname".into(), name.clone());
    // Many charts still select nodes by the deprecated beta labels.
    for domain in ["kubernetes.io", "beta.kubernetes.io"] {
        labels.insert(format!("{domain}/arch"), architecture().into());
        labels.insert(format!("{domain}/os"), "linux".into());
    }
    // Null removes the value that an earlier agent with heartbeats has set.
    let beats = node.config.heartbeat.is_some().then_some("true");
    let provided = node.config.cloud_addresses.then_some(node.host_ip.as_str());
    let annotations = json!({(GATEWAY_PORTS): node.gateway, (HEARTBEAT_ANNOTATION): beats, (PROVIDED_NODE_IP): provided});
    let known: BTreeMap<&str, &str> = [
        (GATEWAY_PORTS, Some(node.gateway.as_str())),
        (HEARTBEAT_ANNOTATION, beats),
        (PROVIDED_NODE_IP, provided),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value?)))
    .collect();
    let object: ApiNode = euston_json::from_value(&json!({
        "metadata": {"name": name, "labels": labels, "annotations": known},
        "spec": {"taints": node.config.taints, "providerID": node.config.provider_id},
        "status": status(node, Health::default(), &mut TransitionTimes::default()),
    }))
    .map_err(kube::Error::SerdeError)?;
    let stored = match api.create(&PostParams::default(), &object).await {
        Ok(stored) => stored,
        Err(error) if errors::is_already_exists(&error) => {
            let patch =
                Patch::Merge(json!({"metadata": {"labels": labels, "annotations": annotations}}));
            api.patch(name, &PatchParams::default(), &patch).await?
        }
        Err(error) => return Err(error),
    };
    *times.lock() = TransitionTimes::of(&stored);
    // Later ranges come from the informer alone, which delivers them in order.
    if !node.health.borrow().has_range {
        node.addresses.take_range(&stored);
    }
    Ok(())
}

async fn write_status(
    node: &LocalNode,
    api: &Api<ApiNode>,
    health: Health,
    times: &Mutex<TransitionTimes>,
) -> Result<(), kube::Error> {
    let mut patch = status(node, health, &mut times.lock());
    // Merged by their type, of which there may be two. The kubelet does the same.
    if let Some(addresses) = patch["addresses"].as_array_mut() {
        addresses.push(json!({"$patch": "replace"}));
    }
    let fields = patch
        .as_object_mut()
        .filter(|_| node.config.cloud_addresses);
    let withheld = fields.and_then(|fields| fields.remove("addresses"));
    let patch = Patch::Strategic(json!({"status": patch}));
    let name = &node.config.node_name;
    let params = PatchParams::default();
    let stored = match api.patch_status(name, &params, &patch).await {
        // The Node was deleted, and its range with it. The change of health has the status written again.
        Err(error) if errors::is_not_found(&error) => {
            node.health.send_modify(|health| health.has_range = false);
            return register(node, api, times).await;
        }
        other => other?,
    };
    // Other nodes connect to this address, so it is restored even where a cloud controller owns the list.
    let mut listed = stored
        .status
        .iter()
        .flat_map(|s| s.addresses.iter().flatten());
    if let Some(addresses) = withheld
        && !listed.any(|one| one.type_ == "InternalIP" && one.address == node.host_ip)
    {
        let patch = Patch::Strategic(json!({"status": {"addresses": addresses}}));
        api.patch_status(name, &params, &patch).await?;
    }
    if let Some(patch) = extended::allocatable_patch(&stored) {
        api.patch_status(name, &params, &Patch::Strategic(patch))
            .await?;
    }
    Ok(())
}

pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn status(node: &LocalNode, health: Health, times: &mut TransitionTimes) -> Value {
    describe(&Description {
        name: &node.config.node_name,
        host_ip: &node.host_ip,
        more: &node.config.addresses()[1..],
        port: node.config.port,
        capacity: &node.capacity,
        commands: node.command_slots,
        conditions: health.conditions(times, Timestamp::now()),
        images: json!(node.images.shown()),
    })
}

/// The node-specific inputs of a node's status.
pub(crate) struct Description<'a> {
    pub(crate) name: &'a str,
    pub(crate) host_ip: &'a str,
    pub(crate) port: u16,
    pub(crate) capacity: &'a Capacity,
    /// Further addresses of the node.
    pub(crate) more: &'a [IpAddr],
    /// Sandboxes that commands may hold.
    pub(crate) commands: u32,
    pub(crate) conditions: Vec<Value>,
    pub(crate) images: Value,
}

pub(crate) fn describe(node: &Description<'_>) -> Value {
    let capacity = json!({
        "cpu": format!("{}m", node.capacity.cpu_millis),
        "memory": format!("{}Ki", node.capacity.memory_bytes / 1024),
        "ephemeral-storage": format!("{}Ki", node.capacity.storage_bytes / 1024),
        "pods": node.capacity.pods.to_string(),
        (COMMANDS): node.commands.to_string(),
    });
    let more = node.more.iter().map(ToString::to_string);
    let ips = std::iter::once(node.host_ip.to_owned()).chain(more);
    let mut addresses: Vec<Value> = ips
        .map(|ip| json!({"type": "InternalIP", "address": ip}))
        .collect();
    addresses.push(json!({"type": "Hostname", "address": node.name}));
    json!({
        "addresses": addresses,
        "capacity": capacity,
        "allocatable": capacity,
        "conditions": node.conditions,
        "images": node.images,
        "daemonEndpoints": {"kubeletEndpoint": {"Port": node.port}},
        "nodeInfo": {
            "architecture": architecture(),
            "operatingSystem": "linux",
            "bootID": machine::boot_id(),
            "machineID": machine::machine_id(),
            "systemUUID": machine::machine_id(),
            "kernelVersion": machine::kernel_version(),
            "osImage": "Euston",
            "containerRuntimeVersion": RUNTIME_VERSION,
            "kubeletVersion": KUBELET_VERSION,
            "kubeProxyVersion": "",
        },
    })
}

/// The current time, in the format of leases.
pub(crate) fn renew_time() -> String {
    Timestamp::now()
        .strftime("%Y-%m-%dT%H:%M:%S.%6fZ")
        .to_string()
}

/// Renews the node's lease; other tools read from it that the node lives.
async fn renew_lease(node: &LocalNode, interrupted: impl Fn() -> Option<Instant>) {
    let api: Api<Lease> = Api::namespaced(node.config.client.clone(), LEASE_NAMESPACE);
    let name = &node.config.node_name;
    let (mut previous, mut watches) = (None, WatchCheck::default());
    loop {
        let lease = retry("renew the node's lease", || async {
            let _renewing = node.exclusivity.lease.lock().await;
            let spec = json!({"holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": renew_time()});
            let patch = Patch::Merge(json!({"spec": spec}));
            let renewed = api.patch(name, &PatchParams::default(), &patch).await;
            // Heartbeats still succeed when the store is full, so only a write shows it.
            let full = matches!(&renewed, Err(kube::Error::Api(status)) if status.code == http::StatusCode::INSUFFICIENT_STORAGE);
            node.table.set_read_only(full);
            match renewed {
                Err(error) if errors::is_not_found(&error) => {
                    let lease = euston_json::from_value(&json!({"metadata": {"name": name}, "spec": spec}))
                        .map_err(kube::Error::SerdeError)?;
                    api.create(&PostParams::default(), &lease).await
                }
                other => other,
            }
        })
        .await;
        let cannot_watch = watches.renewed(interrupted());
        node.health.send_if_modified(|health| {
            std::mem::replace(&mut health.cannot_watch, cannot_watch) != cannot_watch
        });
        let revision = revision_of(&lease.metadata);
        if let Some((before, now)) = std::mem::replace(&mut previous, revision).zip(revision)
            && !(before..before.saturating_add(REVISIONS_PER_RENEWAL_MAX)).contains(&now)
        {
            // After a recovery the Node may be outdated or missing, although the heartbeats have hardly paused.
            node.health.send_modify(|_| {});
        }
        tokio::time::sleep(LEASE_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reported_runtime_is_the_locked_one() {
        let version = super::RUNTIME_VERSION.trim_start_matches("wasmtime://");
        let entry = format!("name = \"wasmtime\"\nversion = \"{version}\"\n");
        assert!(include_str!("../../../../Cargo.lock").contains(&entry));
    }
}
