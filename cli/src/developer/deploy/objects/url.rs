//! Finds a workload's URLs, and verifies that its node port leads to it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

use anyhow::{bail, ensure};
use euston_builder::project;
use euston_release::HttpProtocol;
use serde_json::{Value, json};

use super::probe::{self, Peer};
use crate::developer::db::client::why_disabled;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{condition, items, number, text};
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::plan::workload::Workload;

/// The node ports that are tried when the allocated one is in use, and how many.
const SPARE_PORTS: Range<u16> = 31_000..32_768;
const ATTEMPTS_MAX: usize = 8;
/// The hosts that are probed for one URL.
const HOSTS_MAX: usize = 3;

/// Where this machine expects the node ports.
struct Host {
    name: String,
    /// False if it may be a load balancer, whose responses prove nothing.
    is_node: bool,
}

impl Host {
    async fn of(target: &Target) -> anyhow::Result<Self> {
        // A user with rights in one namespace cannot list nodes.
        let nodes = target.list("Node", "").await.unwrap_or_default();
        let server: http::Uri = target.server.parse()?;
        let name = host(&nodes, server.host().unwrap_or_default());
        let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_loopback = name == "localhost" || address.is_ok_and(|ip| ip.is_loopback());
        Ok(Self {
            is_node: is_loopback || !nodes.is_empty(),
            name,
        })
    }

    async fn probe(&self, expected: Peer, port: i64, uid: &str) -> Peer {
        let address = format!("{}:{port}", self.name);
        probe::until(expected, &address, &address, uid).await
    }

    /// Whether a port of the workload's Service certainly leads elsewhere.
    async fn is_taken(&self, target: &Target, peer: Peer) -> bool {
        match peer {
            Peer::OtherService => true,
            // During an upgrade, it may be a node that does not know the probe.
            Peer::OtherProgram if self.is_node => {
                matches!(why_disabled(&target.client).await, Ok(None))
            }
            _ => false,
        }
    }

    fn conflict(&self, port: i64) -> String {
        format!(
            "port {port} of {} is used by another program or cluster; choose another with --node-port",
            self.name
        )
    }
}

/// Zero if the Service has none.
pub(crate) fn node_port(service: &Value) -> i64 {
    number(&service["spec"]["ports"][0]["nodePort"])
}

/// Whether nodes pass on the connections to a deployed pod, or pod template, without reading them.
pub(crate) fn carries_bytes(pod: &Value, service: &Value) -> bool {
    // Only a command that listens on a socket gets this probe.
    pod["spec"]["containers"][0]["readinessProbe"]["tcpSocket"].is_object()
        && HttpProtocol::of(service).is_none()
}

/// Fails if something serves a port that no Service of the cluster has.
pub(crate) async fn ensure_free(target: &Target, port: i64) -> anyhow::Result<()> {
    let host = Host::of(target).await?;
    match host.probe(Peer::Unreachable, port, "-").await {
        Peer::OtherProgram if !host.is_node => Ok(()),
        Peer::Unreachable => Ok(()),
        _ => bail!(host.conflict(port)),
    }
}

fn spare_port() -> u16 {
    SPARE_PORTS.start + uuid::Uuid::new_v4().as_u128() as u16 % SPARE_PORTS.len() as u16
}

/// A node port at which nothing responds.
pub(crate) async fn unused_port(target: &Target) -> anyhow::Result<Option<u16>> {
    let host = Host::of(target).await?;
    for port in std::iter::repeat_with(spare_port).take(ATTEMPTS_MAX) {
        if probe::connect(&format!("{}:{port}", host.name))
            .await
            .is_none()
        {
            return Ok(Some(port));
        }
    }
    Ok(None)
}

/// Moves an HTTP Service to another node port while the one that the cluster allocated is in use.
pub(crate) async fn avoid_conflict(target: &Target, mut service: Value) -> anyhow::Result<Value> {
    let host = Host::of(target).await?;
    for _ in 0..ATTEMPTS_MAX {
        let uid = text(&service["metadata"]["uid"]);
        let peer = host.probe(Peer::Match, node_port(&service), uid).await;
        if !host.is_taken(target, peer).await {
            return Ok(service);
        }
        let mut ports = service["spec"]["ports"].clone();
        ports[0]["nodePort"] = json!(spare_port());
        let metadata = json!({"name": service["metadata"]["name"]});
        let patch = json!({"kind": "Service", "metadata": metadata, "spec": {"ports": ports}});
        // Another Service may have that port.
        if let Ok(moved) = target.merge(&patch, false).await {
            service = moved;
        }
    }
    bail!(host.conflict(node_port(&service)))
}

