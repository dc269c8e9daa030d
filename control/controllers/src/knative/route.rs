//! Routes: traffic splitting between revisions, and their host names. Does no I/O.
//!
//! A Route is implemented as a Service that splits traffic between the revisions' Services, and an
//! Ingress for external access. Each tag gets the same for a single revision.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use euston_api::ingress::{self, GATEWAY_PORTS};
use euston_api::split::{self, SPLIT};
use euston_gateway::placement::inherited;
use euston_knative::names::{child, tagged};
use k8s_openapi::api::core::v1::{ConfigMap, Node, Service, ServicePort, ServiceSpec};
use k8s_openapi::api::networking::v1::{
    HTTPIngressPath, HTTPIngressRuleValue, Ingress, IngressBackend, IngressRule,
    IngressServiceBackend, IngressSpec, ServiceBackendPort,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use super::certificate;
use super::conditions::{Verdict, sum_up};
use super::kinds::{Address, Route, RouteStatus, Traffic, labels};
use super::rollout::MOVE;
use crate::claim::controller_reference;

/// A revision that gets requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) revision: String,
    pub(super) percent: u32,
    pub(super) tag: Option<String>,
    /// Whether it follows the latest revision of a Configuration.
    pub(super) latest: bool,
}

/// The revisions and Configurations named in a Route's spec or status.
pub(super) fn named(route: &Route) -> impl Iterator<Item = &str> {
    let said = route.status.iter().flat_map(|status| &status.traffic);
    let all = route.spec.traffic.iter().chain(said);
    all.flat_map(|one| [&one.revision_name, &one.configuration_name])
        .filter_map(|name| name.as_deref())
}

/// Resolves a Route's traffic targets to revisions. `latest` returns a Configuration's newest ready
/// revision, and `ready` a revision's readiness. Both return `None` if the object does not exist.
///
/// # Errors
/// Returns the condition of the first unusable target. Traffic then stays unchanged.
pub(super) fn targets(
    route: &Route,
    latest: impl Fn(&str) -> Option<Option<String>>,
    ready: impl Fn(&str) -> Option<Verdict>,
) -> Result<Vec<Target>, Verdict> {
    let find = |traffic: &Traffic| {
        let configuration = traffic.configuration_name.as_deref();
        let revision = match (&traffic.revision_name, configuration) {
            (Some(name), _) => match ready(name) {
                Some(Verdict::Yes) => name.clone(),
                Some(Verdict::No(_, why)) => {
                    let message = format!("Revision {name:?} is not ready: {why}");
                    return Err(Verdict::no("RevisionFailed", message));
                }
                Some(Verdict::NotYet(..)) => {
                    let message = format!("Revision {name:?} is not ready yet.");
                    return Err(Verdict::not_yet("RevisionNotReady", message));
                }
                None => {
                    let message = format!("Revision {name:?} referenced in traffic not found.");
                    return Err(Verdict::no("RevisionMissing", message));
                }
            },
            (None, Some(name)) => match latest(name) {
                Some(Some(revision)) => revision,
                Some(None) => {
                    let message = format!(
                        "Configuration {name:?} is waiting for a Revision to become ready."
                    );
                    return Err(Verdict::not_yet("RevisionMissing", message));
                }
                None => {
                    let message =
                        format!("Configuration {name:?} referenced in traffic not found.");
                    return Err(Verdict::no("ConfigurationMissing", message));
                }
            },
            (None, None) => {
                let message = "every target needs a revisionName or a configurationName";
                return Err(Verdict::no("InvalidTraffic", message));
            }
        };
        Ok(Target {
            revision,
            percent: u32::try_from(traffic.percent.unwrap_or(0)).unwrap_or(0),
            tag: traffic.tag.clone().filter(|tag| !tag.is_empty()),
            latest: traffic.revision_name.is_none(),
        })
    };
    let found = route
        .spec
        .traffic
        .iter()
        .map(find)
        .collect::<Result<Vec<_>, _>>()?;
    let sum: u32 = found.iter().map(|one| one.percent.min(1000)).sum();
    if sum != 100 {
        let message = format!("Traffic targets sum to {sum}, want 100");
        return Err(Verdict::no("InvalidTraffic", message));
    }
    Ok(found)
}

