//! The metrics of the dispatcher that runs in this process.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::{GaugeVec, IntCounterVec, Opts, Registry, TextEncoder};

use crate::dispatcher::{Shared, Waiter};
use crate::engine::{Counts, Engine};

const SUBSCRIPTION: [&str; 4] = ["namespace", "kind", "name", "result"];
const BROKER: [&str; 3] = ["namespace", "broker", "result"];

/// Clones share it.
#[derive(Clone, Default)]
pub struct Metrics(Arc<Mutex<Weak<Shared>>>);

impl Metrics {
    /// It has no series until a dispatcher runs.
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn follow(&self, shared: &Arc<Shared>) {
        *self.0.lock() = Arc::downgrade(shared);
    }

    /// Prometheus' text format.
    pub fn encode(&self) -> String {
        let Some(shared) = self.0.lock().upgrade() else {
            return String::new();
        };
        let registry = (shared.state.lock().engine.as_ref()).map(|one| collect(one, shared.now()));
        let encode = |registry: Registry| TextEncoder::new().encode_to_string(&registry.gather());
        let text = registry.and_then(|registry| registry.and_then(encode).ok());
        text.unwrap_or_default()
    }
}

fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    collector: prometheus::Result<C>,
) -> prometheus::Result<C> {
    let collector = collector?;
    registry.register(Box::new(collector.clone()))?;
    Ok(collector)
}

fn collect(engine: &Engine<Waiter>, now: u64) -> prometheus::Result<Registry> {
    let registry = Registry::new();
    let gauge = |name: &str, help: &str, labels: &[&str]| {
        register(&registry, GaugeVec::new(Opts::new(name, help), labels))
    };
    let counter = |name: &str, help: &str, labels: &[&str]| {
        register(&registry, IntCounterVec::new(Opts::new(name, help), labels))
    };
    let of_subscription = |name, help| gauge(name, help, &SUBSCRIPTION[..3]);
    let gauges = [
        of_subscription("euston_event_backlog", "Events that are not delivered yet.")?,
        of_subscription(
            "euston_event_backlog_bytes",
            "Stored size of the backlog and the dead letters.",
        )?,
        of_subscription(
            "euston_event_oldest_age_seconds",
            "Age of the oldest event in the backlog.",
        )?,
        of_subscription("euston_event_dead_letters", "Stored dead letters.")?,
    ];
    let deliveries = counter(
        "euston_event_deliveries_total",
        "Results of attempts, new dead letters, and dead letters that expired.",
        &SUBSCRIPTION,
    )?;
    for (key, backlog) in engine.backlogs() {
        let counts = backlog.counts;
        if backlog.bytes() == 0 && counts == Counts::default() {
            continue;
        }
        let labels = [&key.name.namespace, key.kind.as_str(), &key.name.name];
        let age = backlog
            .events
            .oldest()
            .map_or(0, |since| now.saturating_sub(since));
        let values = [
            backlog.count() as f64,
            backlog.bytes() as f64,
            age as f64 / 1000.0,
            backlog.dead_letters.count() as f64,
        ];
        for (gauge, value) in gauges.iter().zip(values) {
            gauge.with_label_values(&labels).set(value);
        }
        for (result, count) in [
            ("delivered", counts.delivered),
            ("failed", counts.failed),
            ("postponed", counts.postponed),
            ("dead_letter", counts.dead_letter),
            ("expired", counts.expired),
        ] {
            let labels = [labels[0], labels[1], labels[2], result];
            deliveries.with_label_values(&labels).inc_by(count);
        }
    }
    let help = "Events that were sent to a Broker.";
    let published = counter("euston_events_published_total", help, &BROKER)?;
    let help = "Stored size of a Broker's backlogs and dead letters, divided by its limit.";
    let used = gauge("euston_broker_used_ratio", help, &BROKER[..2])?;
    for (name, route) in engine.routes() {
        let Some(config) = &route.config else {
            continue;
        };
        let ratio = route.bytes as f64 / config.backlog_bytes_max.max(1) as f64;
        used.with_label_values(&[&name.namespace, &name.name])
            .set(ratio);
        for (result, count) in ["accepted", "full", "refused"]
            .into_iter()
            .zip(route.counts)
        {
            let labels = [&name.namespace, &name.name, result];
            published.with_label_values(&labels).inc_by(count);
        }
    }
    Ok(registry)
}
