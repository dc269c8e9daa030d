//! `GET /euston/v1/logs/NAMESPACE/KIND/NAME`: the recent output of a workload, which nodes keep after its pods are gone.

pub mod merge;

use std::collections::BTreeSet;
use std::time::Duration;

use axum::response::Response;
use euston_access::Action;
use euston_api::logs::{NODE_PATH, NodeLogs, PATH};
use euston_gateway::model::ACCESS_LOG_KIND;
use euston_kinds::FromJson;
use euston_model::error::{ApiError, Result};
use euston_tls::HttpsClient;
use futures::{StreamExt, stream};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use k8s_openapi::api::core::v1::Node;
use tokio::time::{Instant, timeout_at};

use super::codec::respond;
use super::subresources::agent::no_body;
use crate::outbound::agent::Agent;
use crate::registry::Registry;
use crate::storage::{Entry, ObjectKey};
use merge::{Merge, Options};

/// Concurrent requests to nodes.
const CONCURRENCY: usize = 32;
/// A node that has not responded after this time, or by the deadline of the whole request, is reported as unavailable.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
const DEADLINE: Duration = Duration::from_secs(20);
/// A node keeps 256 KiB of a workload, which grows with JSON's escapes and each line's pod name.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The names of a workload's pods begin with at least this much of its name.
const POD_PREFIX_BYTES: usize = 52;

/// The workload that a path names.
pub(super) struct Workload {
    namespace: String,
    kind: String,
    name: String,
}

impl Workload {
    /// `None` for another path. The parts are safe to put into a URL.
    pub(super) fn of_path(path: &str) -> Option<Self> {
        let mut parts = path.strip_prefix(PATH)?.strip_prefix('/')?.split('/');
        let is_name = |text: &&str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-.".contains(c);
            text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_allowed)
        };
        let mut next = || parts.next().filter(is_name).map(str::to_owned);
        let workload = Self {
            namespace: next()?,
            kind: next()?,
            name: next()?,
        };
        parts.next().is_none().then_some(workload)
    }

    /// Reading it requires the right to read the logs of all pods in its namespace.
    pub(super) fn action(&self) -> Action<'_> {
        Action {
            verb: "get",
            resource: "pods",
            subresource: "log",
            namespace: &self.namespace,
            ..Action::default()
        }
    }
}

/// Serves an authorized request.
///
/// # Errors
/// 400 for an invalid query.
pub(super) async fn get(
    registry: &Registry,
    client: Option<&HttpsClient>,
    workload: &Workload,
    query: &str,
) -> Result<Response> {
    let options = Options::parse(query)?;
    let deadline = Instant::now() + DEADLINE;
    let Workload {
        namespace,
        kind,
        name,
    } = workload;
    let requests = Vec::from_iter(
        nodes(registry, workload, &options)?
            .into_iter()
            .map(|node| {
                let query = options.node_query(&node.0);
                let path = format!("{NODE_PATH}/{namespace}/{kind}/{name}?{query}");
                fetch(registry, client, node, path, deadline)
            }),
    );
    let mut responses = stream::iter(requests).buffer_unordered(CONCURRENCY);
    let mut merge = Merge::new(&options);
    while let Some((node, response)) = responses.next().await {
        merge.add(&node, response);
    }
    let json = serde_json::to_vec(&merge.finish()).map_err(ApiError::internal)?;
    Ok(respond::json(StatusCode::OK, json))
}

/// The nodes to query, and whether each is ready. A client's first request goes to all. Later ones go to those that had
/// a record of the workload, and to those that may have one of its pods.
fn nodes(
    registry: &Registry,
    workload: &Workload,
    options: &Options,
) -> Result<Vec<(String, bool)>> {
    let kind = |plural| {
        let found = registry.resource("", "v1", plural);
        found.ok_or_else(|| ApiError::internal(format!("the kind {plural} is not registered")))
    };
    let (nodes, pods) = (kind("nodes")?, kind("pods")?);
    // Any node's gateway may get the next request.
    let cursor = options
        .cursor
        .as_ref()
        .filter(|_| workload.kind != ACCESS_LOG_KIND);
    let wanted = cursor.map(|cursor| {
        let name = &workload.name[..workload.name.len().min(POD_PREFIX_BYTES)];
        let first = ObjectKey::new(Some(&workload.namespace), name);
        let mut wanted: BTreeSet<String> = cursor.keys().cloned().collect();
        let snapshot = pods.cache.snapshot();
        let candidates = snapshot.range(first.clone()..);
        for (_, pod) in candidates.take_while(|(key, _)| key.as_str().starts_with(first.as_str())) {
            let attrs = pod.attrs(&pods.kind);
            let field = attrs
                .fields
                .iter()
                .find(|(label, _)| label == "spec.nodeName");
            wanted.extend(field.map(|(_, node)| node.clone()));
        }
        wanted
    });
    let snapshot = nodes.cache.snapshot();
    let nodes = snapshot
        .values()
        .filter(|node| wanted.as_ref().is_none_or(|all| all.contains(node.name())));
    Ok(nodes
        .map(|node| (node.name().to_owned(), is_ready(node)))
        .collect())
}

fn is_ready(node: &Entry) -> bool {
    let status = Node::from_json(&node.value)
        .ok()
        .and_then(|node| node.status);
    let mut conditions = status.iter().flat_map(|s| s.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// A node that is not ready is skipped, because it would delay every poll.
async fn fetch(
    registry: &Registry,
    client: Option<&HttpsClient>,
    (node, is_ready): (String, bool),
    path: String,
    deadline: Instant,
) -> (String, Option<NodeLogs>) {
    const WHAT: &str = "fetching a workload's recent logs";
    if !is_ready {
        return (node, None);
    }
    let request = async {
        let agent = Agent::of(registry.table(), client, &node)?;
        let request = Request::get(format!(
            "{path}&now={}",
            euston_clock::now().as_nanosecond()
        ))
        .body(no_body());
        let request = request.map_err(ApiError::internal)?;
        let response = agent.send(request, NODE_TIMEOUT, WHAT).await?;
        if response.status() != StatusCode::OK {
            return Err(agent.refusal(response, WHAT).await);
        }
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
        let body = body.collect().await.map_err(ApiError::internal)?;
        serde_json::from_slice::<NodeLogs>(&body.to_bytes()).map_err(ApiError::internal)
    };
    let deadline = deadline.min(Instant::now() + NODE_TIMEOUT);
    let response = timeout_at(deadline, Box::pin(request)).await;
    let response = response.unwrap_or_else(|_| Err(ApiError::timeout("timed out")));
    let response = response.inspect_err(|error| {
        tracing::debug!(node, error = error.message, "failed to fetch recent logs");
    });
    (node, response.ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_reach_beyond_its_namespace() {
        let namespace = |rest: &str| Some(Workload::of_path(&format!("{PATH}{rest}"))?.namespace);
        assert_eq!(namespace("/shop/Deployment/a.b-1").unwrap(), "shop");
        for rest in [
            "",
            "x/shop/Job/a",
            "/shop/Job",
            "/shop/Job/a/b",
            "//Job/a",
            "/shop/../a",
            "/shop%2Fbank/Job/a",
        ] {
            assert_eq!(namespace(rest), None, "{rest}");
        }
    }
}
