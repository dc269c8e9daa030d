//! Maintains the Node and Lease objects of hollow nodes as a kubelet would, spread evenly over
//! time.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use euston_client::{
    Api, Informer, Next, Selection, WorkQueue, errors, run_workers, without_managed_fields,
};
use futures::StreamExt;
use futures::stream;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node as ApiNode, NodeStatus};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{RANGE_BITS, Shared, TAINT, range_of};
use crate::config::Capacity;
use crate::health::Health;
use crate::node::extended::allocatable_patch;
use crate::node::{
    Description, LEASE_EVERY, LEASE_NAMESPACE, LEASE_SECONDS, REQUEST_TIMEOUT, RETRY, STATUS_EVERY,
    architecture, describe, renew_time,
};

/// Concurrent registrations, and concurrent status writes.
const AT_ONCE: usize = 32;
/// Concurrent lease renewals. Real nodes do not wait for each other, so this is high enough that
/// 5,000 renew in time even if each write takes two seconds.
const LEASES_AT_ONCE: usize = 256;
/// The simulated capacity: a mid-sized server. Its range has addresses for that many pods.
const CAPACITY: Capacity = Capacity {
    cpu_millis: 32_000,
    memory_bytes: 128 << 30,
    storage_bytes: 1 << 40,
    pods: 500,
};
/// As real nodes of that size have it.
const COMMANDS: u32 = 3_072;
/// Nodes are assigned to this many zones, round-robin.
const ZONES: u32 = 3;

/// Registers all nodes, and then keeps their leases and statuses fresh until `stopping`.
pub(super) async fn keep(shared: Arc<Shared>, stopping: CancellationToken) {
    let all = 0..shared.config.count;
    let work = async {
        let registering = stream::iter(all).for_each_concurrent(AT_ONCE, |index| {
            let shared = shared.clone();
            async move {
                while let Err(error) = bounded(shared.register(index)).await {
                    let node = shared.name_of(index);
                    // Mostly all fail for the same reason: once is enough.
                    if shared.complained.swap(true, Ordering::Relaxed) {
                        tracing::debug!(node, %error, "cannot register a hollow node; retrying");
                    } else {
                        tracing::warn!(node, %error, "cannot register a hollow node; retrying it and any others that fail");
                    }
                    tokio::time::sleep(RETRY).await;
                }
                shared.registered.send_modify(|count| *count += 1);
            }
        });
        // Renew concurrently, so that the first nodes do not expire while the rest register.
        let renew = |shared: Arc<Shared>, index| async move { shared.renew(index).await };
        let report = |shared: Arc<Shared>, index| async move { shared.report(index).await };
        let leases = in_turns(&shared, LEASE_EVERY, LEASES_AT_ONCE, "lease", renew);
        let statuses = in_turns(&shared, STATUS_EVERY, AT_ONCE, "status", report);
        tokio::join!(registering, leases, statuses);
    };
    tokio::select! {
        () = work => {}
        () = stopping.cancelled() => {}
    }
}

/// Calls `write` for each registered node once per `every`, with `at_once` calls in flight. A
/// failed write waits for its next turn. Never returns.
async fn in_turns<F>(
    shared: &Arc<Shared>,
    every: Duration,
    at_once: usize,
    what: &'static str,
    write: impl Fn(Arc<Shared>, u32) -> F,
) where
    F: Future<Output = Result<(), kube::Error>>,
{
    let count = shared.config.count;
    loop {
        let begun = Instant::now();
        let nodes = stream::iter(0..count).for_each_concurrent(at_once, |index| {
            let turn = begun + every * index / count;
            let (shared, writing) = (shared.clone(), write(shared.clone(), index));
            async move {
                sleep_until(turn).await;
                if shared.uid(index).is_some()
                    && let Err(error) = bounded(writing).await
                {
                    tracing::warn!(node = shared.name_of(index), %error, "cannot write a hollow node's {what}; retrying at the next interval");
                }
            }
        });
        nodes.await;
        sleep_until(begun + every).await;
    }
}

/// Immediately rewrites the status of nodes that were marked lost. A control plane that was too
/// busy to accept their leases would otherwise evict their pods before their next turn.
/// The same applies to nodes whose extended resources have changed.
pub(super) async fn contradict(shared: Arc<Shared>, stopping: CancellationToken) {
    let given_up: WorkQueue<u32> = WorkQueue::default();
    let nodes = Informer::builder(Api::<ApiNode>::all(without_managed_fields(
        &shared.config.client,
    )))
    .select(Selection::labels(TAINT))
    .trim(trim)
    .start(stopping.clone());
    nodes.on_change({
        let (queue, shared) = (given_up.clone(), shared.clone());
        move |delta| {
            if let Some(node) = delta.new
                && (!is_ready(node) || allocatable_patch(node).is_some())
                && let Some(index) = shared.index_of(node.metadata.name.as_deref().unwrap_or(""))
                && shared.uid(index).is_some()
            {
                queue.add(index);
            }
        }
    });
    let report = move |index| {
        let shared = shared.clone();
        async move {
            let reported = Box::pin(bounded(shared.report(index))).await;
            reported.map(|()| Next::Done)
        }
    };
    run_workers("hollow-nodes", given_up, AT_ONCE, stopping, report).await;
}

