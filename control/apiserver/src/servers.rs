//! Maintains the endpoints of the Service `default/kubernetes`: the addresses of all live API
//! servers.
//!
//! Each server renews its own lease and reconciles the endpoints of all, so any of them may fail at
//! any time. Follows kube-apiserver's lease endpoint reconciler.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::{NAMESPACE_DEFAULT, SERVICE_NAME};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::object::BoxObject;
use euston_model::options::{Deletion, WriteOptions};
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints};
use k8s_openapi::api::discovery::v1 as discovery;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio_util::sync::CancellationToken;

use crate::registry::{Precondition, Registry};
use crate::resources::table::ServedResource;
use crate::storage::{ObjectKey, ServerChanges};

/// The name of the Service and of its endpoint objects.
const NAME: &str = "kubernetes";
const PORT: &str = "https";
/// The field manager of these objects.
const MANAGER: &str = "euston";
/// The label that stops Endpoints from being mirrored to slices.
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// How often a server renews its lease, which lasts three intervals.
const APPEAR_EVERY: Duration = Duration::from_secs(5);
/// How long a stopping server tries to revoke its lease. After that, the lease just expires.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

type Kind = (&'static str, &'static str, &'static str);
const ENDPOINTS: Kind = ("", "v1", "endpoints");
const SLICES: Kind = ("discovery.k8s.io", "v1", "endpointslices");

/// Keeps `address` registered until `shutdown`.
pub async fn run(registry: Arc<Registry>, address: SocketAddr, shutdown: CancellationToken) {
    let storage = registry.storage();
    let mut lease = None;
    let mut tick = tokio::time::interval(APPEAR_EVERY);
    let mut changes = None;
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            _ = tick.tick() => match storage.appear(address, lease).await {
                Ok(kept) => lease = Some(kept),
                Err(error) => {
                    tracing::debug!(%error, "failed to register this API server's address; retrying");
                    continue;
                }
            },
            () = change(&mut changes) => {}
        }
        if changes.is_none() {
            changes = storage.server_changes().ok();
        }
        if let Err(error) = settle(&registry).await {
            tracing::debug!(%error, "failed to update the endpoints of the kubernetes Service; retrying");
        }
    }
    if let Some(lease) = lease {
        // If this fails, the lease expires within 15 s.
        let _ = tokio::time::timeout(FAREWELL_MAX, storage.disappear(lease)).await;
    }
}

/// Waits until a server joins or leaves. Without a watch, it waits forever.
async fn change(changes: &mut Option<ServerChanges>) {
    match changes {
        None => std::future::pending().await,
        Some(known) => {
            if !known.next().await {
                *changes = None;
            }
        }
    }
}

/// Updates the Endpoints and EndpointSlices from the live servers.
async fn settle(registry: &Registry) -> Result<()> {
    let servers = registry.storage().servers().await?;
    if servers.is_empty() {
        return Ok(());
    }
    put(registry, ENDPOINTS, Box::new(endpoints(&servers))).await?;
    let slices = slices(&servers);
    let names: Vec<String> = slices
        .iter()
        .filter_map(|slice| slice.metadata.name.clone())
        .collect();
    for slice in slices {
        put(registry, SLICES, Box::new(slice)).await?;
    }
    // Delete the slices of ports and address families that no server uses.
    let row = row(registry, SLICES)?;
    for entry in row.cache.within(NAMESPACE_DEFAULT) {
        let ours = entry.name().strip_prefix(NAME);
        let ours = ours.is_some_and(|rest| rest.starts_with("-ipv"));
        if ours && !names.iter().any(|name| name == entry.name()) {
            let options = Deletion::default();
            registry
                .delete(row.resource(), &entry.key, &options)
                .await?;
        }
    }
    Ok(())
}

fn row(registry: &Registry, (group, version, plural): Kind) -> Result<ServedResource> {
    let row = registry.resource(group, version, plural);
    row.ok_or_else(|| ApiError::internal(format!("the kind {plural} is not registered")))
}

/// Creates or updates an object if it differs.
async fn put(registry: &Registry, kind: Kind, wanted: BoxObject) -> Result<()> {
    let row = row(registry, kind)?;
    let name = wanted.meta().name.clone().unwrap_or_default();
    let key = ObjectKey::new(Some(NAMESPACE_DEFAULT), &name);
    let options = WriteOptions {
        manager: Some(MANAGER.to_owned()),
        ..WriteOptions::default()
    };
    let updated = registry
        .update(row.resource(), &key, Part::Main, &options, |old, _| {
            let mut new = wanted.clone_box();
            let mut meta = old.meta().clone();
            let labels = wanted.meta().labels.clone().unwrap_or_default();
            meta.labels.get_or_insert_default().extend(labels);
            *new.meta_mut() = meta;
            Ok((new, Precondition::default(), Vec::new()))
        })
        .await;
    match updated {
        Err(error) if error.code == 404 => {}
        other => return other.map(drop),
    }
    let namespace = Some(NAMESPACE_DEFAULT);
    match registry
        .create(row.resource(), namespace, wanted, &options)
        .await
    {
        Err(error) if error.reason != "AlreadyExists" => Err(error),
        // Another server wrote it first.
        _ => Ok(()),
    }
}

