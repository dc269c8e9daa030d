//! The API group `metrics.k8s.io`: the current resource usage of nodes and pods. Nothing is stored; the API server
//! queries the nodes. The types follow `k8s.io/metrics/pkg/apis/metrics/v1beta1`.

use std::collections::BTreeMap;

use euston_api::field::ErrorList;
use euston_model::kind::{Kind, VirtualSource};
use euston_model::strategy::{Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::{ClusterResourceScope, Metadata, NamespaceResourceScope, Resource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::common::cells;

/// The group.
pub const GROUP: &str = "metrics.k8s.io";
const VERSION: &str = "v1beta1";
const API_VERSION: &str = "metrics.k8s.io/v1beta1";

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    // Clients know these resources as `nodes` and `pods`, after the objects that they measure.
    vec![
        Kind::new(NodeMetricsStrategy, "", false).virtual_source(VirtualSource::Nodes),
        Kind::new(PodMetricsStrategy, "", true).virtual_source(VirtualSource::Nodes),
    ]
}

/// What one resource is used by: `cpu`, `memory`.
pub type Usage = BTreeMap<String, Quantity>;

/// NodeMetrics sets resource usage metrics of a node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.NodeMetrics")]
pub struct NodeMetrics {
    /// The kind of the object.
    pub kind: String,
    /// The version of the schema that the object follows.
    pub api_version: String,
    /// Standard object's metadata.
    pub metadata: ObjectMeta,
    /// The end of the time span that the usage was measured in.
    pub timestamp: Time,
    /// The length of that time span.
    pub window: String,
    /// The memory usage is the memory working set.
    pub usage: Usage,
}

/// PodMetrics sets resource usage metrics of a pod.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.PodMetrics")]
pub struct PodMetrics {
    /// The kind of the object.
    pub kind: String,
    /// The version of the schema that the object follows.
    pub api_version: String,
    /// Standard object's metadata.
    pub metadata: ObjectMeta,
    /// The end of the time span that the usage was measured in.
    pub timestamp: Time,
    /// The length of that time span.
    pub window: String,
    /// Metrics for all containers that run.
    pub containers: Vec<ContainerMetrics>,
}

/// ContainerMetrics sets resource usage metrics of a container.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "io.k8s.metrics.pkg.apis.metrics.v1beta1.ContainerMetrics")]
pub struct ContainerMetrics {
    /// The name of the container in the pod's spec.
    pub name: String,
    /// The memory usage is the memory working set.
    pub usage: Usage,
}

impl NodeMetrics {
    /// What a node used in the `window` up to `timestamp`.
    pub fn new(metadata: ObjectMeta, timestamp: Timestamp, window: String, usage: Usage) -> Self {
        Self {
            kind: Self::KIND.to_owned(),
            api_version: API_VERSION.to_owned(),
            metadata,
            timestamp: Time(timestamp),
            window,
            usage,
        }
    }
}

impl PodMetrics {
    /// What a pod's containers used in the `window` up to `timestamp`.
    pub fn new(
        metadata: ObjectMeta,
        timestamp: Timestamp,
        window: String,
        containers: Vec<ContainerMetrics>,
    ) -> Self {
        Self {
            kind: Self::KIND.to_owned(),
            api_version: API_VERSION.to_owned(),
            metadata,
            timestamp: Time(timestamp),
            window,
            containers,
        }
    }
}

impl Resource for NodeMetrics {
    const API_VERSION: &'static str = API_VERSION;
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "NodeMetrics";
    const VERSION: &'static str = VERSION;
    const URL_PATH_SEGMENT: &'static str = "nodes";
    type Scope = ClusterResourceScope;
}

impl Resource for PodMetrics {
    const API_VERSION: &'static str = API_VERSION;
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = "PodMetrics";
    const VERSION: &'static str = VERSION;
    const URL_PATH_SEGMENT: &'static str = "pods";
    type Scope = NamespaceResourceScope;
}

impl Metadata for NodeMetrics {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl Metadata for PodMetrics {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// As metrics-server prints them.
const COLUMNS: &[Column] = &[
    NAME,
    Column::string("cpu", "CPU that is used."),
    Column::string("memory", "Memory that is used."),
    Column::string("window", "The time that it was measured over."),
];

fn used(usage: &Usage, name: &str) -> Value {
    usage.get(name).map_or("0", |q| q.0.as_str()).into()
}

struct NodeMetricsStrategy;

impl Strategy for NodeMetricsStrategy {
    type Object = NodeMetrics;

    /// The kind is read-only.
    fn validate(&self, _object: &NodeMetrics) -> ErrorList {
        ErrorList::new()
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, object: &NodeMetrics, _now: Timestamp) -> Vec<Value> {
        vec![
            cells::name(&object.metadata),
            used(&object.usage, "cpu"),
            used(&object.usage, "memory"),
            object.window.as_str().into(),
        ]
    }
}

struct PodMetricsStrategy;

impl Strategy for PodMetricsStrategy {
    type Object = PodMetrics;

    /// The kind is read-only.
    fn validate(&self, _object: &PodMetrics) -> ErrorList {
        ErrorList::new()
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn row(&self, object: &PodMetrics, _now: Timestamp) -> Vec<Value> {
        let sum = |name: &str| -> Value {
            let amounts = object.containers.iter().filter_map(|c| c.usage.get(name));
            let amounts = amounts.filter_map(|q| euston_api::quantity::Quantity::from_api(q).ok());
            let sum = amounts.reduce(euston_api::quantity::Quantity::plus);
            sum.map_or_else(|| "0".to_owned(), |sum| sum.to_string())
                .into()
        };
        vec![
            cells::name(&object.metadata),
            sum("cpu"),
            sum("memory"),
            object.window.as_str().into(),
        ]
    }
}