/// The URL of the node port, and a warning if it could not be verified.
///
/// # Errors
/// If it leads to something else.
pub(crate) async fn find(
    target: &Target,
    plan: &Plan,
    service: &Value,
) -> anyhow::Result<(String, Option<String>)> {
    let (port, uid) = (node_port(service), text(&service["metadata"]["uid"]));
    let mut host = Host::of(target).await?;
    let address = format!("{}:{port}", host.name);
    let unreachable =
        format!("{address} is not reachable from this machine; try `kubectl port-forward`");
    if let Workload::Tcp(_) = plan.workload {
        // The guest gets these connections itself, so the port was probed before it had any.
        let warning = probe::connect(&address)
            .await
            .is_none()
            .then_some(unreachable);
        return Ok((format!("tcp://{address}"), warning));
    }
    let peer = host.probe(Peer::Match, port, uid).await;
    if peer == Peer::Match {
        return Ok((format!("http://{address}"), None));
    }
    let mut nodes = nodes_of(&target.list("Pod", &project::selector(&plan.name)).await?);
    host.is_node |= nodes.contains(&host.name);
    nodes.retain(|node| *node != host.name);
    if let Some(node) = first_serving(&nodes, service).await {
        return Ok((format!("http://{node}:{port}"), None));
    }
    ensure!(
        !host.is_taken(target, peer).await,
        "{} is running, but {}",
        plan.name,
        host.conflict(port)
    );
    let warning = match peer {
        Peer::Unreachable => unreachable,
        _ => format!("cannot verify that {address} leads to {}", plan.name),
    };
    Ok((format!("http://{address}"), Some(warning)))
}

/// The addresses of the pods' nodes, those of ready pods first. A user that cannot list nodes can still see these.
fn nodes_of(pods: &[Value]) -> Vec<String> {
    let (ready, others): (Vec<_>, Vec<_>) = pods
        .iter()
        .partition(|pod| condition(pod, "Ready", "True").is_some());
    let addresses = ready
        .into_iter()
        .chain(others)
        .filter_map(|pod| pod["status"]["hostIP"].as_str());
    let mut seen = BTreeSet::new();
    addresses
        .filter(|address| seen.insert(*address))
        .map(bracketed)
        .collect()
}

/// The first host at which the node port of an HTTP Service leads to it.
async fn first_serving<'a>(hosts: &'a [String], service: &Value) -> Option<&'a str> {
    for host in hosts.iter().take(HOSTS_MAX) {
        let address = format!("{host}:{}", node_port(service));
        if probe::once(&address, &address, text(&service["metadata"]["uid"])).await == Peer::Match {
            return Some(host);
        }
    }
    None
}

/// The host of node ports for a user that cannot list nodes: `server`, unless that is only a load balancer before the API.
/// `pods` and `services` are those of the namespace. `None` if no deployed HTTP application can confirm a host.
pub(crate) async fn confirmed_host(
    server: &str,
    pods: &[Value],
    services: &[Value],
) -> Option<String> {
    let service = pods.iter().find_map(|pod| {
        let name = pod["metadata"]["labels"][project::NAME_LABEL].as_str()?;
        services
            .iter()
            .find(|service| service["metadata"]["name"] == name && node_port(service) != 0)
            // The guest would get the probe itself.
            .filter(|service| !carries_bytes(pod, service))
    })?;
    let hosts = [vec![server.to_owned()], nodes_of(pods)].concat();
    first_serving(&hosts, service).await.map(str::to_owned)
}

/// The HTTP port of the gateways in an Ingress's status, and their HTTPS port if it has `tls`.
pub(crate) fn gateway_ports(ingress: &Value) -> (Option<i64>, Option<i64>) {
    let ports = items(&ingress["status"]["loadBalancer"]["ingress"][0]["ports"]);
    let has_tls = !items(&ingress["spec"]["tls"]).is_empty();
    match Vec::from_iter(ports.iter().map(|port| number(&port["port"])))[..] {
        [http, https] => (Some(http), has_tls.then_some(https)),
        // The status does not say which of the two is off.
        [https] if has_tls && https % 1000 == 443 => (None, Some(https)),
        [http] => (Some(http), None),
        _ => (Some(80), has_tls.then_some(443)),
    }
}

