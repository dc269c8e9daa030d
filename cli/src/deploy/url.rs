//! Finds the URL of a workload's node port.

use std::time::Duration;

use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::json::{condition, items, text};
use super::plan::{Plan, Workload};
use super::target::Target;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_RETRY: Duration = Duration::from_millis(20);

/// Returns once the port accepts connections, or warns that it does not.
pub(super) async fn find(target: &Target, plan: &Plan) -> anyhow::Result<Option<String>> {
    let scheme = match plan.workload {
        Workload::Http(_) => "http",
        Workload::Tcp(_) => "tcp",
        Workload::Worker | Workload::Job => return Ok(None),
    };
    let service = target.get("Service", &plan.name).await?;
    // A user with rights in one namespace cannot list nodes.
    let nodes = target.list("Node", "").await.unwrap_or_default();
    let server: http::Uri = target.server.parse()?;
    let host = host(&nodes, server.host().unwrap_or_default());
    let address = format!("{host}:{}", service["spec"]["ports"][0]["nodePort"]);
    let connect = async {
        while TcpStream::connect(&address).await.is_err() {
            sleep(CONNECT_RETRY).await;
        }
    };
    if timeout(CONNECT_TIMEOUT, connect).await.is_err() {
        eprintln!(
            "warning: {address} is not reachable from this machine; try `kubectl port-forward`"
        );
    }
    Ok(Some(format!("{scheme}://{address}")))
}

/// The address of a ready node: the API server's if it is one, else an external one, else an internal one.
fn host(nodes: &[Value], server: &str) -> String {
    let server = server.trim_matches(['[', ']']);
    let ready = nodes
        .iter()
        .filter(|node| condition(node, "Ready", "True").is_some());
    let best = ready
        .flat_map(|node| items(&node["status"]["addresses"]))
        .filter(|entry| matches!(text(&entry["type"]), "ExternalIP" | "InternalIP"))
        .min_by_key(|entry| (entry["address"] != server, entry["type"] != "ExternalIP"));
    match best.map_or(server, |entry| text(&entry["address"])) {
        ipv6 if ipv6.contains(':') => format!("[{ipv6}]"),
        host => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
