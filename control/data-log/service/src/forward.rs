//! Sends a user's SQL to a node. Servers never run it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use euston_client::Api;
use euston_data::Name;
use euston_data::execute::{self, MESSAGE_BYTES_MAX};
use euston_data::names::Bindings;
use euston_data_log::Service;
use euston_events::outbox::BROKERS_HEADER;
use euston_tls::HttpsClient;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, Full, Limited};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;

use crate::catalog::{call, is_outdated, real_nodes};

/// For the scripts of one request, which may rewrite a large table.
const EXECUTE_TIMEOUT: Duration = Duration::from_secs(600);
/// Nodes to which a connection is attempted.
const ATTEMPTS_MAX: usize = 4;
/// Pods that are read to find a node of the application. Any other node is only slower.
const PODS_MAX: u32 = 500;
/// How often, and after what pause, a request is sent again while its node stops or reloads.
const REPEATS_MAX: usize = 50;
const REPEAT_PAUSE: Duration = Duration::from_millis(200);

/// Runs an encoded [`execute::Request`], and creates the database if there is none. See [`BROKERS_HEADER`] for `brokers`.
pub(crate) async fn execute(
    cluster: (&Service, &kube::Client, &HttpsClient),
    name: &Name,
    request: Bytes,
    brokers: &str,
) -> anyhow::Result<execute::Response> {
    for _ in 0..REPEATS_MAX {
        if let Some(response) = attempt(cluster, name, &request, brokers).await? {
            return Ok(response);
        }
        tokio::time::sleep(REPEAT_PAUSE).await;
    }
    bail!("{}; the statements had no effect", execute::STOPPING)
}

/// `None` if the node is stopping.
async fn attempt(
    (service, client, peers): (&Service, &kube::Client, &HttpsClient),
    name: &Name,
    request: &Bytes,
    brokers: &str,
) -> anyhow::Result<Option<execute::Response>> {
    let owner = service.get(name).await?.and_then(|summary| summary.owner);
    let users = match owner {
        Some(_) => BTreeSet::new(),
        None => nodes_with_pods(client, name).await?,
    };
    let nodes = candidates(&real_nodes(client).await?, owner.as_deref(), &users);
    let mut failure = "no node is ready".to_owned();
    for (node, address) in nodes.iter().take(ATTEMPTS_MAX) {
        // After a restore, a new node may have the address of one that is not deleted yet.
        for (node, _) in nodes
            .iter()
            .filter(|(_, other)| other == address)
            .take(ATTEMPTS_MAX)
        {
            service.grant(name, node).await?;
        }
        let body = Full::new(request.clone()).map_err(|never| match never {});
        let request = http::Request::post(format!("https://{address}{}", execute::path(name)))
            .header(CONTENT_TYPE, "application/json")
            .header(BROKERS_HEADER, brokers)
            .body(body.boxed_unsync())?;
        let exchange = async {
            let (head, body) = match peers.send(request).await {
                Ok(response) => response.into_parts(),
                Err(error) if error.is_connect() => return Ok(Err(error)),
                Err(error) => return Err(anyhow!(error)),
            };
            let body = Limited::new(body, MESSAGE_BYTES_MAX).collect().await;
            Ok(Ok((
                head.status,
                body.map_err(|error| anyhow!(error))?.to_bytes(),
            )))
        };
        let outcome = tokio::time::timeout(EXECUTE_TIMEOUT, Box::pin(exchange)).await;
        let outcome =
            outcome.unwrap_or_else(|_| Err(anyhow!("no response within {EXECUTE_TIMEOUT:?}")));
        match outcome.with_context(|| {
            format!("the statements may or may not have taken effect: node {node}")
        })? {
            Ok((http::StatusCode::SERVICE_UNAVAILABLE, body)) if body == execute::STOPPING => {
                return Ok(None);
            }
            Ok((status, body)) => {
                ensure!(status.is_success(), "{}", describe(status, &body));
                return serde_json::from_slice(&body)
                    .map(Some)
                    .context("the node's response is invalid");
            }
            Err(error) => failure = format!("node {node}: {}", anyhow!(error).root_cause()),
        }
    }
    bail!("cannot reach a node to run the statements: {failure}")
}

fn describe(status: http::StatusCode, body: &[u8]) -> String {
    match String::from_utf8_lossy(body).trim() {
        "" => format!("the node responded with {status}"),
        message => message.to_owned(),
    }
}

async fn nodes_with_pods(client: &kube::Client, name: &Name) -> anyhow::Result<BTreeSet<String>> {
    let api: Api<Pod> = Api::namespaced(client.clone(), name.namespace());
    let pods = call(api.list(&ListParams::default().limit(PODS_MAX)))
        .await?
        .items;
    let users = pods.into_iter().filter(|pod| {
        let bindings = pod.metadata.annotations.as_ref().map(Bindings::of);
        matches!(bindings, Some(Ok(Some(bindings))) if bindings.allows(name.name()))
    });
    Ok(users.filter_map(|pod| pod.spec?.node_name).collect())
}

/// The ready nodes: the owner, then those with a pod that uses the database, then schedulable ones, then the rest.
fn candidates(
    nodes: &[Node],
    owner: Option<&str>,
    users: &BTreeSet<String>,
) -> Vec<(String, SocketAddr)> {
    let is_ready = |node: &&Node| {
        let mut conditions = node
            .status
            .iter()
            .flat_map(|status| &status.conditions)
            .flatten();
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    let usable = nodes
        .iter()
        .filter(is_ready)
        .filter(|node| !is_outdated(node));
    let mut ranked: Vec<_> = usable
        .filter_map(|node| {
            let name = node.metadata.name.clone()?;
            let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
            let rank = (owner != Some(&name), !users.contains(&name), is_cordoned);
            Some((rank, name, euston_heartbeat::agent_address(node)?))
        })
        .collect();
    ranked.sort();
    ranked
        .into_iter()
        .map(|(_, name, address)| (name, address))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_owner_is_first_if_it_is_ready() {
        let node = |name: &str, ready: &str| -> Node {
            let node = json!({"metadata": {"name": name}, "spec": {"unschedulable": name == "cordoned"}, "status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            }});
            serde_json::from_value(node).unwrap()
        };
        let mut nodes =
            Vec::from(["cordoned", "other", "user", "with-data"].map(|name| node(name, "True")));
        nodes.push(node("lost", "Unknown"));
        let order = |owner| {
            let found = candidates(&nodes, Some(owner), &BTreeSet::from(["user".to_owned()]));
            Vec::from_iter(found.into_iter().map(|(name, _)| name))
        };
        assert_eq!(
            order("with-data"),
            ["with-data", "user", "other", "cordoned"]
        );
        assert_eq!(order("lost"), ["user", "other", "with-data", "cordoned"]);
    }
}
