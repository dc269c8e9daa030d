//! Collects request metrics: one stream from each Ready node, through the API server.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use euston_api::canary::ServiceReport;
use euston_client::{Informer, ObjectKey};
use futures::AsyncBufReadExt;
use futures::io::AsyncReadExt;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::config::Measure;
use crate::canary::Reports;
use crate::informers::ready_nodes;

/// Nodes report at least every 5 s. A stream that is silent for this long is reopened.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The delay before reopening a failed stream.
const AGAIN: Duration = Duration::from_secs(1);
/// The same after a stream that had been open for longer. Requests may be waiting for a pod in the node's next process.
const AGAIN_FIRST: Duration = Duration::from_millis(50);
/// Bytes of a line: some ten thousand Services that all changed.
const LINE_MAX: u64 = 4 << 20;

/// One node's counters since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Load {
    /// Requests in flight.
    pub(super) active: u64,
    /// Those that wait for a pod.
    pub(super) held: u64,
    /// The time that requests took, added up.
    busy_millis: u64,
    /// All requests received.
    #[serde(default)]
    requests: u64,
}

#[derive(Deserialize)]
struct Line {
    services: Vec<LoadReport>,
    /// `None` from a node of version 0.1.
    rollouts: Option<Vec<ServiceReport>>,
    #[serde(default)]
    first_calls: Vec<euston_api::release::Outcomes>,
}

#[derive(Deserialize)]
struct LoadReport {
    namespace: String,
    name: String,
    #[serde(flatten)]
    load: Load,
}

type Loads = HashMap<ObjectKey, Load>;

/// The latest reports of the nodes.
pub(super) struct Feed {
    /// By node; only those whose stream is open.
    nodes: Mutex<HashMap<String, Loads>>,
    wanted: Notify,
    rollouts: Arc<Reports>,
}

/// Requests for a Service on all nodes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Total {
    pub(super) active: u64,
    pub(super) held: u64,
    /// By node: the time that requests took, and how many came.
    pub(super) sums: HashMap<String, [u64; 2]>,
}

impl Total {
    /// Whether a node has counted more requests than at an earlier moment.
    pub(super) fn has_requests_since(&self, before: &Self) -> bool {
        self.sums.iter().any(|(node, [_, requests])| {
            let before = before.sums.get(node);
            before.is_some_and(|[_, before]| requests > before)
        })
    }

    /// The average concurrency or request rate since an earlier total.
    pub(super) fn since(&self, before: &Self, passed: Duration, measure: Measure) -> f64 {
        let (which, unit) = match measure {
            Measure::Concurrency => (0, 1000.0),
            Measure::Rate => (1, 1.0),
        };
        let grown = |(node, sums): (&String, &[u64; 2])| {
            // A node that started again counts from zero; what it counted before it is lost.
            let before = before.sums.get(node).unwrap_or(sums);
            sums[which].saturating_sub(before[which])
        };
        let grown: u64 = self.sums.iter().map(grown).sum();
        let passed = passed.as_secs_f64().max(0.001);
        let average = grown as f64 / unit / passed;
        // Held requests count in full, however short the interval was.
        average.max(self.held as f64)
    }
}

impl Feed {
    pub(super) fn new(rollouts: Arc<Reports>) -> Self {
        Self {
            nodes: Mutex::default(),
            wanted: Notify::new(),
            rollouts,
        }
    }

    fn forget(&self, node: &str) {
        self.nodes.lock().remove(node);
        self.rollouts.remove_node(node);
    }

    /// Starts streaming from the nodes. No stream is opened before the first call.
    pub(super) fn want(&self) {
        self.wanted.notify_one();
    }

    /// The totals of these Services, and whether all `nodes` are reporting.
    pub(super) fn total(&self, services: &[ObjectKey], nodes: &HashSet<String>) -> (Total, bool) {
        let heard = self.nodes.lock();
        let mut total = Total::default();
        for (node, loads) in heard.iter() {
            let mut sums = [0; 2];
            for load in services.iter().filter_map(|service| loads.get(service)) {
                total.active += load.active;
                total.held += load.held;
                sums[0] += load.busy_millis;
                sums[1] += load.requests;
            }
            total.sums.insert(node.clone(), sums);
        }
        let whole = nodes.iter().all(|node| heard.contains_key(node));
        (total, whole)
    }

    /// Follows the Ready nodes once `want` has been called. Calls `tell` for every Service with
    /// held requests.
    pub(super) async fn follow(
        self: Arc<Self>,
        client: Client,
        nodes: Informer<Node>,
        tell: impl Fn(&ObjectKey) + Clone + Send + Sync + 'static,
        shutdown: CancellationToken,
    ) {
        tokio::select! {
            () = self.wanted.notified() => {}
            () = self.rollouts.wanted() => {}
            () = shutdown.cancelled() => return,
        }
        let mut changes = nodes.subscribe();
        let mut streams: HashMap<String, AbortHandle> = HashMap::new();
        let mut tasks = JoinSet::new();
        loop {
            let ready = ready_nodes(&nodes);
            streams.retain(|name, stream| {
                let keep = ready.contains(name);
                if !keep {
                    stream.abort();
                    self.forget(name);
                }
                keep
            });
            for name in ready {
                if let Entry::Vacant(place) = streams.entry(name) {
                    let name = place.key().clone();
                    let listening = self.clone().listen(client.clone(), name, tell.clone());
                    place.insert(tasks.spawn(listening));
                }
            }
            tokio::select! {
                news = changes.next() => if news.is_none() { return },
                // Reap aborted tasks.
                Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
                () = shutdown.cancelled() => return,
            }
        }
    }

