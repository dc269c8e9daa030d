//! Decodes the needed part of a node's `/stats/summary`, which has the kubelet's format.

use std::collections::HashMap;
use std::time::Duration;

use euston_api::quantity::{Format, Quantity};
use euston_kinds::metrics::{ContainerMetrics, Usage};
use euston_model::error::{ApiError, Result};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use serde::Deserialize;

/// A node's response.
pub struct Summary {
    /// The usage of the whole node.
    pub node: Measurement,
    /// The containers of each pod that runs, by namespace and name.
    pub pods: HashMap<(String, String), Pod>,
}

/// The containers of one pod.
pub struct Pod {
    /// The measurement's time and window.
    pub measured: Measurement,
    /// The usage of each container.
    pub containers: Vec<ContainerMetrics>,
}

/// A usage measurement.
pub struct Measurement {
    /// The end of the measurement window.
    pub at: Timestamp,
    /// The length of the window, in Go's duration syntax.
    pub window: String,
    /// CPU and memory.
    pub usage: Usage,
}

#[derive(Deserialize)]
struct Wire {
    node: Stats,
    #[serde(default)]
    pods: Vec<PodStats>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodStats {
    pod_ref: PodRef,
    #[serde(default)]
    containers: Vec<ContainerStats>,
    #[serde(flatten)]
    stats: Stats,
}

#[derive(Deserialize)]
struct PodRef {
    name: String,
    namespace: String,
}

#[derive(Deserialize)]
struct ContainerStats {
    name: String,
    #[serde(flatten)]
    stats: Stats,
}

#[derive(Deserialize)]
struct Stats {
    cpu: Cpu,
    memory: Memory,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Cpu {
    time: Timestamp,
    #[serde(default)]
    usage_nano_cores: u64,
    #[serde(default)]
    window_nano_seconds: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    #[serde(default)]
    working_set_bytes: u64,
}

impl Stats {
    fn usage(&self) -> Usage {
        let cpu = Quantity::parse(&format!("{}n", self.cpu.usage_nano_cores));
        let bytes = i64::try_from(self.memory.working_set_bytes).unwrap_or(i64::MAX);
        let memory = Quantity::from_value(bytes, Format::BinarySi);
        Usage::from([
            // Digits and an `n` are always a quantity.
            (
                "cpu".to_owned(),
                cpu.map_or_else(|_| ApiQuantity("0".into()), Quantity::to_api),
            ),
            ("memory".to_owned(), memory.to_api()),
        ])
    }

    fn measured(self) -> Measurement {
        let window = Duration::from_nanos(self.cpu.window_nano_seconds);
        Measurement {
            at: self.cpu.time,
            window: format!("{:.3}s", window.as_secs_f64()),
            usage: self.usage(),
        }
    }
}

impl Summary {
    /// Decodes a node's response.
    ///
    /// # Errors
    /// 500 if it has another form.
    pub fn read(json: &[u8]) -> Result<Self> {
        let wire: Wire = serde_json::from_slice(json)
            .map_err(|e| ApiError::internal(format!("failed to decode node metrics: {e}")))?;
        let pods = wire
            .pods
            .into_iter()
            .filter(|pod| !pod.containers.is_empty());
        let pods = pods.map(|pod| {
            let containers = pod
                .containers
                .into_iter()
                .map(|container| ContainerMetrics {
                    usage: container.stats.usage(),
                    name: container.name,
                });
            let figures = Pod {
                containers: containers.collect(),
                measured: pod.stats.measured(),
            };
            ((pod.pod_ref.namespace, pod.pod_ref.name), figures)
        });
        Ok(Self {
            pods: pods.collect(),
            node: wire.node.measured(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_nodes_answer_is_read() {
        let time = "2026-01-02T03:04:05Z";
        let cpu = |nano: u64| json!({ "time": time, "usageNanoCores": nano, "windowNanoSeconds": 12_500_000_000_u64 });
        let pod = |name: &str, containers| {
            json!({ "podRef": { "name": name, "namespace": "shop", "uid": "u" },
                "cpu": cpu(7), "memory": {}, "containers": containers })
        };
        let app = json!({ "name": "app", "cpu": cpu(1_500_000), "memory": { "workingSetBytes": 3 << 20 } });
        let json = json!({
            "node": { "nodeName": "n", "cpu": cpu(0), "memory": { "workingSetBytes": 1_000_001 } },
            "pods": [pod("web", json!([app])), pod("done", json!([]))],
        });
        let summary = Summary::read(json.to_string().as_bytes()).unwrap();
        let amounts = |usage: &Usage| format!("{} {}", usage["cpu"].0, usage["memory"].0);
        assert_eq!(amounts(&summary.node.usage), "0 1000001");
        assert_eq!(summary.pods.len(), 1, "what does not run is left out");
        let web = &summary.pods[&("shop".to_owned(), "web".to_owned())];
        assert_eq!(amounts(&web.containers[0].usage), "1500u 3Mi");
        assert_eq!(web.measured.window, "12.500s");
        assert!(Summary::read(b"{}").is_err());
    }
}
