//! Table-driven tests of policies: source, destination, port and the expected decision.

use super::*;
use euston_api::hosts::EGRESS_HOSTS;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

type Labels = &'static [(&'static str, &'static str)];

/// The pods of the tests: name, address, labels. The namespace stands before the slash.
const PODS: &[(&str, &str, Labels)] = &[
    (
        "shop/web",
        "10.128.0.2",
        &[("app", "web"), ("tier", "front")],
    ),
    (
        "shop/api",
        "10.128.0.3",
        &[("app", "api"), ("tier", "back")],
    ),
    ("shop/db", "10.128.0.4", &[("app", "db"), ("tier", "back")]),
    ("lab/web", "10.128.0.5", &[("app", "web")]),
    ("lab/odd", "10.128.0.6", &[]),
];

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

/// A pod of the table, an address, or a name.
fn peer(text: &str) -> Peer {
    if let Some((name, ip, pairs)) = PODS.iter().find(|(name, ..)| *name == text) {
        let http = NamedPort {
            name: "http".into(),
            protocol: Protocol::Tcp,
            port: 8080,
        };
        let name = name.split_once('/').unwrap();
        let pod = PodIdentity::new(name, ip.parse().unwrap(), &labels(pairs), vec![http]);
        return Peer::Pod(Arc::new(pod));
    }
    match text.parse() {
        Ok(ip) => Peer::Address(ip),
        Err(_) => Peer::Host(text.into()),
    }
}

fn policy(name: &str, spec: Value) -> k8s_openapi::api::networking::v1::NetworkPolicy {
    let (namespace, name) = name.split_once('/').unwrap();
    serde_json::from_value(
        json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec}),
    )
    .unwrap()
}

fn live(policies: &[(&str, Value)]) -> NetPolicies {
    let live = NetPolicies::default();
    for (name, team) in [("shop", "trade"), ("lab", "science")] {
        let labels = labels(&[("kubernetes.io/metadata.name", name), ("team", team)]);
        live.set_namespace(name, Some(labels));
    }
    for (name, spec) in policies {
        live.apply(&policy(name, spec.clone())).unwrap();
    }
    live
}

/// `FROM > TO:PORT[/udp]`, and whether it is allowed.
fn check(policies: &[(&str, Value)], flows: &[(&str, bool)]) {
    let live = live(policies);
    for (text, expect) in flows {
        let (from, rest) = text.split_once(" > ").unwrap();
        let (to, port) = rest.rsplit_once(':').unwrap();
        let (port, protocol) = match port.split_once('/') {
            Some((port, _)) => (port, Protocol::Udp),
            None => (port, Protocol::Tcp),
        };
        let flow = Flow {
            from: peer(from),
            to: peer(to),
            port: port.parse().unwrap(),
            protocol,
        };
        // Twice, so that the cached decision is checked too.
        for _ in 0..2 {
            let decided = live.index().decide(&flow);
            assert_eq!(
                decided.is_ok(),
                *expect,
                "{text}: {decided:?} with {policies:?}"
            );
        }
    }
}

#[test]
fn without_policies_all_is_allowed() {
    check(
        &[],
        &[
            ("shop/web > shop/api:80", true),
            ("lab/odd > shop/db:5432", true),
            ("1.2.3.4 > shop/web:80", true),
            ("shop/web > 1.2.3.4:443", true),
            ("shop/web > example.com:443", true),
        ],
    );
}

#[test]
fn default_deny_of_each_side() {
    let all = json!({});
    for (spec, into, out) in [
        (json!({"podSelector": all}), false, true),
        (
            json!({"podSelector": all, "policyTypes": ["Ingress"]}),
            false,
            true,
        ),
        (
            json!({"podSelector": all, "policyTypes": ["Egress"]}),
            true,
            false,
        ),
        (
            json!({"podSelector": all, "policyTypes": ["Ingress", "Egress"]}),
            false,
            false,
        ),
        // Without policy types, egress is restricted only if there are egress rules.
        (
            json!({"podSelector": all, "egress": [{"to": [{"ipBlock": {"cidr": "9.9.9.9/32"}}]}]}),
            false,
            false,
        ),
        (json!({"podSelector": all, "ingress": [{}]}), true, true),
        (
            json!({"podSelector": all, "policyTypes": ["Egress"], "egress": [{}]}),
            true,
            true,
        ),
        (
            json!({"podSelector": all, "policyTypes": ["Ingress", "Egress"], "ingress": [{}]}),
            true,
            false,
        ),
        (json!({"podSelector": all, "ingress": []}), false, true),
    ] {
        check(
            &[("shop/all", spec)],
            &[
                ("lab/web > shop/api:80", into),
                ("1.2.3.4 > shop/api:80", into),
                ("shop/web > shop/api:80", into && out),
                ("shop/web > lab/web:80", out),
                ("shop/web > 1.2.3.4:80", out),
                ("shop/web > example.com:80", out),
                // A pod reaches itself, and other namespaces are not concerned.
                ("shop/web > shop/web:80", true),
                ("lab/web > lab/odd:80", true),
                ("lab/web > 1.2.3.4:80", true),
            ],
        );
    }
}