/// The names of a Route, with the weights of the revisions behind each: its own first, then one for each tag.
fn names<'a>(route: &Route, targets: &'a [Target]) -> Vec<(String, BTreeMap<&'a str, u32>)> {
    let mut shares: BTreeMap<&str, u32> = BTreeMap::new();
    for target in targets {
        *shares.entry(&target.revision).or_default() += target.percent;
    }
    let tags = targets.iter().filter_map(|target| {
        let name = tagged(target.tag.as_ref()?, route.name());
        Some((name, [(target.revision.as_str(), 100)].into()))
    });
    std::iter::once((route.name().to_owned(), shares))
        .chain(tags)
        .collect()
}

fn meta(route: &Route, name: &str) -> ObjectMeta {
    let mut own = route.metadata.labels.clone().unwrap_or_default();
    // It would be stale after its removal, because labels are only ever added here.
    own.remove(labels::VISIBILITY);
    own.insert(labels::ROUTE.to_owned(), route.name().to_owned());
    ObjectMeta {
        name: Some(name.to_owned()),
        namespace: route.metadata.namespace.clone(),
        labels: Some(own),
        owner_references: Some(vec![controller_reference(route)]),
        ..ObjectMeta::default()
    }
}

/// The Services for the Route and its tags. The first gets `moving`, if any, as its rollout
/// annotation. `protocol` gives the `appProtocol` of a revision; a Service has one if all its
/// revisions agree.
pub(super) fn services(
    route: &Route,
    targets: &[Target],
    moving: Option<String>,
    protocol: impl Fn(&str) -> Option<&'static str>,
) -> Vec<Service> {
    let common_protocol = |shares: &BTreeMap<&str, u32>| {
        let used = shares.iter().filter(|(_, weight)| **weight > 0);
        let mut all = used.map(|(revision, _)| protocol(revision));
        let first = all.next()??;
        all.all(|other| other == Some(first))
            .then(|| first.to_owned())
    };
    let mut moving = moving.map(|text| (MOVE.to_owned(), text));
    let service = |(name, shares): (String, BTreeMap<&str, u32>)| Service {
        metadata: ObjectMeta {
            annotations: Some(
                [(SPLIT.to_owned(), split::write(shares.clone()))]
                    .into_iter()
                    .chain(moving.take())
                    .collect(),
            ),
            ..meta(route, &name)
        },
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".to_owned()),
            ports: Some(vec![ServicePort {
                name: Some("http".to_owned()),
                port: 80,
                app_protocol: common_protocol(&shares),
                ..ServicePort::default()
            }]),
            ..ServiceSpec::default()
        }),
        status: None,
    };
    names(route, targets).into_iter().map(service).collect()
}

/// The external address of applications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExternalAddress {
    /// The domain suffix of their host names.
    domain: String,
    /// The HTTP port, unless it is 80.
    port: Option<u16>,
    /// The HTTPS port, unless it is 443.
    tls_port: Option<u16>,
    /// Whether the Route gets a certificate.
    pub(super) tls: bool,
}

