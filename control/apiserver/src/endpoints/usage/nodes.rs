//! Asks nodes for their figures: each at most once in a few seconds, whoever wants them.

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

use super::summary::Summary;
use crate::endpoints::subresources::agent::no_body;
use crate::outbound::agent::Agent;
use crate::registry::Registry;

/// How long an answer is good for. Nodes average over ten seconds, so that nothing is missed; and `kubectl top` run
/// again by `watch` shows news.
const FRESH: Duration = Duration::from_secs(2);
/// After this time an answer that nobody asked for again is forgotten.
const KEPT: Duration = Duration::from_secs(60);
/// Nodes asked at a time by one request: a thousand nodes are asked within a second.
const ASKED_AT_ONCE: usize = 64;
/// A node that does not answer in this time is left out; it is not Ready soon.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Ten thousand pods take about ten mebibytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Answers of nodes. Those that failed are kept as well, so that a dead node does not delay every request.
#[derive(Default)]
pub struct NodeFigures(Mutex<HashMap<String, Slot>>);

/// Locked by whoever asks the node, so that others wait for the same answer.
type Slot = Arc<tokio::sync::Mutex<Option<(Instant, Option<Arc<Summary>>)>>>;

impl NodeFigures {
    /// The figures of those of these nodes that have some.
    pub async fn of(
        &self,
        registry: &Registry,
        client: Option<&HttpsClient>,
        nodes: impl IntoIterator<Item = String>,
    ) -> HashMap<String, Arc<Summary>> {
        let asked = nodes.into_iter().map(move |node| async move {
            let summary = self.one(registry, client, &node).await;
            summary.map(|summary| (node, summary))
        });
        let answers = stream::iter(asked).buffer_unordered(ASKED_AT_ONCE);
        answers.filter_map(std::future::ready).collect().await
    }

    async fn one(
        &self,
        registry: &Registry,
        client: Option<&HttpsClient>,
        node: &str,
    ) -> Option<Arc<Summary>> {
        let slot = self.slot(node);
        let mut answer = slot.lock().await;
        if let Some((at, summary)) = &*answer
            && at.elapsed() < FRESH
        {
            return summary.clone();
        }
        let asked = tokio::time::timeout(TIMEOUT, ask(registry, client, node)).await;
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
        *answer = Some((Instant::now(), summary.clone()));
        summary
    }

    fn slot(&self, node: &str) -> Slot {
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

async fn ask(registry: &Registry, client: Option<&HttpsClient>, node: &str) -> Result<Summary> {
    const WHAT: &str = "fetching resource usage";
    let agent = Agent::of(registry.table(), client, node)?;
    let request = Request::get("/stats/summary")
        .body(no_body())
        .map_err(ApiError::internal)?;
    let answer = agent.send(request, TIMEOUT, WHAT).await?;
    if answer.status() != StatusCode::OK {
        return Err(agent.refusal(answer, WHAT).await);
    }
    let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX);
    let body = body.collect().await.map_err(ApiError::internal)?;
    Summary::read(&body.to_bytes())
}