#[test]
fn only_selected_pods_are_limited() {
    for (selector, web, db) in [
        (json!({"matchLabels": {"app": "db"}}), true, false),
        (
            json!({"matchLabels": {"app": "db", "tier": "front"}}),
            true,
            true,
        ),
        (
            json!({"matchExpressions": [{"key": "tier", "operator": "In", "values": ["front", "side"]}]}),
            false,
            true,
        ),
        (
            json!({"matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["front"]}]}),
            true,
            false,
        ),
        (
            json!({"matchExpressions": [{"key": "tier", "operator": "Exists"}]}),
            false,
            false,
        ),
        (
            json!({"matchExpressions": [{"key": "tier", "operator": "DoesNotExist"}]}),
            true,
            true,
        ),
    ] {
        check(
            &[("shop/some", json!({"podSelector": selector}))],
            &[("lab/odd > shop/web:80", web), ("lab/odd > shop/db:80", db)],
        );
    }
}

#[test]
fn peers_are_chosen_by_pod_namespace_and_both() {
    let app = |name: &str| json!({"matchLabels": {"app": name}});
    let team = |name: &str| json!({"matchLabels": {"team": name}});
    let named = json!({"matchLabels": {"kubernetes.io/metadata.name": "lab"}});
    // Whether each may call shop/db: shop/web, shop/api, lab/web, lab/odd, 1.2.3.4.
    for (from, expect) in [
        (
            json!([{"podSelector": {}}]),
            [true, true, false, false, false],
        ),
        (
            json!([{"podSelector": app("web")}]),
            [true, false, false, false, false],
        ),
        (
            json!([{"namespaceSelector": {}}]),
            [true, true, true, true, false],
        ),
        (
            json!([{"namespaceSelector": team("science")}]),
            [false, false, true, true, false],
        ),
        (
            json!([{"namespaceSelector": named}]),
            [false, false, true, true, false],
        ),
        (json!([{"namespaceSelector": team("none")}]), [false; 5]),
        (
            json!([{"namespaceSelector": {}, "podSelector": app("web")}]),
            [true, false, true, false, false],
        ),
        (
            json!([{"namespaceSelector": team("science"), "podSelector": app("web")}]),
            [false, false, true, false, false],
        ),
        (
            json!([{"namespaceSelector": team("science")}, {"podSelector": app("web")}]),
            [true, false, true, true, false],
        ),
        (json!([{"ipBlock": {"cidr": "0.0.0.0/0"}}]), [true; 5]),
        (
            json!([{"ipBlock": {"cidr": "1.2.3.0/24"}}]),
            [false, false, false, false, true],
        ),
        (
            json!([{"ipBlock": {"cidr": "1.2.0.0/16", "except": ["1.2.3.0/24"]}}]),
            [false; 5],
        ),
        (
            json!([{"ipBlock": {"cidr": "1.2.0.0/16", "except": ["1.2.4.0/24"]}}]),
            [false, false, false, false, true],
        ),
        // An IP block also matches pod addresses.
        (
            json!([{"ipBlock": {"cidr": "10.128.0.5/32"}}]),
            [false, false, true, false, false],
        ),
        // One block forbids nothing that another allows.
        (
            json!([{"ipBlock": {"cidr": "1.2.0.0/16", "except": ["1.2.3.0/24"]}}, {"ipBlock": {"cidr": "1.2.3.4/32"}}]),
            [false, false, false, false, true],
        ),
        (json!([{"ipBlock": {"cidr": "::/0"}}]), [false; 5]),
        (json!([]), [true; 5]),
    ] {
        let callers = ["shop/web", "shop/api", "lab/web", "lab/odd", "1.2.3.4"];
        let spec = json!({"podSelector": app("db"), "ingress": [{"from": from}]});
        for (caller, allowed) in callers.iter().zip(expect) {
            check(
                &[("shop/db", spec.clone())],
                &[(&format!("{caller} > shop/db:80"), allowed)],
            );
        }
        // The same peers as egress destinations.
        let spec =
            json!({"podSelector": app("db"), "policyTypes": ["Egress"], "egress": [{"to": from}]});
        for (called, allowed) in callers.iter().zip(expect) {
            check(
                &[("shop/db", spec.clone())],
                &[(&format!("shop/db > {called}:80"), allowed)],
            );
        }
    }
}

#[test]
fn ports_by_number_range_name_and_protocol() {
    // 79, 80, 8080, 80/udp
    for (ports, expect) in [
        (json!([]), [true; 4]),
        (json!([{"port": 80}]), [false, true, false, false]),
        (
            json!([{"port": 80, "protocol": "UDP"}]),
            [false, false, false, true],
        ),
        (json!([{"protocol": "TCP"}]), [true, true, true, false]),
        (json!([{"protocol": "UDP"}]), [false, false, false, true]),
        (
            json!([{"port": 80, "endPort": 9000}]),
            [false, true, true, false],
        ),
        (
            json!([{"port": 79, "endPort": 80}]),
            [true, true, false, false],
        ),
        (json!([{"port": "http"}]), [false, false, true, false]),
        (json!([{"port": "http", "protocol": "UDP"}]), [false; 4]),
        (json!([{"port": "other"}]), [false; 4]),
        (
            json!([{"port": 79}, {"port": "http"}]),
            [true, false, true, false],
        ),
    ] {
        for (side, policy) in [
            (
                "ingress",
                (
                    "shop/p",
                    json!({"podSelector": {}, "ingress": [{"ports": ports}]}),
                ),
            ),
            (
                "egress",
                (
                    "lab/p",
                    json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": ports}]}),
                ),
            ),
        ] {
            for (port, allowed) in ["79", "80", "8080", "80/udp"].iter().zip(expect) {
                let flow = format!("lab/web > shop/web:{port}");
                let policy = std::slice::from_ref(&policy);
                check(policy, &[(&flow, allowed)]);
                // External peers have no named ports.
                if side == "egress" && !ports.to_string().contains("http") {
                    check(policy, &[(&format!("lab/web > 1.2.3.4:{port}"), allowed)]);
                }
            }
        }
    }
}

#[test]
fn policies_add_up_and_both_sides_must_agree() {
    let deny = (
        "shop/deny",
        json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}),
    );
    let into = (
        "shop/into-api",
        json!({"podSelector": {"matchLabels": {"app": "api"}},
               "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}], "ports": [{"port": 8080}]}]}),
    );
    let out = (
        "shop/out-of-web",
        json!({"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"],
               "egress": [{"to": [{"podSelector": {"matchLabels": {"app": "api"}}}]}]}),
    );
    let flow = "shop/web > shop/api:8080";
    check(&[deny.clone(), into.clone()], &[(flow, false)]);
    check(&[deny.clone(), out.clone()], &[(flow, false)]);
    check(
        &[deny, into, out],
        &[
            (flow, true),
            ("shop/web > shop/api:8081", false),
            ("shop/api > shop/web:8080", false),
            ("shop/web > shop/db:8080", false),
            ("shop/db > shop/api:8080", false),
            ("lab/web > shop/api:8080", false),
            ("shop/web > 1.2.3.4:443", false),
        ],
    );
}

#[test]
fn hosts_are_allowed_by_name() {
    let mut policy = policy("shop/hosts", json!({"podSelector": {}}));
    let annotation = (
        EGRESS_HOSTS.to_owned(),
        "api.example.com, *.example.org:443".to_owned(),
    );
    policy.metadata.annotations = Some([annotation].into());
    let live = live(&[]);
    live.apply(&policy).unwrap();
    for (host, port, expect) in [
        ("api.example.com", 80, true),
        ("example.com", 80, false),
        ("a.example.org", 443, true),
        ("a.example.org", 80, false),
        ("1.2.3.4", 443, false),
    ] {
        let flow = Flow {
            from: peer("shop/web"),
            to: peer(host),
            port,
            protocol: Protocol::Tcp,
        };
        assert_eq!(live.index().decide(&flow).is_ok(), expect, "{host}:{port}");
    }
    policy.metadata.annotations = Some([(EGRESS_HOSTS.to_owned(), "http://x".to_owned())].into());
    let error = live.apply(&policy).unwrap_err().to_string();
    assert!(error.contains("\"http://x\" is not a host"), "{error}");
}

#[test]
fn a_denial_names_the_pod_and_its_policies() {
    let live = live(&[
        ("shop/b", json!({"podSelector": {}})),
        (
            "shop/a",
            json!({"podSelector": {}, "ingress": [{"ports": [{"port": 1}]}]}),
        ),
    ]);
    let flow = Flow {
        from: peer("1.2.3.4"),
        to: peer("shop/web"),
        port: 80,
        protocol: Protocol::Tcp,
    };
    assert_eq!(
        live.index().decide(&flow).unwrap_err().to_string(),
        "the ingress of pod shop/web is limited by the NetworkPolicies a, b, and none of them allows it"
    );
}

#[test]
fn identities_travel_as_they_are() {
    for text in ["shop/web", "lab/odd", "1.2.3.4", "fd00::7"] {
        let before = peer(text);
        let after = Peer::from_wire(&before.to_wire()).unwrap();
        match (&before, &after) {
            (Peer::Pod(before), Peer::Pod(after)) => {
                assert_eq!(before.labels(), after.labels());
                assert_eq!(format!("{before:?}"), format!("{after:?}"));
            }
            _ => assert_eq!(before, after),
        }
    }
    for text in [
        "1.2.3.4 a/p ,@workload=Pod/p",
        "1.2.3.4 a/p b=c,@workload=Pod/p",
    ] {
        let Some(Peer::Pod(pod)) = Peer::from_wire(text) else {
            panic!("{text}")
        };
        assert_eq!(pod.workload().unwrap().parts(), ["a", "Pod", "p"]);
        assert!(pod.labels().keys().all(|key| key == "b"), "{text}");
        assert_eq!(Peer::Pod(pod).to_wire(), text);
    }
    for bad in ["", "x", "1.2.3.4 web a=b", "1.2.3 shop/web"] {
        assert_eq!(Peer::from_wire(bad), None, "{bad:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn changes_reach_who_has_a_connection_open() {
    let live = Arc::new(live(&[]));
    let flow = |from: &str| Flow {
        from: peer(from),
        to: peer("shop/db"),
        port: 80,
        protocol: Protocol::Tcp,
    };
    let mut web = Box::pin({
        let (live, flow) = (live.clone(), flow("shop/web"));
        async move { live.revoked(&flow).await }
    });
    let mut odd = Box::pin({
        let (live, flow) = (live.clone(), flow("lab/odd"));
        async move { live.revoked(&flow).await }
    });
    assert!(futures::poll!(&mut web).is_pending() && futures::poll!(&mut odd).is_pending());
    let spec = json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]});
    live.apply(&policy("shop/own", spec)).unwrap();
    assert!(futures::poll!(&mut web).is_pending(), "it is allowed still");
    assert!(odd.await.to_string().contains("NetworkPolicies own"));
    live.apply(&policy("shop/own", json!({"podSelector": {}})))
        .unwrap();
    assert!(web.await.to_string().contains("not allowed"));
    // A node that has not loaded its policies denies everything.
    live.remove("shop", "own");
    live.set_known(false);
    let late = live.admit(&flow("lab/odd")).await.unwrap_err();
    assert!(late.to_string().contains("has not loaded"), "{late}");
    live.set_known(true);
    live.admit(&flow("lab/odd")).await.unwrap();
}

#[test]
fn labels_of_pods_and_namespaces_change_while_they_run() {
    let live = live(&[(
        "shop/db",
        json!({"podSelector": {"matchLabels": {"app": "db"}},
               "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"team": "trade"}}}]}]}),
    )]);
    let Peer::Pod(db) = peer("shop/db") else {
        panic!()
    };
    live.enter((*db).clone());
    let flow = Flow {
        from: peer("lab/odd"),
        to: live.peer(db.ip),
        port: 80,
        protocol: Protocol::Tcp,
    };
    assert!(live.still(&flow).is_err());
    live.set_namespace("lab", Some(labels(&[("team", "trade")])));
    assert!(live.still(&flow).is_ok());
    live.set_namespace("lab", None);
    assert!(live.still(&flow).is_err());
    live.relabel(("shop", "other"), db.ip, &labels(&[]));
    assert!(live.still(&flow).is_err(), "another pod was meant");
    live.relabel(("shop", "db"), db.ip, &labels(&[("app", "cache")]));
    assert!(live.still(&flow).is_ok());
    live.leave(db.ip);
    assert_eq!(live.peer(db.ip), Peer::Address(db.ip));
}
