//! Streams this node's request load to the controllers: that of request-scaled Services, and of those with checked rollouts.
//!
//! `services` and `first_calls` hold the changes since the previous line, and `rollouts` a complete list. A line is sent immediately when a request
//! starts to wait for a pod or a canary fails, and otherwise once a second. Occasional lines without changes serve as a keep-alive.

use super::{Api, MASTERS, refusal};
use axum::Router;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use euston_api::canary::ServiceReport;
use euston_network::{ActivitySampler, Load, PodNet};
use euston_tls::PeerIdentity;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Between two lines that are not urgent.
const EVERY: Duration = Duration::from_secs(1);
/// The keep-alive interval: lines without changes are sent only this often.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/demand", get(stream))
}

/// By namespace and name.
type Loads = HashMap<(Arc<str>, Arc<str>), Load>;

/// Controllers keep the last report of each Service, so one that is no longer counted is reported as idle.
fn changes(before: &Loads, now: &Loads) -> Vec<Value> {
    let gone = before.iter().filter(|(key, _)| !now.contains_key(key));
    let gone = gone.map(|(key, load)| {
        (
            key,
            Load {
                active: 0,
                held: 0,
                ..*load
            },
        )
    });
    let all = now.iter().map(|(key, load)| (key, *load)).chain(gone);
    let changed = all.filter(|(key, load)| before.get(key).copied().unwrap_or_default() != *load);
    Vec::from_iter(changed.map(|(key, load)| {
        json!({
            "namespace": *key.0, "name": *key.1, "active": load.active, "held": load.held,
            "busyMillis": u64::try_from(load.busy.as_millis()).unwrap_or(u64::MAX),
            "requests": load.requests,
        })
    }))
}

struct LoadReporter {
    net: Arc<PodNet>,
    held: watch::Receiver<u64>,
    /// The loads that were last sent.
    sent: Loads,
    sampler: ActivitySampler,
    /// The version of the first calls that was last sent.
    first_calls: u64,
    /// The reports that were last sent.
    rollouts: Vec<ServiceReport>,
    /// When the next line is due, and when the next keep-alive is.
    next: Instant,
    silence: Instant,
}

async fn stream(State(api): State<Api>, peer: Option<Extension<PeerIdentity>>) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let now = Instant::now();
    let reporter = LoadReporter {
        held: api.net.table().held(),
        net: api.net.clone(),
        sent: HashMap::new(),
        sampler: ActivitySampler::default(),
        first_calls: 0,
        rollouts: Vec::new(),
        next: now,
        silence: now,
    };
    let lines = futures::stream::unfold(reporter, |mut reporter| async move {
        let line = reporter.line().await;
        Some((Ok::<_, Infallible>(line), reporter))
    });
    let lines = futures::StreamExt::take_until(lines, api.shutdown.clone().cancelled_owned());
    let kind = [(header::CONTENT_TYPE, "application/jsonl")];
    (kind, Body::from_stream(lines)).into_response()
}

impl LoadReporter {
    async fn line(&mut self) -> Bytes {
        loop {
            tokio::select! {
                () = sleep_until(self.next) => {}
                // Its sender lives as long as the table.
                _ = self.held.changed() => {}
            }
            let now = Instant::now();
            self.next = now + EVERY;
            let sent = Loads::from_iter(self.net.loads().into_iter().map(|(service, load)| {
                (
                    (service.def.namespace.clone(), service.def.name.clone()),
                    load,
                )
            }));
            let changes = changes(&self.sent, &sent);
            self.sent = sent;
            let rollouts = self.sampler.sample(self.net.table());
            let is_quiet =
                rollouts == self.rollouts && rollouts.iter().all(|one| one.requests == 0);
            self.rollouts = rollouts;
            let first_calls = self
                .net
                .table()
                .first_calls()
                .changes(&mut self.first_calls);
            if changes.is_empty() && first_calls.is_empty() && is_quiet && now < self.silence {
                continue;
            }
            self.silence = now + SILENCE_MAX;
            let line =
                json!({"services": changes, "rollouts": self.rollouts, "first_calls": first_calls});
            return format!("{line}\n").into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_stops_scaling_during_a_request_is_reported_as_idle() {
        let loads = |active| {
            Loads::from([(
                ("shop".into(), "web".into()),
                Load {
                    active,
                    held: active,
                    requests: 7,
                    ..Load::default()
                },
            )])
        };
        let idle = json!({"namespace": "shop", "name": "web", "active": 0, "held": 0, "busyMillis": 0, "requests": 7});
        assert_eq!(changes(&loads(1), &Loads::new()), [idle]);
        assert!(changes(&loads(0), &Loads::new()).is_empty());
        assert!(changes(&loads(1), &loads(1)).is_empty());
    }
}