fn meta(name: String, label: (&str, &str)) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(NAMESPACE_DEFAULT.to_owned()),
        labels: Some([(label.0.to_owned(), label.1.to_owned())].into()),
        ..ObjectMeta::default()
    }
}

/// Groups servers by address family and port, which a slice cannot mix. Usually there is one group.
fn groups(servers: &[SocketAddr]) -> BTreeMap<(bool, u16), Vec<IpAddr>> {
    let mut groups: BTreeMap<(bool, u16), Vec<IpAddr>> = BTreeMap::new();
    for server in servers {
        let place = (server.is_ipv6(), server.port());
        groups.entry(place).or_default().push(server.ip());
    }
    groups
}

fn endpoints(servers: &[SocketAddr]) -> Endpoints {
    let subsets = groups(servers).into_iter().map(|((_, port), ips)| {
        let address = |ip: IpAddr| EndpointAddress {
            ip: ip.to_string(),
            ..EndpointAddress::default()
        };
        EndpointSubset {
            addresses: Some(ips.into_iter().map(address).collect()),
            not_ready_addresses: None,
            ports: Some(vec![EndpointPort {
                name: Some(PORT.to_owned()),
                port: port.into(),
                protocol: Some("TCP".to_owned()),
                ..EndpointPort::default()
            }]),
        }
    });
    Endpoints {
        metadata: meta(NAME.to_owned(), (SKIP_MIRROR, "true")),
        subsets: Some(subsets.collect()),
    }
}

fn slices(servers: &[SocketAddr]) -> Vec<EndpointSlice> {
    let groups = groups(servers).into_iter().enumerate();
    let slice = |(index, ((v6, port), ips)): (usize, ((bool, u16), Vec<IpAddr>))| {
        let name = match index {
            0 => NAME.to_owned(),
            _ => format!("{NAME}-ipv{}-{port}", if v6 { 6 } else { 4 }),
        };
        let endpoint = |ip: IpAddr| Endpoint {
            addresses: vec![ip.to_string()],
            conditions: Some(discovery::EndpointConditions {
                ready: Some(true),
                ..discovery::EndpointConditions::default()
            }),
            ..Endpoint::default()
        };
        EndpointSlice {
            metadata: meta(name, (SERVICE_NAME, NAME)),
            address_type: if v6 { "IPv6" } else { "IPv4" }.to_owned(),
            endpoints: Some(ips.into_iter().map(endpoint).collect()),
            ports: Some(vec![discovery::EndpointPort {
                name: Some(PORT.to_owned()),
                port: Some(port.into()),
                protocol: Some("TCP".to_owned()),
                ..discovery::EndpointPort::default()
            }]),
        }
    };
    groups.map(slice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(servers: &[&str], expect: &[&str]) {
        let servers: Vec<SocketAddr> = servers.iter().map(|s| s.parse().unwrap()).collect();
        let shown = slices(&servers).into_iter().map(|slice| {
            let ips = slice.endpoints.iter().flatten();
            let ips: Vec<&str> = ips.map(|e| e.addresses[0].as_str()).collect();
            let port = slice.ports.as_ref().unwrap()[0].port.unwrap();
            let name = slice.metadata.name.as_deref().unwrap();
            format!("{name} {} {port} {}", slice.address_type, ips.join(","))
        });
        assert_eq!(shown.collect::<Vec<_>>(), expect);
        let subsets = endpoints(&servers).subsets.unwrap();
        assert_eq!(subsets.len(), expect.len());
    }

    #[test]
    fn servers_with_one_port_stand_together() {
        check(
            &["10.0.0.1:6443", "10.0.0.2:6443"],
            &["kubernetes IPv4 6443 10.0.0.1,10.0.0.2"],
        );
        check(
            &["10.0.0.1:6443", "10.0.0.2:7443", "[fd00::1]:6443"],
            &[
                "kubernetes IPv4 6443 10.0.0.1",
                "kubernetes-ipv4-7443 IPv4 7443 10.0.0.2",
                "kubernetes-ipv6-6443 IPv6 6443 fd00::1",
            ],
        );
    }
}
