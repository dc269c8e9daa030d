use super::*;
use crate::table::names::{Resolved, resolve};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn table() -> ServiceTable {
    ServiceTable::new("n1")
}

fn service(table: &ServiceTable, name: &str, spec: Value) {
    let object = json!({"metadata": {"namespace": "shop", "name": name}, "spec": spec});
    table.apply_service(&serde_json::from_value(object).unwrap());
}

/// A slice of `web` with a port 8080 named `http`; an endpoint is its address and flags: `r` ready,
/// `s` serving, `t` terminating, `2` on another node, `x` not a pod; `e` and `w` meant for the zones east and west, `n` for
/// its own node.
fn slice(table: &ServiceTable, name: &str, endpoints: &[(&str, &str)]) {
    let endpoints: Vec<Value> = endpoints
        .iter()
        .map(|(ip, flags)| {
            let has = |flag: char| flags.contains(flag);
            let mut endpoint = json!({
                "addresses": [ip],
                "conditions": {"ready": has('r'), "serving": has('s') || has('r'), "terminating": has('t')},
                "nodeName": if has('2') { "n2" } else { "n1" },
                "hints": {
                    "forZones": if has('e') { json!([{"name": "east"}]) } else if has('w') { json!([{"name": "west"}]) } else { json!([]) },
                    "forNodes": if has('n') { json!([{"name": if has('2') { "n2" } else { "n1" }}]) } else { json!([]) },
                },
                "hostname": format!("pod-{}", ip.rsplit('.').next().unwrap()),
            });
            if !has('x') {
                endpoint["targetRef"] = json!({"kind": "Pod"});
            }
            endpoint
        })
        .collect();
    let object = json!({
        "metadata": {"namespace": "shop", "name": name, "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "endpoints": endpoints,
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
    });
    table.apply_slice(&serde_json::from_value(object).unwrap());
}

fn web() -> Value {
    json!({"type": "NodePort", "clusterIP": "10.96.0.7",
        "ports": [{"name": "http", "port": 80, "nodePort": 30080}]})
}

fn picked(table: &ServiceTable, times: usize) -> BTreeSet<String> {
    let web = table.by_name("shop", "web").unwrap();
    (0..times)
        .filter_map(|_| web.pick(web.port_index(80), Scope::Internal, None, &Tried::default()))
        .map(|endpoint| endpoint.addr.to_string())
        .collect()
}

fn set(addresses: &[&str]) -> BTreeSet<String> {
    addresses.iter().map(|a| (*a).to_owned()).collect()
}

#[test]
fn ready_endpoints_get_requests_and_serving_ones_only_if_none_is_ready() {
    for (endpoints, expect) in [
        (&[][..], &[][..]),
        (
            &[("10.128.0.2", "r"), ("10.128.0.3", "")],
            &["10.128.0.2:8080"],
        ),
        (
            &[("10.128.0.2", "r"), ("10.128.0.3", "r2")],
            &["10.128.0.2:8080", "10.128.0.3:8080"],
        ),
        (
            &[("10.128.0.2", "r"), ("10.128.0.3", "st")],
            &["10.128.0.2:8080"],
        ),
        (
            &[("10.128.0.2", ""), ("10.128.0.3", "st")],
            &["10.128.0.3:8080"],
        ),
        (&[("10.128.0.2", ""), ("10.128.0.3", "t")], &[]),
    ] {
        let table = table();
        service(&table, "web", web());
        slice(&table, "web-1", endpoints);
        assert_eq!(picked(&table, 20), set(expect), "{endpoints:?}");
    }
}

#[test]
fn the_order_of_events_does_not_matter() {
    let table = table();
    slice(&table, "web-1", &[("10.128.0.2", "r")]);
    assert!(table.by_name("shop", "web").is_none());
    service(&table, "web", web());
    slice(&table, "web-2", &[("10.128.0.3", "r")]);
    assert_eq!(
        picked(&table, 20),
        set(&["10.128.0.2:8080", "10.128.0.3:8080"])
    );
    table.remove_slice("shop", "web-1");
    assert_eq!(picked(&table, 20), set(&["10.128.0.3:8080"]));
    table.remove_service("shop", "web");
    assert!(table.by_name("shop", "web").is_none());
    assert!(table.by_cluster_ip("10.96.0.7".parse().unwrap()).is_none());
    service(&table, "web", web());
    assert_eq!(
        picked(&table, 20),
        set(&["10.128.0.3:8080"]),
        "its slice was kept"
    );
}

#[test]
fn indexes_follow_the_services_spec() {
    let table = table();
    let changes = table.watch_node_ports();
    service(&table, "web", web());
    assert_eq!(table.node_ports(), [30080]);
    assert!(changes.has_changed().unwrap());
    service(
        &table,
        "web",
        json!({"type": "ClusterIP", "clusterIP": "10.96.0.8", "ports": [{"port": 80}]}),
    );
    assert!(table.node_ports().is_empty());
    assert!(table.by_cluster_ip("10.96.0.7".parse().unwrap()).is_none());
    assert!(table.by_cluster_ip("10.96.0.8".parse().unwrap()).is_some());
    // A second Service that claims the address keeps it when the first goes.
    service(
        &table,
        "other",
        json!({"clusterIP": "10.96.0.8", "ports": [{"port": 80}]}),
    );
    table.remove_service("shop", "web");
    assert_eq!(
        table
            .by_cluster_ip("10.96.0.8".parse().unwrap())
            .unwrap()
            .id(),
        "shop/other"
    );
}

#[test]
fn busy_endpoints_are_passed_over_and_refusing_ones_left_out() {
    let table = table();
    service(&table, "web", web());
    slice(&table, "web-1", &[("10.128.0.2", "r"), ("10.128.0.3", "r")]);
    let web = table.by_name("shop", "web").unwrap();
    let pick = |tried: &Tried| web.pick(Some(0), Scope::Internal, None, tried);
    let first = pick(&Tried::default()).unwrap();
    let held: Vec<_> = (0..3).map(|_| InFlight::new(first.clone())).collect();
    for _ in 0..4 {
        assert_ne!(pick(&Tried::default()).unwrap().addr, first.addr);
    }
    drop(held);
    let mut tried = Tried::default();
    tried.push(first.addr);
    let second = pick(&tried).unwrap();
    assert_ne!(second.addr, first.addr);
    tried.push(second.addr);
    assert!(pick(&tried).is_none());
}

#[test]
fn policies_and_affinity_narrow_the_choice() {
    let table = table();
    let mut spec = web();
    spec["internalTrafficPolicy"] = json!("Local");
    spec["sessionAffinity"] = json!("ClientIP");
    service(&table, "web", spec);
    slice(
        &table,
        "web-1",
        &[
            ("10.128.0.2", "r2"),
            ("10.128.0.3", "r"),
            ("10.128.0.4", "r2"),
        ],
    );
    assert_eq!(picked(&table, 10), set(&["10.128.0.3:8080"]));
    let web = table.by_name("shop", "web").unwrap();
    let of = |client: &str| {
        let client = client.parse().ok();
        web.pick(Some(0), Scope::External, client, &Tried::default())
            .unwrap()
            .addr
    };
    let all: BTreeSet<_> = (0..50).map(|n| of(&format!("192.0.2.{n}"))).collect();
    assert_eq!(all.len(), 3, "clients spread");
    assert_eq!(of("192.0.2.9"), of("192.0.2.9"), "and a client stays");
}

#[test]
fn names_mean_what_they_mean_in_kubernetes() {
    let table = table();
    service(&table, "web", web());
    service(
        &table,
        "alias",
        json!({"type": "ExternalName", "externalName": "example.com"}),
    );
    slice(&table, "web-1", &[("10.128.0.2", "r")]);
    for (namespace, host, expect) in [
        ("shop", "web", "service shop/web"),
        ("shop", "WEB", "service shop/web"),
        ("shop", "web.", "service shop/web"),
        ("bakery", "web", "nothing"),
        ("bakery", "web.shop", "service shop/web"),
        ("bakery", "web.shop.svc", "service shop/web"),
        ("bakery", "web.shop.svc.cluster.local", "service shop/web"),
        ("bakery", "web.shop.svc.cluster.local.", "service shop/web"),
        ("bakery", "none.shop.svc.cluster.local", "nothing"),
        ("bakery", "none.shop.svc", "nothing"),
        ("shop", "alias", "service shop/alias"),
        ("shop", "pod-2.web", "pod 10.128.0.2"),
        ("bakery", "pod-2.web.shop", "pod 10.128.0.2"),
        (
            "bakery",
            "pod-2.web.shop.svc.cluster.local",
            "pod 10.128.0.2",
        ),
        ("bakery", "pod-9.web.shop.svc.cluster.local", "nothing"),
        (
            "bakery",
            "10-128-0-2.shop.pod.cluster.local",
            "ip 10.128.0.2",
        ),
        ("bakery", "10.128.0.2", "ip 10.128.0.2"),
        ("bakery", "[fd00::1]", "ip fd00::1"),
        ("bakery", "localhost", "loopback"),
        ("bakery", "127.0.0.1", "loopback"),
        ("bakery", "[::1]", "loopback"),
        ("bakery", "example.com", "outside"),
        ("bakery", "web.other", "outside"),
        ("bakery", "none", "nothing"),
    ] {
        let got = match resolve(&table, namespace, host) {
            Resolved::Service(service) => format!("service {}", service.id()),
            Resolved::Pods(pods) => format!("pod {}", pods[0].addr.ip()),
            Resolved::Ip(ip) => format!("ip {ip}"),
            Resolved::Loopback => "loopback".into(),
            Resolved::Outside => "outside".into(),
            Resolved::Nothing => "nothing".into(),
        };
        assert_eq!(got, expect, "{host} in {namespace}");
    }
}

#[tokio::test]
async fn withdrawal_is_seen_when_the_last_service_lets_go() {
    let table = Arc::new(table());
    let ip: IpAddr = "10.128.0.2".parse().unwrap();
    service(&table, "web", web());
    slice(&table, "web-1", &[("10.128.0.2", "r"), ("10.128.0.3", "r")]);
    slice(&table, "web-2", &[("10.128.0.2", "r")]);
    assert!(table.takes_requests(ip));
    assert!(!table.withdrawn(ip, Duration::from_millis(1)).await);
    let waiting = tokio::spawn({
        let table = table.clone();
        async move { table.withdrawn(ip, Duration::from_secs(10)).await }
    });
    slice(
        &table,
        "web-1",
        &[("10.128.0.2", "st"), ("10.128.0.3", "r")],
    );
    assert!(table.takes_requests(ip), "the other slice still has it");
    table.remove_slice("shop", "web-2");
    assert!(waiting.await.unwrap());
}

#[test]
fn balancers_share_the_nodes_ports_by_age() {
    let table = table();
    let balancer = |name: &str, created: &str, port: u16| {
        let object = json!({
            "metadata": {"namespace": "shop", "name": name, "creationTimestamp": created},
            "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.9", "ports": [{"port": port, "nodePort": 31000}]},
        });
        table.apply_service(&serde_json::from_value(object).unwrap());
    };
    let owner = |port| {
        table
            .by_node_port(port)
            .map(|(service, _)| service.def.name.to_string())
    };
    balancer("young", "2026-02-01T00:00:00Z", 5432);
    assert_eq!(owner(5432).as_deref(), Some("young"));
    balancer("old", "2026-01-01T00:00:00Z", 5432);
    assert_eq!(owner(5432).as_deref(), Some("old"));
    balancer("young", "2026-02-01T00:00:00Z", 5433);
    balancer("young", "2026-02-01T00:00:00Z", 5432);
    assert_eq!((owner(5432).as_deref(), owner(5433)), (Some("old"), None));
    // The API server allocates node ports, so a load balancer port cannot take one over.
    service(
        &table,
        "plain",
        json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 5432}]}),
    );
    assert_eq!(owner(5432).as_deref(), Some("plain"));
    table.remove_service("shop", "plain");
    table.remove_service("shop", "old");
    assert_eq!(owner(5432).as_deref(), Some("young"));
    table.remove_service("shop", "young");
    assert!(table.node_ports().is_empty());
}