fn is_ready(node: &ApiNode) -> bool {
    let status = node.status.iter();
    let mut conditions = status.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

/// Keeps of a node what is looked at.
fn trim(node: &mut ApiNode) {
    node.metadata.labels = None;
    node.metadata.annotations = None;
    node.spec = None;
    let is_outdated = allocatable_patch(node).is_some();
    let status = node.status.take().unwrap_or_default();
    node.status = Some(NodeStatus {
        conditions: status.conditions,
        capacity: status.capacity.filter(|_| is_outdated),
        allocatable: status.allocatable.filter(|_| is_outdated),
        ..NodeStatus::default()
    });
}

async fn bounded(write: impl Future<Output = Result<(), kube::Error>>) -> Result<(), String> {
    match timeout(REQUEST_TIMEOUT, write).await {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {REQUEST_TIMEOUT:?}")),
    }
}

/// Deletes all that were registered; what cannot be deleted is left.
pub(super) async fn delete_all(shared: &Shared) {
    let api: Api<ApiNode> = Api::all(shared.config.client.clone());
    let api = &api;
    let registered = (0..shared.config.count).filter(|index| shared.uid(*index).is_some());
    stream::iter(registered)
        .for_each_concurrent(AT_ONCE, |index| async move {
            let name = shared.name_of(index);
            let gone = bounded(async {
                match api.delete(&name, &DeleteParams::default()).await {
                    Err(error) if !errors::is_not_found(&error) => Err(error),
                    _ => Ok(()),
                }
            });
            if let Err(error) = gone.await {
                tracing::warn!(node = name, %error, "cannot delete a hollow node");
            }
        })
        .await;
}

impl Shared {
    fn uid(&self, index: u32) -> Option<Box<str>> {
        self.uids.lock()[index as usize].clone()
    }

    fn status(&self, index: u32) -> Value {
        // Simplification: all nodes report the same transition time.
        let ready = Health {
            has_range: true,
            ..Health::default()
        };
        describe(&Description {
            name: &self.name_of(index),
            host_ip: &self.config.address.to_string(),
            more: &[],
            port: 10_250,
            capacity: &CAPACITY,
            commands: COMMANDS,
            conditions: ready.conditions(&mut self.times.lock(), Timestamp::now()),
            images: json!([]),
        })
    }

    async fn register(&self, index: u32) -> Result<(), kube::Error> {
        let api: Api<ApiNode> = Api::all(self.config.client.clone());
        let name = self.name_of(index);
        let range = format!("{}/{}", range_of(index), 32 - RANGE_BITS);
        let labels = json!({
            "kubernetes.io/hostname": name,
            "kubernetes.io/arch": architecture(),
            "kubernetes.io/os": "linux",
            "beta.kubernetes.io/arch": architecture(),
            "beta.kubernetes.io/os": "linux",
            "topology.kubernetes.io/zone": format!("hollow-{}", index % ZONES),
            (TAINT): "true",
        });
        let object: ApiNode = euston_json::from_value(&json!({
            "metadata": {"name": name, "labels": labels},
            "spec": {
                "podCIDR": range, "podCIDRs": [range],
                "taints": [{"key": TAINT, "value": "true", "effect": "NoSchedule"}],
            },
            "status": self.status(index),
        }))
        .map_err(kube::Error::SerdeError)?;
        let stored = match api.create(&PostParams::default(), &object).await {
            Err(error) if errors::is_already_exists(&error) => {
                let there = api.get(&name).await?;
                let labels = there.metadata.labels.unwrap_or_default();
                if !labels.contains_key(TAINT) {
                    // A real node has that name. It is left alone, and not deleted in the end either.
                    return Err(error);
                }
                // From an earlier run that was cut off.
                let patch = Patch::Strategic(json!({"status": self.status(index)}));
                api.patch_status(&name, &PatchParams::default(), &patch)
                    .await?
            }
            other => other?,
        };
        self.uids.lock()[index as usize] = stored.metadata.uid.map(String::into_boxed_str);
        Ok(())
    }

    async fn report(&self, index: u32) -> Result<(), kube::Error> {
        let api: Api<ApiNode> = Api::all(self.config.client.clone());
        let patch = Patch::Strategic(json!({"status": self.status(index)}));
        let (name, params) = (self.name_of(index), PatchParams::default());
        let stored = match api.patch_status(&name, &params, &patch).await {
            // A node that was deleted while in use is registered again, as by a kubelet.
            Err(error) if errors::is_not_found(&error) => return self.register(index).await,
            other => other?,
        };
        if let Some(patch) = allocatable_patch(&stored) {
            api.patch_status(&name, &params, &Patch::Strategic(patch))
                .await?;
        }
        Ok(())
    }

    async fn renew(&self, index: u32) -> Result<(), kube::Error> {
        let client: Client = self.config.client.clone();
        let api: Api<Lease> = Api::namespaced(client, LEASE_NAMESPACE);
        let name = self.name_of(index);
        let spec = json!({"holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": renew_time()});
        let patch = Patch::Merge(json!({"spec": spec}));
        match api.patch(&name, &PatchParams::default(), &patch).await {
            Err(error) if errors::is_not_found(&error) => {
                // Owned by its Node, so that it is deleted with it.
                let owner = json!([{"apiVersion": "v1", "kind": "Node", "name": name, "uid": self.uid(index)}]);
                let metadata = json!({"name": name, "ownerReferences": owner});
                let lease = euston_json::from_value(&json!({"metadata": metadata, "spec": spec}))
                    .map_err(kube::Error::SerdeError)?;
                api.create(&PostParams::default(), &lease).await.map(|_| ())
            }
            other => other.map(|_| ()),
        }
    }
}
