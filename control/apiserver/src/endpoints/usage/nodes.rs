//! Fetches reports from nodes, and caches them for a few seconds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_model::error::{ApiError, Result};
use euston_tls::HttpsClient;
use futures::{StreamExt, stream};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::history::History;
use super::summary::Summary;
use super::traffic::Traffic;
use crate::endpoints::subresources::agent::no_body;
use crate::outbound::agent::Agent;
use crate::registry::Registry;

/// How long a report is reused. Nodes average over ten seconds, so nothing is missed, and
/// `watch kubectl top` still shows fresh values.
const FRESH: Duration = Duration::from_secs(2);
/// An unused report is dropped after this long.
const KEPT: Duration = Duration::from_secs(60);
/// Concurrent fetches per request, enough to query a thousand nodes within a second.
const ASKED_AT_ONCE: usize = 64;
/// A node that timed out is left out for this long, so that it delays few requests of a client that polls.
const TIMED_OUT: Duration = Duration::from_secs(10);
/// Nodes that have not responded by then are left out, however many are unreachable.
const DEADLINE: Duration = Duration::from_secs(15);
/// Ten thousand pods take about ten mebibytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The cached reports of all nodes.
#[derive(Default)]
pub struct NodeFigures {
    pub(super) usage: Reports<Summary>,
    pub(super) traffic: Reports<Traffic>,
    pub(super) history: Reports<History>,
}

/// A document that every node serves.
pub(super) trait Report: Sized {
    const PATH: &'static str;
    /// A node that does not respond in this time is left out.
    const TIMEOUT: Duration;
    fn decode(json: &[u8]) -> Result<Self>;
}

impl Report for Summary {
    const PATH: &'static str = "/stats/summary";
    const TIMEOUT: Duration = Duration::from_secs(5);
    fn decode(json: &[u8]) -> Result<Self> {
        Self::read(json)
    }
}

impl Report for Traffic {
    const PATH: &'static str = "/stats/traffic";
    /// Shorter, because dashboards poll it.
    const TIMEOUT: Duration = Duration::from_secs(3);
    fn decode(json: &[u8]) -> Result<Self> {
        Self::read(json)
    }
}

impl Report for History {
    const PATH: &'static str = "/stats/history";
    const TIMEOUT: Duration = Duration::from_secs(5);
    fn decode(json: &[u8]) -> Result<Self> {
        Self::read(json)
    }
}

/// One report per node. Failures are cached as well, so that a dead node does not delay every request.
pub(super) struct Reports<R>(Mutex<HashMap<String, Slot<R>>>);

/// A result and its expiry time. Locked during a fetch, so that concurrent requests share it.
type Slot<R> = Arc<tokio::sync::Mutex<Option<(Instant, Option<Arc<R>>)>>>;

impl<R> Default for Reports<R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<R: Report> Reports<R> {
    /// The reports of these nodes, omitting those that fail.
    pub(super) async fn of(
        &self,
        registry: &Registry,
        client: Option<&HttpsClient>,
        nodes: impl IntoIterator<Item = String>,
    ) -> HashMap<String, Arc<R>> {
        let asked = nodes.into_iter().map(move |node| async move {
            let summary = self.one(registry, client, &node).await;
            summary.map(|summary| (node, summary))
        });
        let answers = stream::iter(asked).buffer_unordered(ASKED_AT_ONCE);
        let answers = answers.take_until(tokio::time::sleep(DEADLINE));
        answers.filter_map(std::future::ready).collect().await
    }

    async fn one(
        &self,
        registry: &Registry,
        client: Option<&HttpsClient>,
        node: &str,
    ) -> Option<Arc<R>> {
        let slot = self.slot(node);
        let mut answer = slot.lock().await;
        if let Some((expiry, summary)) = &*answer
            && Instant::now() < *expiry
        {
            return summary.clone();
        }
        let asked = tokio::time::timeout(R::TIMEOUT, ask(registry, client, node)).await;
        let lifetime = if asked.is_ok() { FRESH } else { TIMED_OUT };
        let summary = match asked {
            Ok(Ok(summary)) => Some(Arc::new(summary)),
            Ok(Err(error)) => {
                tracing::debug!(node, error = error.message, "failed to fetch node metrics");
                None
            }
            Err(_) => {
                tracing::debug!(node, "timed out fetching node metrics");
                None
            }
        };
        *answer = Some((Instant::now() + lifetime, summary.clone()));
        summary
    }

    fn slot(&self, node: &str) -> Slot<R> {
        let slots = &mut *self.0.lock();
        if let Some(slot) = slots.get(node) {
            return slot.clone();
        }
        slots.retain(|_, slot| match slot.try_lock() {
            Ok(answer) => answer.as_ref().is_some_and(|(at, _)| at.elapsed() < KEPT),
            Err(_) => true,
        });
        slots.entry(node.to_owned()).or_default().clone()
    }
}

async fn ask<R: Report>(
    registry: &Registry,
    client: Option<&HttpsClient>,
    node: &str,
) -> Result<R> {
    const WHAT: &str = "fetching node metrics";
    let agent = Agent::of(registry.table(), client, node)?;
    let request = Request::get(R::PATH)
        .body(no_body())
        .map_err(ApiError::internal)?;
    let answer = agent.send(request, DEADLINE, WHAT).await?;
    if answer.status() != StatusCode::OK {
        return Err(agent.refusal(answer, WHAT).await);
    }
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX);
    let body = body.collect().await.map_err(ApiError::internal)?;
    R::decode(&body.to_bytes())
}
