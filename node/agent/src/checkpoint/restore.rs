//! Brings back the routes, pods and warm standbys of a checkpoint. The first list from a server replaces them.

use super::Checkpointer;
use super::file::{self, Latest};
use super::records::Entries;
use crate::checkpoint_queue::Kind;
use crate::configs::{ConfigData, ConfigKey, ConfigKind};
use crate::pod::bound::BoundPod;
use ahash::AHashSet;
use euston_client::ObjectKey;
use euston_heartbeat::FencingDelay;
use euston_network::LastEndpoint;
use futures::StreamExt;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Warm standbys that start concurrently.
const STANDBYS_AT_ONCE: usize = 8;
/// A standby whose address now belongs to a pod gets another one, once the pods have taken theirs.
const ADDRESSES_TAKEN: Duration = Duration::from_secs(2);

/// The pod of a warm standby, and its former address if that is free.
type Standby = (Arc<BoundPod>, Option<IpAddr>);

/// Restores the ConfigMaps and Secrets at once, because reading thousands of certificates takes seconds. Restores the rest if
/// the node goes offline before a server has listed it, unless a record cannot be decoded.
pub(super) async fn restore(task: &Arc<Checkpointer>, body: Vec<u8>) -> io::Result<()> {
    let applying = task.clone();
    let applied =
        tokio::task::spawn_blocking(move || apply_configs(&applying, &body).map(|()| body));
    let body = applied.await.map_err(io::Error::other)??;
    if task
        .offline
        .unless(task.informers.populated())
        .await
        .is_some()
    {
        return Ok(());
    }
    let applying = task.clone();
    // The informers' handlers spawn tasks, which a blocking thread of the runtime may do.
    let applied = tokio::task::spawn_blocking(move || apply(&applying, &body));
    let standbys = applied.await.map_err(io::Error::other)??;
    let task = task.clone();
    let shutdown = task.shutdown.clone();
    tokio::spawn(shutdown.run_until_cancelled_owned(start_standbys(task, standbys)));
    Ok(())
}

fn keyed<T: DeserializeOwned>(latest: &Latest<'_>, kind: Kind) -> io::Result<Vec<(ObjectKey, T)>> {
    let records = latest.get(kind.name()).into_iter().flatten();
    let decode = |(key, json): (&ObjectKey, &&str)| match euston_json::from_str(json) {
        Ok(value) => Ok((key.clone(), value)),
        // Not the decoder's message, which may quote a Secret.
        Err(_) => Err(io::Error::other(format!(
            "cannot decode the {} {key}",
            kind.name()
        ))),
    };
    records.map(decode).collect()
}

fn objects<T: DeserializeOwned>(latest: &Latest<'_>, kind: Kind) -> io::Result<Vec<T>> {
    Ok(keyed(latest, kind)?
        .into_iter()
        .map(|(_, object)| object)
        .collect())
}

fn address(pod: &BoundPod) -> Option<IpAddr> {
    pod.status()?.pod_ip?.parse().ok()
}

pub(super) fn running_images(body: &[u8]) -> io::Result<BTreeSet<String>> {
    let mut images = BTreeSet::new();
    for pod in objects::<BoundPod>(&file::latest(body)?, Kind::Pod)? {
        let status = pod.status().unwrap_or_default();
        let statuses = status.container_statuses.iter();
        let statuses = statuses.chain(&status.init_container_statuses).flatten();
        let desire = pod.desire();
        for running in statuses.filter(|one| one.state.iter().any(|s| s.running.is_some())) {
            let desired = desire.containers.iter().find(|c| c.name == running.name);
            images.extend(desired.map(|desired| desired.image.clone()));
        }
    }
    Ok(images)
}

fn apply_configs(task: &Checkpointer, body: &[u8]) -> io::Result<()> {
    let latest = &file::latest(body)?;
    let maps = keyed::<Entries>(latest, Kind::ConfigMap)?;
    let secrets = keyed::<Entries>(latest, Kind::Secret)?;
    for (kind, all) in [(ConfigKind::ConfigMap, maps), (ConfigKind::Secret, secrets)] {
        for (key, entries) in all {
            let data = entries.map(|entries| {
                let entries = entries
                    .into_iter()
                    .map(|(name, bytes)| (name, bytes.0.into()));
                Arc::new(ConfigData::of(entries))
            });
            let key = ConfigKey::new(kind, &key.namespace, &key.name);
            task.configs.restore(&key, data);
        }
    }
    Ok(())
}

