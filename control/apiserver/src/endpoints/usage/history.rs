//! Decodes the nodes' `/stats/history`, and sums it by workload and minute. Pure.

use std::collections::BTreeMap;

use euston_kinds::traffic::{Latency, WorkloadMetrics};
use euston_model::error::{ApiError, Result};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

use super::traffic::{self, Traffic};

/// One node's response.
#[derive(Deserialize)]
pub struct History {
    minutes: Vec<Minute>,
}

#[derive(Deserialize)]
struct Minute {
    /// In Unix seconds.
    start: i64,
    traffic: Traffic,
}

impl History {
    /// Decodes a node's response.
    ///
    /// # Errors
    /// 500 if it has another form.
    pub fn read(json: &[u8]) -> Result<Self> {
        serde_json::from_slice(json)
            .map_err(|e| ApiError::internal(format!("failed to decode node history: {e}")))
    }
}

/// An item of a list with the parameter `history=true`.
#[derive(Serialize)]
pub struct WithHistory {
    /// The recent traffic.
    #[serde(flatten)]
    pub current: WorkloadMetrics,
    /// The minutes with requests, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<PastTraffic>,
}

/// The traffic of a workload in the minute that starts at `timestamp`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PastTraffic {
    timestamp: Time,
    /// The rate of requests.
    pub requests_per_second: f64,
    errors_per_second: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    latency_seconds: Option<Latency>,
}

/// The `current` workloads, and those that had requests earlier.
pub fn extend<'a>(
    current: Vec<WorkloadMetrics>,
    nodes: impl IntoIterator<Item = &'a History>,
    namespace: Option<&str>,
    now: Timestamp,
) -> Vec<WithHistory> {
    let mut minutes: BTreeMap<Timestamp, Vec<&Traffic>> = BTreeMap::new();
    for minute in nodes.into_iter().flat_map(|node| &node.minutes) {
        if let Ok(start) = Timestamp::from_second(minute.start) {
            minutes.entry(start).or_default().push(&minute.traffic);
        }
    }
    let key = |one: &WorkloadMetrics| (one.metadata.namespace.clone(), one.metadata.name.clone());
    let item = |current| WithHistory {
        current,
        history: Vec::new(),
    };
    let current = current.into_iter().map(|one| (key(&one), item(one)));
    let mut all: BTreeMap<_, _> = current.collect();
    for (start, reports) in minutes {
        for mut past in traffic::workloads(reports, namespace, now) {
            // Taking the rates leaves the object of an idle workload.
            let minute = PastTraffic {
                timestamp: Time(start),
                requests_per_second: std::mem::take(&mut past.requests_per_second),
                errors_per_second: std::mem::take(&mut past.errors_per_second),
                latency_seconds: past.latency_seconds.take(),
            };
            let workload = all.entry(key(&past)).or_insert_with(|| item(past));
            workload.history.push(minute);
        }
    }
    all.into_values().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// 60 requests to `shop/NAME`, of which 30 failed.
    fn traffic(name: &str, window: u32) -> Value {
        json!({"windowSeconds": window, "workloads": [{
            "namespace": "shop", "kind": "Deployment", "name": name, "requests": 60, "errors": 30,
            "durationBuckets": [60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], "queued": 0, "coldStarts": 0, "traps": 0,
        }]})
    }

    fn node(minutes: &[(i64, &str, u32)]) -> History {
        let minutes = minutes.iter().map(
            |(start, name, window)| json!({"start": start, "traffic": traffic(name, *window)}),
        );
        let json = json!({"minutes": Value::from_iter(minutes)});
        History::read(json.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn minutes_are_summed_over_nodes_and_idle_workloads_are_listed() {
        let nodes = [
            node(&[(60, "idle", 60), (120, "web", 60)]),
            node(&[(60, "web", 60), (120, "web", 20), (i64::MAX, "web", 60)]),
        ];
        let now = Timestamp::UNIX_EPOCH;
        let recent = Traffic::read(traffic("web", 10).to_string().as_bytes()).unwrap();
        let current = traffic::workloads([&recent], None, now);
        let rates = extend(current, &nodes, None, now).into_iter().map(|one| {
            let past = one.history.iter().map(|minute| {
                let start = minute.timestamp.0.as_second();
                json!([start, minute.requests_per_second, minute.errors_per_second])
            });
            let past = Value::from_iter(past);
            let current = &one.current;
            json!([current.workload.name, current.requests_per_second, past])
        });
        let expected = json!([
            ["idle", 0.0, [[60, 1.0, 0.5]]],
            ["web", 6.0, [[60, 1.0, 0.5], [120, 4.0, 2.0]]],
        ]);
        assert_eq!(Value::from_iter(rates), expected);
        assert!(extend(Vec::new(), &nodes, Some("other"), now).is_empty());
    }
}
