//! The selectable fields of pods. Every agent and the scheduler watch pods by field, so these are
//! needed on every change and are decoded without the rest of the object.

use std::collections::BTreeMap;

use euston_model::strategy::{Fields, SelectableAttrs};
use k8s_openapi::api::core::v1::{Pod, PodIP};
use serde::Deserialize;

pub(super) const LABELS: &[&str] = &[
    "spec.nodeName",
    "spec.restartPolicy",
    "spec.schedulerName",
    "spec.serviceAccountName",
    "spec.hostNetwork",
    "status.phase",
    "status.podIP",
    "status.podIPs",
    "status.nominatedNodeName",
    // The legacy name of `spec.nodeName`.
    "spec.host",
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialPod {
    metadata: Meta,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Meta {
    labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
    restart_policy: String,
    scheduler_name: String,
    service_account_name: String,
    host_network: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodIP>,
    nominated_node_name: String,
}

/// The labels and fields of a stored pod, or `None` if it cannot be decoded.
pub(super) fn selectable_attrs(json: &[u8]) -> Option<SelectableAttrs> {
    let seen: PartialPod = serde_json::from_str(str::from_utf8(json).ok()?).ok()?;
    Some((seen.metadata.labels, values(seen.spec, seen.status)))
}

/// The same fields of a pod that is decoded already.
pub(super) fn of(pod: &Pod) -> Fields {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let spec = pod.spec.as_ref().map(|spec| Spec {
        node_name: text(&spec.node_name),
        restart_policy: text(&spec.restart_policy),
        scheduler_name: text(&spec.scheduler_name),
        service_account_name: text(&spec.service_account_name),
        host_network: spec.host_network.unwrap_or_default(),
    });
    let status = pod.status.as_ref().map(|status| Status {
        phase: text(&status.phase),
        pod_ip: text(&status.pod_ip),
        pod_ips: status.pod_ips.clone().unwrap_or_default(),
        nominated_node_name: text(&status.nominated_node_name),
    });
    values(spec.unwrap_or_default(), status.unwrap_or_default())
}

fn values(spec: Spec, status: Status) -> Fields {
    let ips: Vec<&str> = status.pod_ips.iter().map(|ip| ip.ip.as_str()).collect();
    let all_ips = ips.join(",");
    let first_ip = ips.first().map(|&ip| ip.to_owned());
    let values = [
        spec.node_name.clone(),
        spec.restart_policy,
        spec.scheduler_name,
        spec.service_account_name,
        spec.host_network.to_string(),
        status.phase,
        first_ip.unwrap_or(status.pod_ip),
        all_ips,
        status.nominated_node_name,
        spec.node_name,
    ];
    LABELS.iter().copied().zip(values).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_glance_sees_what_a_decoded_pod_says() {
        let full = json!({
            "metadata": { "name": "p", "labels": { "a": "b" } },
            "spec": {
                "nodeName": "n", "restartPolicy": "Never", "schedulerName": "s", "serviceAccountName": "a",
                "hostNetwork": true, "containers": [{ "name": "c" }],
            },
            "status": {
                "phase": "Running", "podIP": "10.0.0.1", "podIPs": [{ "ip": "10.0.0.1" }, { "ip": "fd00::1" }],
                "nominatedNodeName": "m",
            },
        });
        for pod in [
            full,
            json!({ "metadata": {} }),
            json!({ "metadata": {}, "spec": { "containers": [] }, "status": { "podIP": "1.1.1.1" } }),
        ] {
            let (labels, fields) = selectable_attrs(pod.to_string().as_bytes()).unwrap();
            let decoded: Pod = serde_json::from_value(pod.clone()).unwrap();
            assert_eq!(fields, of(&decoded), "{pod}");
            assert_eq!(labels, decoded.metadata.labels.unwrap_or_default());
        }
        assert!(selectable_attrs(b"{\"metadata\":7}").is_none());
    }
}
