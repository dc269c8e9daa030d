//! Decodes only the fields that a pod's table row shows, which makes large listings much cheaper.

use k8s_openapi::api::core::v1::{Container, Pod, PodReadinessGate, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialPod {
    metadata: Meta,
    spec: Spec,
    status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Meta {
    name: Option<String>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    containers: Vec<Named>,
    init_containers: Option<Vec<Named>>,
    readiness_gates: Option<Vec<PodReadinessGate>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Named {
    name: String,
    restart_policy: Option<String>,
}

impl From<Named> for Container {
    fn from(named: Named) -> Self {
        Container {
            name: named.name,
            restart_policy: named.restart_policy,
            ..Container::default()
        }
    }
}

/// A partial pod with the same table row as the stored one, or `None` if that cannot be decoded.
pub(super) fn sketch(json: &[u8]) -> Option<Pod> {
    let PartialPod {
        metadata,
        spec,
        status,
    } = serde_json::from_slice(json).ok()?;
    let containers = |named: Vec<Named>| named.into_iter().map(Container::from).collect();
    Some(Pod {
        metadata: ObjectMeta {
            name: metadata.name,
            creation_timestamp: metadata.creation_timestamp,
            deletion_timestamp: metadata.deletion_timestamp,
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            node_name: spec.node_name,
            containers: containers(spec.containers),
            init_containers: spec.init_containers.map(containers),
            readiness_gates: spec.readiness_gates,
            ..PodSpec::default()
        }),
        status: Some(status),
    })
}
