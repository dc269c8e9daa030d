//! Resolves a Service to its endpoints.

use std::net::{IpAddr, SocketAddr};

use euston_api::labels;
use euston_kinds::FromJson;
use euston_model::error::{ApiError, Result};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use super::agent::unreachable;
use crate::resources::table::Table;

/// An endpoint of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// A pod, reached through its node.
    Pod(PodPort),
    /// An address outside the cluster.
    Outside(SocketAddr),
}

/// A port of a pod.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PodPort {
    /// Where the pod runs.
    pub node: String,
    /// Its name.
    pub pod: String,
    /// Distinguishes it from an earlier pod of that name.
    pub uid: Option<String>,
    /// The port.
    pub port: u16,
}

/// The EndpointSlices of a Service.
///
/// # Errors
/// 500 if one cannot be read.
pub fn slices(table: &Table, namespace: &str, service: &str) -> Result<Vec<EndpointSlice>> {
    let row = table
        .find("discovery.k8s.io", "v1", "endpointslices")
        .ok_or_else(|| ApiError::internal("EndpointSlices are not served"))?;
    let mut slices = Vec::new();
    for entry in row.cache.within(namespace) {
        let attrs = entry.attrs(&row.kind);
        if attrs.labels.get(labels::SERVICE_NAME).map(String::as_str) == Some(service) {
            slices.push(EndpointSlice::from_json(&entry.value).map_err(ApiError::internal)?);
        }
    }
    Ok(slices)
}

/// The ready endpoints for a port of the Service `name`. `port` is a port number or name.
///
/// # Errors
/// 503 if the Service has no such port.
pub fn endpoints(
    service: &Service,
    slices: &[EndpointSlice],
    name: &str,
    port: &str,
) -> Result<Vec<Endpoint>> {
    let port = match port.parse::<i32>() {
        Err(_) => port.to_owned(),
        // A number refers to a Service port. Slices identify that port by its name.
        Ok(number) => service
            .spec
            .iter()
            .flat_map(|spec| spec.ports.iter().flatten())
            .find(|port| port.port == number)
            .map(|port| port.name.clone().unwrap_or_default())
            .ok_or_else(|| {
                unreachable(format!(
                    "no service port {number} found for service {name:?}"
                ))
            })?,
    };
    let mut found = Vec::new();
    for slice in slices {
        let port = slice
            .ports
            .iter()
            .flatten()
            .find(|known| known.name.as_deref().unwrap_or_default() == port)
            .and_then(|known| known.port)
            .and_then(|number| u16::try_from(number).ok());
        let Some(port) = port else { continue };
        for endpoint in slice.endpoints.iter().flatten() {
            let ready = endpoint.conditions.as_ref().and_then(|c| c.ready);
            if !ready.unwrap_or(true) {
                continue;
            }
            let target = endpoint.target_ref.as_ref();
            let pod = target.filter(|target| target.kind.as_deref() == Some("Pod"));
            let pod = pod.and_then(|target| Some((target.name.clone()?, target.uid.clone())));
            let address = || endpoint.addresses.first()?.parse::<IpAddr>().ok();
            found.extend(match (endpoint.node_name.clone(), pod) {
                (Some(node), Some((pod, uid))) => Some(Endpoint::Pod(PodPort {
                    node,
                    pod,
                    uid,
                    port,
                })),
                // The pod is not scheduled yet.
                (None, Some(_)) => None,
                (_, None) => address().map(|ip| Endpoint::Outside(SocketAddr::new(ip, port))),
            });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_services_port_leads_to_what_is_ready() {
        let service: Service = serde_json::from_value(json!({ "spec": { "ports": [
            { "port": 80, "name": "http" }, { "port": 81, "name": "admin" },
        ] } }))
        .unwrap();
        let slice: EndpointSlice = serde_json::from_value(json!({
            "addressType": "IPv4",
            "ports": [{ "name": "http", "port": 8080 }, { "name": "admin", "port": 8081 }],
            "endpoints": [
                { "addresses": ["10.0.0.1"], "nodeName": "n", "targetRef": { "kind": "Pod", "name": "a" } },
                { "addresses": ["10.0.0.2"], "nodeName": "m", "targetRef": { "kind": "Pod", "name": "b" },
                  "conditions": { "ready": false } },
                { "addresses": ["10.0.0.3"], "targetRef": { "kind": "Pod", "name": "c" } },
                { "addresses": ["192.0.2.1"] },
            ],
        }))
        .unwrap();
        let check = |port: &str, expect: std::result::Result<Option<u16>, &str>| {
            let got = endpoints(&service, std::slice::from_ref(&slice), "web", port);
            match (got, expect) {
                (Ok(got), Ok(expect)) => {
                    let both = expect.map(|port| {
                        let (node, pod) = ("n".to_owned(), "a".to_owned());
                        let outside = SocketAddr::from(([192, 0, 2, 1], port));
                        vec![
                            Endpoint::Pod(PodPort {
                                node,
                                pod,
                                uid: None,
                                port,
                            }),
                            Endpoint::Outside(outside),
                        ]
                    });
                    assert_eq!(got, both.unwrap_or_default(), "{port}");
                }
                (Err(got), Err(expect)) => assert_eq!((got.code, &*got.message), (503, expect)),
                (got, _) => panic!("{port}: {got:?}"),
            }
        };
        check("http", Ok(Some(8080)));
        check("81", Ok(Some(8081)));
        check("82", Err("no service port 82 found for service \"web\""));
        // As in Kubernetes, an empty port selects the unnamed port.
        check("", Ok(None));
        check("other", Ok(None));
    }
}
