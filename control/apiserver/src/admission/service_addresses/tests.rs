use k8s_openapi::api::core::v1::{ServicePort, ServiceSpec};
use serde_json::json;

use super::pools::Pool;
use super::*;
use crate::storage::{Entry, ObjectKey};

fn service(kind: &str, ip: Option<&str>, node_ports: &[i32]) -> Service {
    let ports = node_ports.iter().enumerate().map(|(i, &p)| ServicePort {
        port: 80 + i as i32,
        node_port: Some(p).filter(|&p| p != 0),
        ..ServicePort::default()
    });
    Service {
        spec: Some(ServiceSpec {
            type_: Some(kind.to_owned()),
            cluster_ip: ip.map(str::to_owned),
            ports: Some(ports.collect()),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn spec(service: &Service) -> &ServiceSpec {
    service.spec.as_ref().unwrap()
}

/// An allocator with caches that the test fills directly.
struct Shop {
    cache: Arc<ResourceCache>,
    objects: Arc<ResourceCache>,
    networks: Arc<ResourceCache>,
    addresses: Arc<ServiceAddresses>,
    revision: u64,
}

impl Shop {
    fn new() -> Self {
        let cache = |plural: &str| {
            let mut kinds = crate::resources::builtin().into_iter();
            let kind = kinds.find(|kind| kind.names.plural == plural).unwrap();
            Arc::new(ResourceCache::new(Arc::new(kind)))
        };
        let (services, objects) = (cache("services"), cache("ipaddresses"));
        let networks = cache("servicecidrs");
        let mut shop = Shop {
            addresses: ServiceAddresses::new(services.clone(), objects.clone(), networks.clone()),
            cache: services,
            objects,
            networks,
            revision: 1,
        };
        shop.network("kubernetes", "10.96.0.0/16", false);
        shop
    }

    /// Creates a ServiceCIDR, which is terminating if `going`.
    fn network(&mut self, name: &str, cidr: &str, going: bool) {
        self.revision += 1;
        let key = ObjectKey::new(None, name);
        let mut object = json!({"metadata": {"name": name}, "spec": {"cidrs": [cidr]}});
        if going {
            object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        let value = object.to_string().into_bytes().into();
        let entry = Arc::new(Entry::new(key.clone(), self.revision, value));
        let writes = vec![(key, Some(entry), self.revision)];
        self.networks.apply(writes, self.revision);
    }

    /// Creates or deletes an IPAddress.
    fn keep(&mut self, ip: &str, there: bool) {
        self.revision += 1;
        let key = ObjectKey::new(None, ip);
        let entry = there.then(|| {
            let value = br#"{"metadata":{}}"#.to_vec().into();
            Arc::new(Entry::new(key.clone(), self.revision, value))
        });
        let writes = vec![(key, entry, self.revision)];
        self.objects.apply(writes, self.revision);
    }

    fn write(&mut self, name: &str, service: Option<&Service>) {
        self.revision += 1;
        let key = ObjectKey::new(Some("default"), name);
        let entry = service.map(|service| {
            let value = serde_json::to_vec(service).unwrap().into();
            Arc::new(Entry::new(key.clone(), self.revision, value))
        });
        self.cache
            .apply(vec![(key, entry, self.revision)], self.revision);
    }

    fn reserve(&self, service: &mut Service, old: Option<&Service>) -> (Reservation, String) {
        let mut errors = ErrorList::new();
        let reserved = self.addresses.reserve(service, old, &mut errors);
        let text = if errors.is_empty() {
            String::new()
        } else {
            errors.to_string()
        };
        (reserved, text)
    }
}

#[test]
fn a_number_is_given_out_once_and_taken_back() {
    let mut shop = Shop::new();
    let mut first = service("NodePort", None, &[30_080]);
    let (reserved, errors) = shop.reserve(&mut first, None);
    assert_eq!(errors, "");
    assert_eq!(spec(&first).cluster_ip.as_deref(), Some("10.96.1.0"));
    let taken = reserved.claims().taken.iter().map(|(key, _)| key.as_str());
    assert_eq!(
        taken.collect::<Vec<_>>(),
        [
            "/registry/networking.k8s.io/ipaddresses/10.96.1.0",
            "/euston/claims/node-ports/30080",
        ]
    );

    // The values are taken both while the write is in flight and after it is stored.
    let taken = |shop: &Shop| {
        let mut second = service("NodePort", Some("10.96.1.0"), &[30_080]);
        let (_, text) = shop.reserve(&mut second, None);
        assert!(text.contains("provided IP is already allocated"), "{text}");
        assert!(text.contains("spec.ports[0].nodePort"), "{text}");
    };
    taken(&shop);
    shop.write("first", Some(&first));
    drop(reserved);
    taken(&shop);

    shop.write("first", None);
    let (_, errors) = shop.reserve(&mut service("NodePort", Some("10.96.1.0"), &[30_080]), None);
    assert_eq!(errors, "");
}

#[test]
fn a_port_for_both_protocols_has_one_node_port() {
    let shop = Shop::new();
    for (asked, expect) in [([0, 0, 0], None), ([0, 30_053, 0], Some(30_053))] {
        let mut wanted = service("NodePort", None, &asked);
        let ports = wanted.spec.as_mut().unwrap().ports.as_mut().unwrap();
        for (port, protocol) in ports.iter_mut().zip(["UDP", "TCP", "TCP"]) {
            port.protocol = Some(protocol.into());
        }
        (ports[0].port, ports[1].port, ports[2].port) = (53, 53, 80);
        let (_, errors) = shop.reserve(&mut wanted, None);
        assert_eq!(errors, "");
        let given = spec(&wanted).ports.iter().flatten();
        let given: Vec<i32> = given.filter_map(|port| port.node_port).collect();
        assert_eq!(given[0], given[1], "{asked:?}");
        assert_ne!(given[0], given[2], "{asked:?}");
        assert!(expect.is_none_or(|port| given[0] == port), "{given:?}");
    }
}

#[test]
fn balancers_that_stay_on_a_node_get_a_port_for_health() {
    let shop = Shop::new();
    for (kind, policy, expect) in [
        ("LoadBalancer", "Local", true),
        ("LoadBalancer", "Cluster", false),
        ("NodePort", "Local", false),
    ] {
        let mut wanted = service(kind, None, &[0]);
        let policy = Some(policy.to_owned());
        wanted.spec.as_mut().unwrap().external_traffic_policy = policy;
        let (_reserved, errors) = shop.reserve(&mut wanted, None);
        assert_eq!(errors, "");
        let port = spec(&wanted).health_check_node_port;
        assert_eq!(port.is_some(), expect, "{kind}: {port:?}");
        let held = held_by(&wanted).ports.len();
        assert_eq!(held, 1 + usize::from(expect), "{kind}");
        let mut again = wanted.clone();
        again.spec.as_mut().unwrap().health_check_node_port = None;
        let (_, errors) = shop.reserve(&mut again, Some(&wanted));
        assert_eq!((errors.as_str(), again), ("", wanted), "it is kept");
    }
}

#[test]
fn what_another_server_gave_out_is_seen() {
    let mut shop = Shop::new();
    shop.write(
        "theirs",
        Some(&service("ClusterIP", Some("10.96.1.0"), &[0])),
    );
    let mut ours = service("ClusterIP", None, &[0]);
    let (_, errors) = shop.reserve(&mut ours, None);
    assert_eq!(errors, "");
    assert_eq!(spec(&ours).cluster_ip.as_deref(), Some("10.96.1.1"));
}

#[test]
fn who_makes_an_object_of_an_address_keeps_it() {
    let mut shop = Shop::new();
    let ask = |shop: &Shop, ip: Option<&str>| {
        let mut wanted = service("ClusterIP", ip, &[0]);
        let (_, errors) = shop.reserve(&mut wanted, None);
        (spec(&wanted).cluster_ip.clone().unwrap(), errors)
    };
    shop.keep("10.96.1.0", true);
    shop.keep("fd00::1", true);
    assert_eq!(ask(&shop, None).0, "10.96.1.1");
    let (_, errors) = ask(&shop, Some("10.96.1.0"));
    assert!(errors.contains("is already allocated"), "{errors}");
    shop.keep("10.96.1.0", false);
    assert_eq!(ask(&shop, Some("10.96.1.0")).1, "");
}

#[test]
fn numbers_go_round_through_all_ranges_and_come_from_the_lower_ones_last() {
    let mut pool = Pool::default();
    let mut given = Vec::new();
    let (upper, lower) = ([3..5, 10..12], 1..3);
    let lower = std::slice::from_ref(&lower);
    while let Some(number) = pool.take_any(&upper, lower) {
        given.push(number);
    }
    assert_eq!(given, [3, 4, 10, 11, 1, 2]);
    pool.pending.clear();
    pool.next = 11;
    let given: Vec<_> = (0..4).map_while(|_| pool.take_any(&upper, lower)).collect();
    assert_eq!(given, [11, 3, 4, 10]);
    assert_eq!(pool.take_any(&[], lower), None);
}

#[test]
fn a_second_network_is_used_when_the_first_is_full_or_going() {
    let mut shop = Shop::new();
    shop.network("kubernetes", "10.98.0.0/29", false);
    let ask = |shop: &Shop, ip: Option<&str>| {
        let mut wanted = service("ClusterIP", ip, &[0]);
        let (reserved, errors) = shop.reserve(&mut wanted, None);
        (reserved, spec(&wanted).cluster_ip.clone(), errors)
    };
    let held: Vec<_> = (0..6).map(|_| ask(&shop, None)).collect();
    assert!(
        held.iter()
            .all(|(_, ip, _)| ip.as_ref().unwrap().starts_with("10.98.0."))
    );
    let (_, ip, errors) = ask(&shop, None);
    assert_eq!(ip, None);
    assert!(
        errors.contains("no free address in 10.98.0.0/29"),
        "{errors}"
    );
    shop.network("more", "10.99.0.0/24", false);
    assert_eq!(ask(&shop, None).1.as_deref(), Some("10.99.0.16"));
    assert_eq!(ask(&shop, Some("10.99.0.1")).2, "");
    drop(held);
    shop.network("more", "10.99.0.0/24", true);
    let (_, _, errors) = ask(&shop, Some("10.99.0.1"));
    assert!(
        errors.contains("the valid range, which is 10.98.0.0/29"),
        "{errors}"
    );
}

#[test]
fn more_changes_than_are_kept_are_read_anew() {
    let mut shop = Shop::new();
    let (_, _) = shop.reserve(&mut service("ClusterIP", None, &[0]), None);
    shop.write("gone", Some(&service("ClusterIP", Some("10.96.1.7"), &[0])));
    shop.write("gone", None);
    for n in 0..20_000 {
        let ip = if n % 2 == 0 { "10.96.1.8" } else { "10.96.1.9" };
        shop.write("busy", Some(&service("ClusterIP", Some(ip), &[0])));
    }
    for (ip, free) in [
        ("10.96.1.7", true),
        ("10.96.1.8", true),
        ("10.96.1.9", false),
    ] {
        let (_, errors) = shop.reserve(&mut service("ClusterIP", Some(ip), &[0]), None);
        assert_eq!(errors.is_empty(), free, "{ip}: {errors}");
    }
}

#[test]
fn a_dropped_reservation_undoes_itself() {
    let shop = Shop::new();
    for _ in 0..2 {
        let mut wanted = service("NodePort", Some("10.96.0.9"), &[30_001]);
        let (_, errors) = shop.reserve(&mut wanted, None);
        assert_eq!(errors, "");
    }
}

#[test]
fn an_update_keeps_what_it_leaves_out_and_gives_up_the_rest() {
    let mut shop = Shop::new();
    let mut old = service("NodePort", None, &[0]);
    drop(shop.reserve(&mut old, None));
    shop.write("one", Some(&old));
    let port = spec(&old).ports.as_ref().unwrap()[0].node_port.unwrap();

    let mut same = service("NodePort", None, &[0]);
    let (reserved, errors) = shop.reserve(&mut same, Some(&old));
    assert_eq!(errors, "");
    assert_eq!(spec(&same).cluster_ip, spec(&old).cluster_ip);
    assert_eq!(spec(&same).ports.as_ref().unwrap()[0].node_port, Some(port));
    assert_eq!(reserved.claims(), &Claims::default());

    let mut plain = old.clone();
    plain.spec.as_mut().unwrap().type_ = Some("ClusterIP".to_owned());
    let (reserved, errors) = shop.reserve(&mut plain, Some(&old));
    assert_eq!(errors, "");
    assert_eq!(spec(&plain).ports.as_ref().unwrap()[0].node_port, None);
    let given_up = vec![format!("/euston/claims/node-ports/{port}")];
    assert_eq!(
        (&reserved.claims().taken, &reserved.claims().given_up),
        (&vec![], &given_up)
    );
}

#[test]
fn numbers_out_of_range_are_refused() {
    let shop = Shop::new();
    let (_, text) = shop.reserve(&mut service("NodePort", Some("10.97.0.1"), &[80]), None);
    assert!(text.contains("10.96.0.0/16"), "{text}");
    assert!(text.contains("30000-32767"), "{text}");
}