/// The URL of each host of an Ingress.
pub(crate) fn of_ingress(ingress: &Value) -> Vec<String> {
    let (scheme, port) = match gateway_ports(ingress) {
        (_, Some(port)) => ("https", Some(port).filter(|port| *port != 443)),
        (port, None) => ("http", port.filter(|port| *port != 80)),
    };
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let rules = items(&ingress["spec"]["rules"]).iter();
    let hosts = rules.filter_map(|rule| rule["host"].as_str());
    hosts
        .map(|host| format!("{scheme}://{host}{port}"))
        .collect()
}

pub(crate) fn bracketed(host: &str) -> String {
    match host.contains(':') {
        true => format!("[{host}]"),
        false => host.to_owned(),
    }
}

/// The address of a ready node: the API server's if it is one, else an external one, else an internal one.
pub(crate) fn host(nodes: &[Value], server: &str) -> String {
    let server = server.trim_matches(['[', ']']);
    let ready = nodes
        .iter()
        .filter(|node| condition(node, "Ready", "True").is_some());
    let best = ready
        .flat_map(|node| items(&node["status"]["addresses"]))
        .filter(|entry| matches!(text(&entry["type"]), "ExternalIP" | "InternalIP"))
        .min_by_key(|entry| (entry["address"] != server, entry["type"] != "ExternalIP"));
    bracketed(best.map_or(server, |entry| text(&entry["address"])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_has_the_scheme_and_port_of_the_gateway() {
        for (has_tls, ports, expected) in [
            (false, &[80][..], "http://a.test"),
            (false, &[8080], "http://a.test:8080"),
            (true, &[80, 443], "https://a.test"),
            (true, &[8080, 8444], "https://a.test:8444"),
            (true, &[8080], "http://a.test:8080"),
            (true, &[], "https://a.test"),
        ] {
            let ports = Vec::from_iter(ports.iter().map(|port| json!({"port": port})));
            let ingress = json!({
                "spec": {"rules": [{"host": "a.test"}], "tls": has_tls.then_some([json!({})])},
                "status": {"loadBalancer": {"ingress": [{"ports": ports}]}},
            });
            assert_eq!(of_ingress(&ingress), [expected]);
        }
    }

    #[tokio::test]
    async fn behind_a_load_balancer_the_host_is_a_node_that_responds() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let node = tokio::net::TcpListener::bind("127.33.9.1:0").await.unwrap();
        let port = node.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = node.accept().await {
                assert!(client.read(&mut [0; 1024]).await.unwrap() > 0);
                let response = b"HTTP/1.1 200 OK\r\neuston-service: match\r\n\r\n";
                client.write_all(response).await.unwrap();
            }
        });
        let services =
            [json!({"metadata": {"name": "web"}, "spec": {"ports": [{"nodePort": port}]}})];
        let pod = |node| json!({"metadata": {"labels": {project::NAME_LABEL: "web"}}, "status": {"hostIP": node}});
        // The balancer has no such port, and the node of the first pods is lost.
        let mut pods = ["127.33.9.2", "127.33.9.2", "127.33.9.1"].map(pod);
        let host = confirmed_host("127.33.9.50", &pods, &services).await;
        assert_eq!(host.as_deref(), Some("127.33.9.1"));

        for pod in &mut pods {
            pod["spec"] = json!({"containers": [{"readinessProbe": {"tcpSocket": {}}}]});
        }
        assert_eq!(confirmed_host("127.33.9.50", &pods, &services).await, None);
    }

    #[test]
    fn the_host_is_a_ready_node() {
        let node = |ready, kind, address| {
            json!({"status": {
                "conditions": [{"type": "Ready", "status": ready}], "addresses": [{"type": kind, "address": address}],
            }})
        };
        let nodes = [
            node("False", "ExternalIP", "192.0.2.1"),
            node("True", "InternalIP", "192.0.2.2"),
            node("True", "ExternalIP", "2001:db8::3"),
        ];
        assert_eq!(host(&nodes, "192.0.2.2"), "192.0.2.2");
        assert_eq!(host(&nodes, "192.0.2.1"), "[2001:db8::3]");
        assert_eq!(host(&[], "api.test"), "api.test");
    }
}
