//! Which addresses an Ingress or a load balancer has. Pure.

use std::sync::Arc;

use euston_api::exposure::service_restrictions;
use euston_api::ingress::{GATEWAY_PORTS, read_ports};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, PortStatus, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressLoadBalancerIngress, IngressPortStatus};

/// The maximum number of nodes in a status. Any node works, and DNS returns only a few. Listing a
/// thousand would rewrite every object whenever a node joins or leaves.
const POINTS_MAX: usize = 16;

/// The port error for an HTTP or HTTPS port that a node could not open.
const NOT_OPEN: &str = "euston.dev/PortNotOpen";

/// A node with a gateway.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Point {
    name: String,
    ips: Vec<String>,
    http: Option<u16>,
    https: Option<u16>,
}

/// The gateway of a node; `None` if it has none, or is not Ready.
pub(super) fn point(node: &Arc<Node>) -> Option<Point> {
    let status = node.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    let ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
    let addresses = status.addresses.iter().flatten();
    let addresses = addresses.filter(|address| address.type_ == "InternalIP");
    let (http, https) = read_ports(node.metadata.annotations.as_ref()?.get(GATEWAY_PORTS)?);
    ready.then(|| Point {
        name: node.metadata.name.clone().unwrap_or_default(),
        ips: addresses.map(|address| address.address.clone()).collect(),
        http,
        https,
    })
}

/// The first gateways in name order, which keeps the selection stable.
pub(super) fn points(nodes: &[Arc<Node>]) -> Vec<Point> {
    let mut points: Vec<Point> = nodes.iter().filter_map(point).collect();
    points.sort();
    points.truncate(POINTS_MAX);
    points
}

/// The addresses of a node.
fn each(point: &Point) -> impl Iterator<Item = (&String, &Point)> {
    point.ips.iter().map(move |ip| (ip, point))
}

/// Where an Ingress is served.
pub(super) fn of_ingress(ingress: &Ingress, points: &[Point]) -> Vec<IngressLoadBalancerIngress> {
    let spec = ingress.spec.as_ref();
    let tls = spec.is_some_and(|spec| spec.tls.as_ref().is_some_and(|tls| !tls.is_empty()));
    let serving = points.iter().flat_map(each).map(|(ip, point)| {
        let https = point.https.filter(|_| tls);
        let ports = point.http.into_iter().chain(https);
        let port = |port| IngressPortStatus {
            error: None,
            port: i32::from(port),
            protocol: "TCP".to_owned(),
        };
        IngressLoadBalancerIngress {
            hostname: None,
            ip: Some(ip.clone()),
            ports: Some(ports.map(port).collect()),
        }
    });
    serving.collect()
}

/// Whether the nodes are the load balancer of this Service.
pub(super) fn is_balanced(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    service.metadata.deletion_timestamp.is_none()
        && service_restrictions(service).next().is_none()
        && spec.is_some_and(|spec| {
            spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
        })
}

/// Where a Service is reached.
pub(super) fn of_service(service: &Service, points: &[Point]) -> Vec<LoadBalancerIngress> {
    let spec = service.spec.iter();
    let ports: Vec<_> = spec.flat_map(|spec| spec.ports.iter().flatten()).collect();
    let serving = points.iter().flat_map(each).map(|(ip, point)| {
        let status = ports.iter().map(|port| {
            // Ports 80 and 443 belong to the gateway, which may have fallen back to other ports.
            let open = match port.port {
                80 => point.http == Some(80),
                443 => point.https == Some(443),
                _ => true,
            };
            PortStatus {
                error: (!open).then(|| NOT_OPEN.to_owned()),
                port: port.port,
                protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
            }
        });
        LoadBalancerIngress {
            hostname: None,
            ip: Some(ip.clone()),
            ip_mode: Some("Proxy".to_owned()),
            ports: Some(status.collect()),
        }
    });
    serving.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn node(name: &str, ready: &str, ports: Option<&str>) -> Arc<Node> {
        let annotations = ports.map(|ports| json!({(GATEWAY_PORTS): ports}));
        let node = json!({
            "metadata": {"name": name, "annotations": annotations},
            "status": {
                "addresses": [{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": format!("10.0.0.{name}")}],
                "conditions": [{"type": "Ready", "status": ready}],
            },
        });
        Arc::new(serde_json::from_value(node).unwrap())
    }

    #[test]
    fn ready_nodes_with_a_gateway_serve() {
        let nodes = [
            node("3", "True", Some("http=8080,https=8443")),
            node("1", "True", Some("http=80,https=443")),
            node("2", "False", Some("http=80,https=443")),
            node("4", "True", None),
        ];
        let points = points(&nodes);
        let check = |tls: Value, expect: &[(&str, &[i32])]| {
            let ingress = serde_json::from_value(json!({"spec": {"tls": tls}})).unwrap();
            let got = of_ingress(&ingress, &points);
            let got: Vec<(String, Vec<i32>)> = got
                .into_iter()
                .map(|one| {
                    let ports = one.ports.unwrap().into_iter().map(|port| port.port);
                    (one.ip.unwrap(), ports.collect())
                })
                .collect();
            let expect = expect
                .iter()
                .map(|(ip, ports)| ((*ip).to_owned(), ports.to_vec()));
            assert_eq!(got, expect.collect::<Vec<_>>());
        };
        check(json!([]), &[("10.0.0.1", &[80]), ("10.0.0.3", &[8080])]);
        check(
            json!([{}]),
            &[("10.0.0.1", &[80, 443]), ("10.0.0.3", &[8080, 8443])],
        );
    }

    #[test]
    fn a_balancers_port_that_is_not_open_says_so() {
        let points = points(&[
            node("1", "True", Some("http=80")),
            node("2", "True", Some("http=8080")),
        ]);
        let service: Service = serde_json::from_value(json!({"spec": {
            "type": "LoadBalancer", "ports": [{"port": 80}, {"port": 5432}],
        }}))
        .unwrap();
        assert!(is_balanced(&service));
        let errors: Vec<Vec<bool>> = of_service(&service, &points)
            .into_iter()
            .map(|one| {
                one.ports
                    .unwrap()
                    .iter()
                    .map(|port| port.error.is_some())
                    .collect()
            })
            .collect();
        assert_eq!(errors, [[false, false], [true, false]]);
    }

    #[test]
    fn there_are_never_too_many_addresses() {
        let nodes: Vec<_> = (0..40)
            .map(|n| node(&n.to_string(), "True", Some("http=80")))
            .collect();
        assert_eq!(points(&nodes).len(), POINTS_MAX);
    }
}