fn apply(task: &Checkpointer, body: &[u8]) -> io::Result<Vec<Standby>> {
    let latest = &file::latest(body)?;
    let nodes = objects(latest, Kind::Node)?;
    let namespaces = objects(latest, Kind::Namespace)?;
    let policies = objects(latest, Kind::NetworkPolicy)?;
    let services = objects(latest, Kind::Service)?;
    let last_endpoints = keyed(latest, Kind::LastEndpoint)?;
    let slices = objects(latest, Kind::EndpointSlice)?;
    let classes = objects(latest, Kind::IngressClass)?;
    let ingresses = objects(latest, Kind::Ingress)?;
    let gateway_classes = objects(latest, Kind::GatewayClass)?;
    let gateways = objects(latest, Kind::Gateway)?;
    let grants = objects(latest, Kind::ReferenceGrant)?;
    let http_routes = objects(latest, Kind::HttpRoute)?;
    let grpc_routes = objects(latest, Kind::GrpcRoute)?;
    let mut pods = objects::<BoundPod>(latest, Kind::Pod)?;
    let standbys = keyed::<BoundPod>(latest, Kind::Standby)?;

    let (informers, table) = (&task.informers, &task.table);
    informers.nodes.restore(nodes);
    informers.namespaces.restore(namespaces);
    informers.policies.restore(policies);
    informers.services.restore(services);
    for (key, (ip, node, ports)) in last_endpoints {
        table.restore_last_endpoint(&key.namespace, &key.name, LastEndpoint { ip, node, ports });
    }
    informers.slices.restore(slices);
    informers.classes.restore(classes);
    informers.ingresses.restore(ingresses);
    informers.gateway_classes.restore(gateway_classes);
    informers.gateways.restore(gateways);
    informers.grants.restore(grants);
    informers.http_routes.restore(http_routes);
    informers.grpc_routes.restore(grpc_routes);

    let taken: AHashSet<IpAddr> = pods.iter().filter_map(address).collect();
    let saved = pods.len();
    // A fenced pod may have been replaced in the meantime.
    pods.retain(|pod| !pod.requires_fencing() || pod.fencing_delay() == FencingDelay::Unlimited);
    tracing::warn!(
        pods = pods.len(),
        fenced_pods_left_out = saved - pods.len(),
        "no server responds; restoring pods and routes from the checkpoint"
    );
    // Last, so that containers find their Services and configuration.
    informers.pods.restore(pods);

    let is_wanted = |set: &ObjectKey| {
        table
            .standbys()
            .wanted(&(set.namespace.clone(), set.name.clone()))
    };
    let wanted = standbys.into_iter().filter(|(set, _)| is_wanted(set));
    let standby = |(_, pod): (ObjectKey, BoundPod)| {
        let before = address(&pod).filter(|ip| !taken.contains(ip));
        (Arc::new(pod), before)
    };
    Ok(wanted.map(standby).collect())
}

async fn start_standbys(task: Arc<Checkpointer>, mut standbys: Vec<Standby>) {
    let addresses_taken = tokio::time::Instant::now() + ADDRESSES_TAKEN;
    standbys.sort_by_key(|(_, before)| before.is_none());
    let task = &task;
    let start = |(pod, before): Standby| async move {
        if before.is_none() {
            tokio::time::sleep_until(addresses_taken).await;
        }
        let name = ObjectKey::of(&pod.metadata);
        if let Err(error) = Box::pin(task.launcher.restore_standby(pod, before, &task.queue)).await
        {
            tracing::warn!(pod = %name, %error, "cannot restore a warm standby");
        }
    };
    let standbys = futures::stream::iter(standbys);
    standbys.for_each_concurrent(STANDBYS_AT_ONCE, start).await;
}