/// Derives the external address from the nodes and Knative's `config-domain` ConfigMap. If that
/// sets no domain, uses one that needs no DNS setup: `localhost` for a loopback node,
/// `ADDRESS.sslip.io` otherwise.
pub(super) fn place(nodes: &[Arc<Node>], config: Option<&ConfigMap>) -> ExternalAddress {
    let gate = |node: &Node| {
        let ports = node.metadata.annotations.as_ref()?.get(GATEWAY_PORTS)?;
        let (port, tls_port) = ingress::read_ports(ports);
        let addresses = node.status.as_ref()?.addresses.iter().flatten();
        let address: IpAddr = addresses
            .filter(|one| one.type_ == "InternalIP")
            .find_map(|one| one.address.parse().ok())?;
        Some((node.metadata.name.clone(), address, port?, tls_port))
    };
    // Take the minimum, so that the choice is stable.
    let gate = nodes.iter().filter_map(|node| gate(node)).min();
    let named = config.and_then(|config| config.data.as_ref());
    // Entries with a value apply only to objects with certain labels.
    let named = named.and_then(|data| {
        let mut plain = data.iter().filter(|(_, value)| value.trim().is_empty());
        plain.find(|(name, _)| !name.starts_with('_'))
    });
    let port = gate
        .as_ref()
        .map(|(_, _, port, _)| *port)
        .filter(|port| *port != 80);
    let tls_port = gate
        .as_ref()
        .and_then(|(.., port)| *port)
        .filter(|port| *port != 443);
    let domain = match (named, gate) {
        (Some((name, _)), _) => name.clone(),
        (None, Some((_, address, ..))) if !address.is_loopback() => {
            let address = address.to_string().replace(':', "-");
            format!("{address}.sslip.io")
        }
        _ => "localhost".to_owned(),
    };
    ExternalAddress {
        domain,
        port,
        tls_port,
        tls: false,
    }
}

fn is_local(route: &Route, place: &ExternalAddress) -> bool {
    let labels = route.metadata.labels.as_ref();
    place.domain == "svc.cluster.local"
        || labels
            .and_then(|all| all.get(labels::VISIBILITY))
            .is_some_and(|v| v == "cluster-local")
}

fn host(route: &Route, name: &str, place: &ExternalAddress) -> String {
    let namespace = route.metadata.namespace.as_deref().unwrap_or_default();
    if is_local(route, place) {
        format!("{name}.{namespace}.svc.cluster.local")
    } else {
        format!("{name}.{namespace}.{}", place.domain)
    }
}

fn url(route: &Route, name: &str, place: &ExternalAddress) -> String {
    let host = host(route, name, place);
    let (scheme, port) = match (is_local(route, place), place.tls) {
        (true, _) => ("http", None),
        (false, false) => ("http", place.port),
        (false, true) => ("https", place.tls_port),
    };
    match port {
        Some(port) => format!("{scheme}://{host}:{port}"),
        None => format!("{scheme}://{host}"),
    }
}

/// An Ingress rule that routes a host to a Service.
pub(super) fn rule(host: String, service: String) -> IngressRule {
    let service = IngressServiceBackend {
        name: service,
        port: Some(ServiceBackendPort {
            number: Some(80),
            name: None,
        }),
    };
    IngressRule {
        host: Some(host),
        http: Some(HTTPIngressRuleValue {
            paths: vec![HTTPIngressPath {
                path: Some("/".to_owned()),
                path_type: "Prefix".to_owned(),
                backend: IngressBackend {
                    service: Some(service),
                    resource: None,
                },
            }],
        }),
    }
}

/// The Route's Ingress without its spec.
pub(super) fn protections(route: &Route) -> Ingress {
    Ingress {
        metadata: ObjectMeta {
            annotations: inherited([&route.metadata]),
            ..meta(route, route.name())
        },
        ..Ingress::default()
    }
}

/// The Ingress for the `services` that the Route owns; `None` if it has no external hosts.
pub(super) fn ingress(
    route: &Route,
    services: &[String],
    place: &ExternalAddress,
) -> Option<Ingress> {
    if is_local(route, place) || services.is_empty() {
        return None;
    }
    let rule = |name: &String| rule(host(route, name, place), name.clone());
    let mut ingress = Ingress {
        spec: Some(IngressSpec {
            ingress_class_name: Some(ingress::CLASS.to_owned()),
            rules: Some(services.iter().map(rule).collect()),
            ..IngressSpec::default()
        }),
        ..protections(route)
    };
    if place.tls {
        certificate::request(&mut ingress, child(route.name(), "-route-tls"));
    }
    Some(ingress)
}