#[test]
fn requests_that_may_not_leave_their_node_go_to_who_still_serves_there() {
    let table = table();
    let mut spec = web();
    spec["externalTrafficPolicy"] = "Local".into();
    service(&table, "web", spec);
    let pick = |scope| {
        let web = table.by_name("shop", "web").unwrap();
        let picked = web.pick(Some(0), scope, None, &Tried::default());
        picked.map(|endpoint| endpoint.addr.ip().to_string())
    };
    for (endpoints, external, internal) in [
        (
            &[("10.128.0.2", "r2"), ("10.128.0.3", "st")][..],
            Some("10.128.0.3"),
            Some("10.128.0.2"),
        ),
        (
            &[("10.128.0.2", "r2"), ("10.128.0.3", "r")],
            Some("10.128.0.3"),
            None,
        ),
        (&[("10.128.0.2", "r2")], None, Some("10.128.0.2")),
    ] {
        slice(&table, "web-1", endpoints);
        assert_eq!(pick(Scope::External).as_deref(), external, "{endpoints:?}");
        if internal.is_some() {
            assert_eq!(pick(Scope::Internal).as_deref(), internal, "{endpoints:?}");
        }
    }
}

#[test]
fn hints_are_heeded_if_they_lead_somewhere() {
    let table = table();
    service(&table, "web", web());
    table.set_zone(Some("east"));
    for (endpoints, expect) in [
        (
            &[("10.128.0.2", "r2e"), ("10.128.0.3", "r2w")][..],
            &["10.128.0.2:8080"][..],
        ),
        // One endpoint has no hint, so hints are ignored.
        (
            &[("10.128.0.2", "r2e"), ("10.128.0.3", "r2")],
            &["10.128.0.2:8080", "10.128.0.3:8080"],
        ),
        // None for this zone.
        (
            &[("10.128.0.2", "r2w"), ("10.128.0.3", "r2w")],
            &["10.128.0.2:8080", "10.128.0.3:8080"],
        ),
        // The node before the zone.
        (
            &[("10.128.0.2", "r2en"), ("10.128.0.3", "ren")],
            &["10.128.0.3:8080"],
        ),
        // None for this node.
        (
            &[("10.128.0.2", "r2en"), ("10.128.0.3", "r2wn")],
            &["10.128.0.2:8080"],
        ),
        // Endpoints that are not ready are ignored.
        (
            &[("10.128.0.2", "r2e"), ("10.128.0.3", "s")],
            &["10.128.0.2:8080"],
        ),
        (
            &[("10.128.0.2", "ste"), ("10.128.0.3", "")],
            &["10.128.0.2:8080"],
        ),
    ] {
        slice(&table, "web-1", endpoints);
        assert_eq!(picked(&table, 20), set(expect), "{endpoints:?}");
    }
    slice(
        &table,
        "web-1",
        &[("10.128.0.2", "r2e"), ("10.128.0.3", "r2w")],
    );
    let web = table.by_name("shop", "web").unwrap();
    let mut tried = Tried::default();
    tried.push("10.128.0.2:8080".parse().unwrap());
    let far = web.pick(Some(0), Scope::Internal, None, &tried).unwrap();
    assert_eq!(
        far.addr.ip().to_string(),
        "10.128.0.3",
        "better than nobody"
    );
    table.set_zone(Some("west"));
    assert_eq!(picked(&table, 20), set(&["10.128.0.3:8080"]));
    table.set_zone(None);
    assert_eq!(picked(&table, 20).len(), 2);
}

