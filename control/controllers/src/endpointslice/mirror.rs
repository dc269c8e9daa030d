//! Mirrors user-managed Endpoints of Services without selectors into EndpointSlices. Does no I/O.
//!
//! Nodes read only slices, but many manifests use Endpoints to name an external database. A Service
//! whose selector is removed keeps its Endpoints, and therefore its slices. Follows the
//! EndpointSliceMirroring controller.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use euston_api::labels::{ENDPOINT_SLICE_MANAGED_BY, SERVICE_NAME};
use k8s_openapi::api::core::v1::{EndpointAddress, Endpoints, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};

use super::slices::{Frame, Groups, Plan, PortKey, arrange, identity};
use crate::claim::controller_reference;

/// The `managed-by` label of mirrored slices.
pub(super) const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Endpoints with this label set to `true` are not mirrored.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Marks Endpoints that serve as a leader election lock.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";

/// Compares the Service's `endpoints` with the `existing` slices. The Endpoints of a Service with a
/// selector are not mirrored.
pub(super) fn plan(
    service: &Service,
    endpoints: Option<&Endpoints>,
    existing: &[Arc<EndpointSlice>],
) -> Plan {
    let selects = service.spec.as_ref().and_then(|s| s.selector.as_ref());
    let mirrored = endpoints.filter(|e| selects.is_none_or(BTreeMap::is_empty) && is_mirrored(e));
    let name = service.metadata.name.as_deref().unwrap_or_default();
    let labels = mirrored.and_then(|e| e.metadata.labels.clone());
    let mut labels = labels.unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), name.to_owned());
    labels.insert(ENDPOINT_SLICE_MANAGED_BY.to_owned(), MANAGER.to_owned());
    let frame = Frame {
        rollout: None,
        private: None,
        base: name,
        namespace: service.metadata.namespace.as_deref(),
        labels,
        owner: mirrored.map(controller_reference),
    };
    let groups = mirrored.map(groups).unwrap_or_default();
    arrange(&frame, groups, existing, None)
}

fn is_mirrored(endpoints: &Endpoints) -> bool {
    let meta = &endpoints.metadata;
    let label = |name| meta.labels.as_ref().and_then(|labels| labels.get(name));
    let is_lock = meta.annotations.iter().any(|a| a.contains_key(LEADER));
    meta.deletion_timestamp.is_none() && !is_lock && label(SKIP).is_none_or(|value| value != "true")
}

fn groups(endpoints: &Endpoints) -> Groups {
    let mut groups = Groups::new();
    for subset in endpoints.subsets.iter().flatten() {
        let ports = subset.ports.iter().flatten().map(|port| {
            (
                port.name.clone().unwrap_or_default(),
                port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                Some(port.port),
                port.app_protocol.clone(),
            )
        });
        let mut ports: Vec<PortKey> = ports.collect();
        ports.sort();
        let ready = subset.addresses.iter().flatten().map(|a| (a, true));
        let others = subset.not_ready_addresses.iter().flatten();
        for (address, ready) in ready.chain(others.map(|a| (a, false))) {
            // The API server accepts only valid IP addresses.
            let Ok(ip) = address.ip.parse::<IpAddr>() else {
                continue;
            };
            let kind = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
            let endpoint = endpoint(address, ready);
            let group = groups.entry((kind.to_owned(), ports.clone())).or_default();
            group.insert(identity(&endpoint), endpoint);
        }
    }
    groups
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![address.ip.clone()],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            ..EndpointConditions::default()
        }),
        hostname: address.hostname.clone().filter(|h| !h.is_empty()),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(selector: Value) -> Service {
        let spec = json!({"selector": selector, "ports": [{"port": 5432}]});
        serde_json::from_value(json!({"metadata": {"name": "db", "namespace": "ns"}, "spec": spec}))
            .unwrap()
    }

    fn endpoints(meta: Value, subsets: Value) -> Endpoints {
        let mut object =
            json!({"metadata": {"name": "db", "namespace": "ns", "uid": "e"}, "subsets": subsets});
        object["metadata"]["labels"] = meta["labels"].clone();
        object["metadata"]["annotations"] = meta["annotations"].clone();
        serde_json::from_value(object).unwrap()
    }

    /// A summary of the ports and addresses of each created slice.
    fn made(service: &Service, endpoints: &Endpoints) -> Vec<String> {
        let plan = plan(service, Some(endpoints), &[]);
        let shown = plan.create.iter().map(|slice| {
            let ports = slice.ports.iter().flatten().filter_map(|p| p.port);
            let ports: Vec<String> = ports.map(|p| p.to_string()).collect();
            let all = slice.endpoints.iter().flatten().map(|e| {
                let ready = e.conditions.as_ref().and_then(|c| c.ready) == Some(true);
                format!("{}{}", e.addresses[0], if ready { "" } else { "!" })
            });
            let all: Vec<String> = all.collect();
            format!(
                "{} {} {}",
                slice.address_type,
                ports.join(","),
                all.join(",")
            )
        });
        shown.collect()
    }

    #[test]
    fn addresses_by_hand_become_slices() {
        let subsets = json!([{
            "addresses": [{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}], "notReadyAddresses": [{"ip": "192.0.2.2"}],
            "ports": [{"port": 5432}],
        }]);
        let plain = endpoints(json!({}), subsets.clone());
        assert_eq!(
            made(&service(Value::Null), &plain),
            ["IPv4 5432 192.0.2.1,192.0.2.2!", "IPv6 5432 2001:db8::1"]
        );
        let slice = plan(&service(Value::Null), Some(&plain), &[])
            .create
            .remove(0);
        let owner = &slice.metadata.owner_references.as_ref().unwrap()[0];
        assert_eq!((&*owner.kind, &*owner.uid), ("Endpoints", "e"));
        assert_eq!(slice.metadata.labels.unwrap()[SERVICE_NAME], "db");
        for (selector, meta) in [
            (json!({"app": "db"}), json!({})),
            (Value::Null, json!({"labels": {SKIP: "true"}})),
            (Value::Null, json!({"annotations": {LEADER: "{}"}})),
        ] {
            let others = endpoints(meta.clone(), subsets.clone());
            assert!(made(&service(selector), &others).is_empty(), "{meta}");
        }
    }

    #[test]
    fn slices_go_with_their_endpoints() {
        let subsets = json!([{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 5432}]}]);
        let plain = endpoints(json!({}), subsets);
        let mut slice = plan(&service(Value::Null), Some(&plain), &[])
            .create
            .remove(0);
        slice.metadata.name = Some("db-1".into());
        let slices = [Arc::new(slice)];
        let again = plan(&service(Value::Null), Some(&plain), &slices);
        let counts = |plan: Plan| [plan.create.len(), plan.update.len(), plan.delete.len()];
        assert_eq!(counts(again), [0, 0, 0]);
        assert_eq!(
            counts(plan(&service(Value::Null), None, &slices)),
            [0, 0, 1]
        );
        let selects = plan(&service(json!({"a": "b"})), Some(&plain), &slices);
        assert_eq!(counts(selects), [0, 0, 1]);
    }
}