/// The status of a Route. While its targets are unusable, the previous traffic stays in place.
pub(super) fn status(
    route: &Route,
    targets: &Result<Vec<Target>, Verdict>,
    ingress: Verdict,
    place: &ExternalAddress,
    now: &Time,
) -> RouteStatus {
    let before = route.status.clone().unwrap_or_default();
    let (assigned, traffic) = match targets {
        Ok(targets) => {
            let said = |target: &Target| Traffic {
                tag: target.tag.clone(),
                revision_name: Some(target.revision.clone()),
                configuration_name: None,
                latest_revision: Some(target.latest),
                percent: Some(i64::from(target.percent)).filter(|percent| *percent > 0),
                url: target
                    .tag
                    .as_ref()
                    .map(|tag| url(route, &tagged(tag, route.name()), place)),
            };
            (Verdict::Yes, targets.iter().map(said).collect())
        }
        Err(verdict) => (verdict.clone(), before.traffic),
    };
    let namespace = route.metadata.namespace.as_deref().unwrap_or_default();
    RouteStatus {
        observed_generation: route.generation(),
        conditions: sum_up(
            &before.conditions,
            &[("AllTrafficAssigned", assigned), ("IngressReady", ingress)],
            &[],
            now,
        ),
        url: Some(url(route, route.name(), place)),
        address: Some(Address {
            url: format!("http://{}.{namespace}.svc.cluster.local", route.name()),
        }),
        traffic,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;
    use serde_json::{Value, json};

    fn route(traffic: Value, visibility: &str) -> Route {
        serde_json::from_value(json!({
            "metadata": {"name": "shop", "namespace": "default", "uid": "r", "labels": {"networking.knative.dev/visibility": visibility}},
            "spec": {"traffic": traffic},
        }))
        .unwrap()
    }

    /// `shop-00002` is the latest ready revision, `shop-00003` is deploying, and `shop-00004` has
    /// failed.
    fn find(route: &Route) -> Result<Vec<Target>, Verdict> {
        targets(
            route,
            |name| match name {
                "shop" => Some(Some("shop-00002".to_owned())),
                "new" => Some(None),
                _ => None,
            },
            |name| match name {
                "shop-00001" | "shop-00002" => Some(Verdict::Yes),
                "shop-00003" => Some(Verdict::not_yet("Deploying", "")),
                "shop-00004" => Some(Verdict::no("ExitCode1", "it ended")),
                _ => None,
            },
        )
    }

    fn outside() -> ExternalAddress {
        ExternalAddress {
            tls_port: None,
            tls: false,
            domain: "example.com".to_owned(),
            port: None,
        }
    }

    #[test]
    fn requests_are_shared_among_revisions_by_name_and_tag() {
        let given = route(
            json!([
                {"configurationName": "shop", "latestRevision": true, "percent": 75, "tag": "new"},
                {"revisionName": "shop-00001", "percent": 20}, {"revisionName": "shop-00002", "percent": 5},
                {"revisionName": "shop-00001", "tag": "old"},
            ]),
            "",
        );
        let targets = find(&given);
        let found = targets.as_ref().unwrap();
        let services = services(&given, found, None, |name| {
            (name == "shop-00002").then_some("h2c")
        });
        let protocols = services
            .iter()
            .map(|one| json!(one.spec)["ports"][0]["appProtocol"].clone());
        assert_eq!(Value::from_iter(protocols), json!([null, "h2c", null]));
        let shares: Vec<_> = services
            .iter()
            .map(|one| {
                let name = one.metadata.name.as_deref().unwrap();
                (
                    name,
                    one.metadata.annotations.as_ref().unwrap()[SPLIT].as_str(),
                )
            })
            .collect();
        assert_eq!(
            shares,
            [
                ("shop", "shop-00001=20,shop-00002=80"),
                ("new-shop", "shop-00002=100"),
                ("old-shop", "shop-00001=100"),
            ]
        );
        let names: Vec<_> = shares.iter().map(|(name, _)| name.to_string()).collect();
        let ingress = ingress(&given, &names, &outside()).unwrap();
        let hosts: Vec<_> = ingress
            .spec
            .unwrap()
            .rules
            .unwrap()
            .into_iter()
            .filter_map(|one| one.host)
            .collect();
        assert_eq!(
            hosts,
            [
                "shop.default.example.com",
                "new-shop.default.example.com",
                "old-shop.default.example.com"
            ]
        );
        let status = status(
            &given,
            &targets,
            Verdict::Yes,
            &outside(),
            &Time(Timestamp::UNIX_EPOCH),
        );
        let status = serde_json::to_value(status).unwrap();
        assert_eq!(status["url"], "http://shop.default.example.com");
        assert_eq!(
            status["address"]["url"],
            "http://shop.default.svc.cluster.local"
        );
        assert_eq!(
            status["traffic"][0],
            json!({"revisionName": "shop-00002", "latestRevision": true, "percent": 75, "tag": "new",
                "url": "http://new-shop.default.example.com"})
        );
        assert_eq!(
            status["traffic"][3],
            json!({"revisionName": "shop-00001", "latestRevision": false, "tag": "old",
                "url": "http://old-shop.default.example.com"})
        );
    }

    #[test]
    fn what_cannot_get_requests_is_named() {
        for (traffic, is_final, expect) in [
            (
                json!([{"revisionName": "x", "percent": 100}]),
                true,
                "Revision \"x\" referenced in traffic not found.",
            ),
            (
                json!([{"revisionName": "shop-00003", "percent": 100}]),
                false,
                "not ready yet",
            ),
            (
                json!([{"revisionName": "shop-00004", "percent": 100}]),
                true,
                "it ended",
            ),
            (
                json!([{"configurationName": "new", "percent": 100}]),
                false,
                "waiting for a Revision",
            ),
            (
                json!([{"configurationName": "x", "percent": 100}]),
                true,
                "Configuration \"x\"",
            ),
            (json!([{"percent": 100}]), true, "needs a revisionName"),
            (
                json!([{"revisionName": "shop-00001", "percent": 90}]),
                true,
                "sum to 90, want 100",
            ),
            (json!([]), true, "sum to 0"),
        ] {
            match find(&route(traffic.clone(), "")).unwrap_err() {
                Verdict::No(_, why) if is_final => assert!(why.contains(expect), "{why}"),
                Verdict::NotYet(_, why) if !is_final => assert!(why.contains(expect), "{why}"),
                other => panic!("{traffic}: {other:?}"),
            }
        }
    }

    #[test]
    fn applications_are_found_where_the_gateway_is() {
        let node = |name: &str, address: &str, ports: &str| -> Arc<Node> {
            let node = json!({"metadata": {"name": name, "annotations": {GATEWAY_PORTS: ports}},
                "status": {"addresses": [{"type": "InternalIP", "address": address}]}});
            Arc::new(serde_json::from_value(node).unwrap())
        };
        let config = |data: Value| -> ConfigMap {
            serde_json::from_value(json!({"metadata": {}, "data": data})).unwrap()
        };
        let given = route(json!([]), "");
        let check = |nodes: &[Arc<Node>], data: Option<Value>, expect: &str| {
            let place = place(nodes, data.map(config).as_ref());
            assert_eq!(url(&given, "shop", &place), expect);
        };
        check(&[], None, "http://shop.default.localhost");
        check(
            &[node("a", "127.0.0.1", "http=8080")],
            None,
            "http://shop.default.localhost:8080",
        );
        let two = [
            node("b", "10.0.0.2", "http=80"),
            node("a", "10.0.0.1", "http=80,https=443"),
        ];
        check(&two, None, "http://shop.default.10.0.0.1.sslip.io");
        let domain = json!({"_example": "", "dev.example": "selector: {}", "apps.example": ""});
        check(&two, Some(domain), "http://shop.default.apps.example");
        let inside = route(json!([]), "cluster-local");
        assert_eq!(
            url(&inside, "shop", &outside()),
            "http://shop.default.svc.cluster.local"
        );
        assert_eq!(ingress(&inside, &["shop".to_owned()], &outside()), None);
    }
}