#[test]
fn a_node_port_may_be_one_services_for_connections_and_anothers_for_datagrams() {
    let table = table();
    let spec = |protocol: &str| json!({"type": "NodePort", "ports": [{"port": 53, "nodePort": 30053, "protocol": protocol}]});
    service(&table, "tcp", spec("TCP"));
    service(&table, "udp", spec("UDP"));
    let name = |found: Option<(Arc<Service>, usize)>| found.unwrap().0.def.name.to_string();
    assert_eq!(name(table.by_node_port(30053)), "tcp");
    assert_eq!(name(table.behind(&(None, 30053, Use::Datagrams))), "udp");
    table.remove_service("shop", "tcp");
    assert_eq!(table.all_node_ports(), [(None, 30053, Use::Datagrams)]);
}

#[test]
fn pods_with_a_bound_get_a_request_when_they_have_a_place() {
    let table = table();
    let object = json!({
        "metadata": {"namespace": "shop", "name": "web", "annotations": {"euston.dev/requests-at-once": "2"}},
        "spec": web(),
    });
    table.apply_service(&serde_json::from_value(object).unwrap());
    let three = [
        ("10.128.0.2", "r"),
        ("10.128.0.3", "r"),
        ("10.128.0.4", "r"),
    ];
    slice(&table, "web-1", &three);
    let web = table.by_name("shop", "web").unwrap();
    let next = || {
        web.pick(Some(0), Scope::Internal, None, &Tried::default())
            .unwrap()
    };
    let mut busy: Vec<_> = (0..6).map(|_| InFlight::new(next())).collect();
    let mut counts = BTreeMap::new();
    for one in &busy {
        *counts.entry(one.endpoint().addr).or_insert(0) += 1;
    }
    assert!(counts.values().all(|count| *count == 2), "{counts:?}");
    let free = busy.remove(3).endpoint().addr;
    assert_eq!(next().addr, free);
}

