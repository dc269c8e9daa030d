//! The API group `metrics.euston.dev`: the recent HTTP traffic of workloads and pods. Nothing is stored; the API server
//! queries the nodes. See docs/operations/monitoring.md.

use euston_api::field::ErrorList;
use euston_model::kind::{Kind, VirtualSource};
use euston_model::strategy::{Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::common::cells;

/// The group.
pub const GROUP: &str = "metrics.euston.dev";

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(PodTrafficStrategy, "podtraffic", true).virtual_source(VirtualSource::Nodes),
        Kind::new(WorkloadMetricsStrategy, "workloadmetrics", true)
            .virtual_source(VirtualSource::Nodes),
    ]
}

/// WorkloadMetrics is the HTTP traffic of a workload in the last 10 to 20 seconds, summed over all nodes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "dev.euston.metrics.v1.WorkloadMetrics")]
pub struct WorkloadMetrics {
    /// The kind of the object.
    pub kind: String,
    /// The version of the schema that the object follows.
    pub api_version: String,
    /// Standard object's metadata. The name is the workload's kind in lower case, a dot, and its name.
    pub metadata: ObjectMeta,
    /// The top-level owner of the pods.
    pub workload: WorkloadReference,
    /// When the figures were summed.
    pub timestamp: Time,
    /// The rate of requests to the workload.
    pub requests_per_second: f64,
    /// The rate of responses with a 5xx status, including those of the host.
    pub errors_per_second: f64,
    /// Percentiles of the request duration. Absent without requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency_seconds: Option<Latency>,
    /// Requests that wait for an instance now.
    pub queued: u64,
    /// Cold starts in the window.
    pub cold_starts: u64,
    /// Traps in the window.
    pub traps: u64,
    /// Calls to the workload, by source.
    pub inbound: Vec<PeerTraffic>,
    /// Calls from the workload, by destination.
    pub outbound: Vec<PeerTraffic>,
}

/// WorkloadReference names a workload in the namespace of the object.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "dev.euston.metrics.v1.WorkloadReference")]
pub struct WorkloadReference {
    /// Such as Deployment or StatefulSet; Pod for a pod without a controller.
    pub kind: String,
    /// The name of the workload.
    pub name: String,
}

/// Latency holds percentiles in seconds, interpolated within the buckets of a histogram.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "dev.euston.metrics.v1.Latency")]
pub struct Latency {
    /// The median.
    pub p50: f64,
    /// The 95th percentile.
    pub p95: f64,
    /// The 99th percentile.
    pub p99: f64,
}

/// PeerTraffic is the traffic between a workload and one peer, in one direction.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "dev.euston.metrics.v1.PeerTraffic")]
pub struct PeerTraffic {
    /// The namespace of the peer; empty outside the cluster.
    pub namespace: String,
    /// The kind of the peer; External outside the cluster.
    pub kind: String,
    /// The name of the peer. Outside the cluster it is "ingress" for a source, and the host for a destination.
    pub name: String,
    /// The rate of requests.
    pub requests_per_second: f64,
    /// The rate of responses with a 5xx status.
    pub errors_per_second: f64,
}

/// PodTraffic is the request rate of a pod in the last 10 to 20 seconds. It exists while the pod's node reports traffic figures.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "dev.euston.metrics.v1.PodTraffic")]
pub struct PodTraffic {
    /// The kind of the object.
    pub kind: String,
    /// The version of the schema that the object follows.
    pub api_version: String,
    /// Standard object's metadata, with the name and labels of the pod.
    pub metadata: ObjectMeta,
    /// When the figure was read.
    pub timestamp: Time,
    /// The rate of requests to the pod; zero if it is idle.
    pub requests_per_second: f64,
}

macro_rules! resource {
    ($kind:ident, $plural:literal) => {
        impl Resource for $kind {
            const API_VERSION: &'static str = "metrics.euston.dev/v1";
            const GROUP: &'static str = GROUP;
            const KIND: &'static str = stringify!($kind);
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = NamespaceResourceScope;
        }

        impl Metadata for $kind {
            type Ty = ObjectMeta;

            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }
    };
}
resource!(WorkloadMetrics, "workloadmetrics");
resource!(PodTraffic, "podtraffic");

const REQUESTS: Column = Column::string("Requests/s", "The rate of requests.");

fn rate(per_second: f64) -> Value {
    format!("{per_second:.1}").into()
}

struct WorkloadMetricsStrategy;

impl Strategy for WorkloadMetricsStrategy {
    type Object = WorkloadMetrics;

    /// The kind is read-only.
    fn validate(&self, _object: &WorkloadMetrics) -> ErrorList {
        ErrorList::new()
    }

    fn columns(&self) -> &'static [Column] {
        const COLUMNS: &[Column] = &[
            NAME,
            REQUESTS,
            Column::string("Errors/s", "The rate of responses with a 5xx status."),
            Column::string("P50", "The median request duration."),
            Column::string("P95", "The 95th percentile of the request duration."),
            Column::string("P99", "The 99th percentile of the request duration."),
            Column::integer("Queued", "Requests that wait for an instance."),
            Column::integer("Cold-Starts", "Cold starts in the window.").wide(),
            Column::integer("Traps", "Traps in the window.").wide(),
        ];
        COLUMNS
    }

    fn row(&self, object: &WorkloadMetrics, _now: Timestamp) -> Vec<Value> {
        let latency = |percentile: fn(Latency) -> f64| match object.latency_seconds {
            Some(latency) => format!("{:.1}ms", percentile(latency) * 1000.0).into(),
            None => Value::from("<none>"),
        };
        vec![
            cells::name(&object.metadata),
            rate(object.requests_per_second),
            rate(object.errors_per_second),
            latency(|latency| latency.p50),
            latency(|latency| latency.p95),
            latency(|latency| latency.p99),
            object.queued.into(),
            object.cold_starts.into(),
            object.traps.into(),
        ]
    }
}

struct PodTrafficStrategy;

impl Strategy for PodTrafficStrategy {
    type Object = PodTraffic;

    /// The kind is read-only.
    fn validate(&self, _object: &PodTraffic) -> ErrorList {
        ErrorList::new()
    }

    fn columns(&self) -> &'static [Column] {
        &[NAME, REQUESTS]
    }

    fn row(&self, object: &PodTraffic, _now: Timestamp) -> Vec<Value> {
        vec![
            cells::name(&object.metadata),
            rate(object.requests_per_second),
        ]
    }
}