    async fn listen(
        self: Arc<Self>,
        client: Client,
        node: String,
        tell: impl Fn(&ObjectKey) + Send + Sync,
    ) {
        loop {
            let opened = Instant::now();
            if let Err(error) = self.read(&client, &node, &tell).await {
                tracing::debug!(
                    node,
                    error,
                    "cannot read a node's request metrics; retrying"
                );
            }
            self.forget(&node);
            let has_lasted = opened.elapsed() > AGAIN;
            sleep(if has_lasted { AGAIN_FIRST } else { AGAIN }).await;
        }
    }

    async fn read(
        &self,
        client: &Client,
        node: &str,
        tell: &(impl Fn(&ObjectKey) + Send + Sync),
    ) -> Result<(), String> {
        let path = format!("/api/v1/nodes/{node}/proxy/demand");
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(|error| error.to_string())?;
        let stream = timeout(SILENCE_MAX, client.request_stream(request)).await;
        let stream = stream.map_err(|_| "no answer".to_owned())?;
        let mut stream = Box::pin(stream.map_err(|error| error.to_string())?);
        loop {
            let mut line = String::new();
            let mut bounded = stream.as_mut().take(LINE_MAX);
            let read = timeout(SILENCE_MAX, bounded.read_line(&mut line)).await;
            let length = read.map_err(|_| "it is silent".to_owned())?;
            if length.map_err(|error| error.to_string())? == 0 {
                return Err("it has ended".to_owned());
            }
            let line: Line = serde_json::from_str(&line).map_err(|error| error.to_string())?;
            self.rollouts.record(node, line.rollouts, Instant::now());
            self.rollouts
                .first_calls
                .record(node, line.first_calls, Instant::now());
            let mut waiting = Vec::new();
            let mut nodes = self.nodes.lock();
            let loads = nodes.entry(node.to_owned()).or_default();
            for said in line.services {
                let key = ObjectKey::new(&said.namespace, &said.name);
                if said.load.held > 0 {
                    waiting.push(key.clone());
                }
                loads.insert(key, said.load);
            }
            drop(nodes);
            waiting.iter().for_each(tell);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_lasted_is_reopened_sooner_than_one_that_fails_at_once() {
        let (began, attempts) = (Instant::now(), Arc::new(Mutex::new(Vec::new())));
        let recorded = attempts.clone();
        // The first response ends after 5 s, and all others at once.
        let node = tower::service_fn(move |_| {
            recorded.lock().push(began.elapsed().as_millis());
            async move {
                tokio::time::sleep_until(began + Duration::from_secs(5)).await;
                http::Response::builder().body(kube::client::Body::empty())
            }
        });
        let feed = Arc::new(Feed::new(Arc::default()));
        let listen = feed.listen(Client::new(node, "default"), "a".to_owned(), |_| {});
        timeout(Duration::from_secs(8), listen).await.unwrap_err();
        assert_eq!(*attempts.lock(), [0, 5050, 6050, 7050]);
    }

    #[test]
    fn concurrency_is_the_time_that_requests_took_and_a_rate_their_number() {
        let total = |held, busy: &[(&str, u64)]| Total {
            active: held,
            held,
            sums: busy
                .iter()
                .map(|(node, busy)| ((*node).to_owned(), [*busy, *busy / 100]))
                .collect(),
        };
        for (before, after, expect) in [
            (total(0, &[("a", 0)]), total(0, &[("a", 4000)]), 2.0),
            (total(0, &[("a", 1000)]), total(0, &[("a", 1000)]), 0.0),
            (
                total(0, &[("a", 0), ("b", 0)]),
                total(0, &[("a", 2000), ("b", 4000)]),
                3.0,
            ),
            // A new or restarted node contributes nothing yet.
            (total(0, &[]), total(0, &[("a", 9000)]), 0.0),
            (total(0, &[("a", 9000)]), total(0, &[("a", 10)]), 0.0),
            (total(0, &[("a", 0)]), total(7, &[("a", 0)]), 7.0),
        ] {
            let passed = Duration::from_secs(2);
            let got = after.since(&before, passed, Measure::Concurrency);
            assert!((got - expect).abs() < 1e-9, "{after:?}: {got}");
            let rate = after.since(&before, passed, Measure::Rate);
            let expect = if after.held > 0 { 7.0 } else { 10.0 * expect };
            assert!((rate - expect).abs() < 1e-9, "{after:?}: {rate}");
        }
    }
}