#[test]
fn a_port_may_be_a_services_or_a_pods_at_one_address_alone() {
    let table = table();
    let external = json!({"clusterIP": "10.96.0.8", "externalIPs": ["192.0.2.7"],
        "ports": [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]});
    service(&table, "shown", external);
    let pod: IpAddr = "10.128.0.2".parse().unwrap();
    let port = |at: Option<&str>, port, to| HostPort {
        at: at.map(|at| at.parse().unwrap()),
        port,
        to,
        udp: false,
    };
    let ports = [port(None, 8080, 80), port(Some("127.0.0.2"), 80, 81)];
    table.open_host_ports(pod, 0, &ports);
    let leads = |at: &str, purpose| {
        let (service, port) = table.at(at.parse().unwrap(), purpose)?;
        let pod = service.pick(Some(port), Scope::External, None, &Tried::default());
        let pod = pod.map_or_else(String::new, |pod| pod.addr.to_string());
        Some(format!("{}{pod}", service.def.name))
    };
    let host = "the host ports of 10.128.0.2";
    for (at, purpose, expect) in [
        ("192.0.2.7:80", Use::Connections, Some("shown".to_owned())),
        ("192.0.2.7:80", Use::Datagrams, None),
        ("192.0.2.7:53", Use::Datagrams, Some("shown".to_owned())),
        (
            "192.0.2.7:8080",
            Use::Connections,
            Some(format!("{host}10.128.0.2:80")),
        ),
        (
            "127.0.0.2:80",
            Use::Connections,
            Some(format!("{host}10.128.0.2:81")),
        ),
        ("127.0.0.1:80", Use::Connections, None),
    ] {
        assert_eq!(leads(at, purpose), expect, "{at} {purpose:?}");
    }
    // Pods reach their own node's ports and all external IPs directly, except on the gateway's
    // ports.
    table.set_own(&["127.0.0.2".parse().unwrap()], &[80]);
    for (to, expect) in [
        ("192.0.2.7:80", true),
        ("127.0.0.2:8080", true),
        ("127.0.0.2:80", false),
        ("127.0.0.3:8080", false),
    ] {
        let found = table.published(to.parse().unwrap(), Use::Connections);
        assert_eq!(found.is_some(), expect, "{to}");
    }
    assert!(table.takes_requests(pod));
    table.close_host_ports(pod);
    assert!(!table.takes_requests(pod));
    assert_eq!(leads("127.0.0.2:8080", Use::Connections), None);
    assert_eq!(table.all_node_ports().len(), 2);
}

