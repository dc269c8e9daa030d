//! Keeps a link from the dispatcher to every node that is neither hollow nor lost.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use euston_client::{ChangeBatch, Informer, Selection, without_managed_fields};
use euston_dispatcher::Dispatcher;
use euston_events::link::{PATH, PROTOCOL};
use euston_link::dial;
use euston_tls::HttpsClient;
use http::StatusCode;
use k8s_openapi::api::core::v1::Node;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const REDIAL_MIN: Duration = Duration::from_millis(20);
/// Below the time for which a node holds an event without a link.
const REDIAL_MAX: Duration = Duration::from_secs(4);
/// For a node of a release without links. Its upgrade changes the Node, which ends the wait.
const REDIAL_UNSUPPORTED: Duration = Duration::from_secs(300);
/// A node that has had no link for this long is reported, once.
const WARN_AFTER: Duration = Duration::from_secs(60);
/// The links of a node's replaced processes that may still complete deliveries.
const REPLACED_MAX: usize = 4;

/// The task of one node. Dropping it closes the link.
struct Link {
    address: SocketAddr,
    node_changed: Arc<Notify>,
    _task: DropGuard,
}

/// Runs until it is dropped, which closes all links.
pub(super) async fn maintain(client: &kube::Client, dispatcher: &Dispatcher, https: &HttpsClient) {
    let stop = CancellationToken::new();
    let _informer = stop.clone().drop_guard();
    let real = Selection::labels(format!("!{}", euston_api::labels::HOLLOW));
    let nodes: Informer<Node> = Informer::start(without_managed_fields(client), real, stop);
    let mut changes = nodes.subscribe();
    let mut links: HashMap<String, Link> = HashMap::new();
    while let Some(batch) = changes.next().await {
        let names: Vec<String> = match batch {
            ChangeBatch::Keys(keys) => keys.iter().map(|key| key.name.to_string()).collect(),
            ChangeBatch::Relist => {
                let listed = nodes.list().into_iter();
                let listed = listed.filter_map(|node| node.metadata.name.clone());
                listed.chain(links.keys().cloned()).collect()
            }
        };
        for name in names {
            let address = nodes.get("", &name).and_then(|node| link_address(&node));
            match (address, links.get(&name)) {
                (None, _) => drop(links.remove(&name)),
                (Some(address), Some(link)) if link.address == address => {
                    link.node_changed.notify_one();
                }
                (Some(address), _) => {
                    let link = Link::start(dispatcher.clone(), https.clone(), &name, address);
                    links.insert(name, link);
                }
            }
        }
    }
}

/// A node that reports that it is not ready still has a link, because its pods may be starting or terminating.
fn link_address(node: &Node) -> Option<SocketAddr> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let is_lost = conditions.any(|one| one.type_ == "Ready" && one.status == "Unknown");
    euston_heartbeat::agent_address(node).filter(|_| !is_lost)
}

impl Link {
    fn start(dispatcher: Dispatcher, https: HttpsClient, node: &str, address: SocketAddr) -> Self {
        let (node_changed, stop) = (Arc::new(Notify::new()), CancellationToken::new());
        let task = keep_open(
            (dispatcher, https),
            (node.to_owned(), address),
            node_changed.clone(),
        );
        tokio::spawn(stop.clone().run_until_cancelled_owned(Box::pin(task)));
        Self {
            address,
            node_changed,
            _task: stop.drop_guard(),
        }
    }
}

async fn keep_open(
    (dispatcher, https): (Dispatcher, HttpsClient),
    (node, address): (String, SocketAddr),
    node_changed: Arc<Notify>,
) {
    let (mut delay, mut warn_at) = (REDIAL_MIN, Some(Instant::now() + WARN_AFTER));
    let mut links = JoinSet::new();
    loop {
        let url = format!("https://{address}{PATH}");
        let dialed = timeout(DIAL_TIMEOUT, Box::pin(dial(&https, url, PROTOCOL))).await;
        let mut report = |error: String| match warn_at.take_if(|at| *at <= Instant::now()) {
            Some(_) => tracing::warn!(%node, %error, "the node's pods cannot publish events"),
            None => tracing::debug!(%node, %error, "cannot open the event link"),
        };
        match dialed {
            Ok(Ok(Ok(wire))) => {
                let opened = Instant::now();
                let (dispatcher, node, vacant) =
                    (dispatcher.clone(), node.clone(), Arc::new(Notify::new()));
                let ended = vacant.clone();
                while links.try_join_next().is_some() {}
                if links.len() > REPLACED_MAX {
                    links.abort_all();
                }
                links.spawn(async move {
                    let result = dispatcher.serve_replaceable_link(&node, wire, &ended).await;
                    tracing::debug!(%node, ?result, "the event link ended");
                    ended.notify_one();
                });
                vacant.notified().await;
                if opened.elapsed() > REDIAL_MAX {
                    delay = REDIAL_MIN;
                }
                warn_at = Some(Instant::now() + WARN_AFTER);
            }
            Ok(Ok(Err(StatusCode::NOT_FOUND))) => delay = REDIAL_UNSUPPORTED,
            Ok(Ok(Err(status))) => report(format!("it responded with {status}")),
            Ok(Err(error)) => report(error.to_string()),
            Err(_) => report(format!("no response within {DIAL_TIMEOUT:?}")),
        }
        delay = tokio::select! {
            () = sleep(delay) => euston_retry::exponential(delay, REDIAL_MAX, 1),
            () = node_changed.notified() => REDIAL_MIN,
        };
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_lost_node_or_one_without_an_address_has_no_link() {
        for (ready, has_link) in [("True", true), ("False", true), ("Unknown", false)] {
            let node = json!({"status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
                "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            }});
            let address = link_address(&serde_json::from_value(node).unwrap());
            assert_eq!(address.is_some(), has_link, "{ready}");
        }
        assert_eq!(link_address(&Node::default()), None);
    }
}