#[test]
fn source_ranges_are_kept_by_whoever_balances() {
    let table = table();
    for (class, expect) in [(None, false), (Some("example.com/other"), true)] {
        let spec = json!({"type": "LoadBalancer", "clusterIP": "10.96.0.8", "loadBalancerClass": class,
            "loadBalancerSourceRanges": ["192.0.2.0/24"], "ports": [{"port": 80, "nodePort": 30_080}]});
        service(&table, "web", spec);
        let (service, _) = table.by_node_port(30_080).unwrap();
        assert!(service.def.admits("192.0.2.9".parse().unwrap()));
        let other = service.def.admits("198.51.100.1".parse().unwrap());
        assert_eq!(other, expect, "{class:?}");
    }
}

#[test]
fn annotations_restrict_the_clients_of_a_load_balancer() {
    use euston_api::exposure::{CLOUD_FINALIZER, SOURCE_RANGES};
    let internal = json!({"networking.gke.io/load-balancer-type": "Internal"});
    for (annotations, finalizer, expect) in [
        (
            json!({SOURCE_RANGES: "192.0.2.0/24"}),
            "a/b",
            [true, false, true],
        ),
        (
            json!({SOURCE_RANGES: "office"}),
            "a/b",
            [false, false, true],
        ),
        (internal.clone(), "a/b", [false, false, false]),
        (internal, CLOUD_FINALIZER, [true, true, false]),
    ] {
        let object = json!({
            "metadata": {"namespace": "shop", "name": "web", "annotations": annotations, "finalizers": [finalizer]},
            "spec": {"type": "LoadBalancer", "ports": [{"port": 80, "nodePort": 30_080}]},
        });
        let def = ServiceDef::from_api(&serde_json::from_value(object).unwrap()).unwrap();
        let admits = |client: &str| def.admits(client.parse().unwrap());
        let listens = def.ports[0].host_port.is_some();
        let found = [admits("192.0.2.9"), admits("198.51.100.1"), listens];
        assert_eq!(found, expect, "{annotations}");
    }
}

#[test]
fn a_slice_of_names_has_no_backends() {
    for (address_type, backends) in [("IPv4", 1), ("FQDN", 0)] {
        let slice = json!({
            "metadata": {"namespace": "shop", "name": "a", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": address_type, "endpoints": [{"addresses": ["192.0.2.1"]}],
        });
        let slice = SliceDef::from_api(&serde_json::from_value(slice).unwrap());
        assert_eq!(slice.unwrap().backends.len(), backends);
    }
}
