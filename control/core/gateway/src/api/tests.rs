use serde_json::{Value, json};

use super::*;
use crate::model::{Kind, PathMatch, Socket, Target};

struct Cluster {
    gateway: Gateway,
    class: GatewayClass,
    grants: Vec<Arc<ReferenceGrant>>,
}

impl Objects for Cluster {
    fn gateway(&self, namespace: &str, name: &str) -> Option<Arc<Resolved>> {
        let resolved = resolve(&self.gateway, &self.class, |there| self.grants(there));
        resolved
            .filter(|_| (namespace, name) == ("infra", "public"))
            .map(Arc::new)
    }

    fn grants(&self, namespace: &str) -> Vec<Arc<ReferenceGrant>> {
        self.grants
            .iter()
            .filter(|_| namespace == "bank")
            .cloned()
            .collect()
    }

    fn is_isolated(&self) -> bool {
        false
    }

    fn labels(&self, namespace: &str) -> BTreeMap<String, String> {
        [("team".to_owned(), namespace.to_owned())].into()
    }
}

fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn cluster(listeners: Value) -> Cluster {
    Cluster {
        gateway: parse(
            json!({"metadata": {"namespace": "infra"}, "spec": {"listeners": listeners}}),
        ),
        class: parse(json!({"spec": {"controllerName": "euston.dev/gateway"}})),
        grants: Vec::new(),
    }
}

fn open() -> Value {
    json!([{"name": "web", "protocol": "HTTP", "port": 80, "allowedRoutes": {"namespaces": {"from": "All"}}}])
}

fn route(mut spec: Value) -> HttpRoute {
    spec["parentRefs"] = json!([{"namespace": "infra", "name": "public"}, {"name": "other"}]);
    parse(json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec}))
}

fn translated<'a>(route: &'a HttpRoute, cluster: &Cluster) -> Translation<'a> {
    translate(Kind::HttpRoute, &route.metadata, &route.spec, cluster)
}

#[test]
fn a_listener_that_cannot_be_served_has_a_reason_and_no_socket() {
    let tls = json!({"certificateRefs": [{"name": "tls"}]});
    let foreign = json!({"certificateRefs": [{"name": "tls", "namespace": "bank"}]});
    let cluster = cluster(json!([
        {"protocol": "HTTP", "port": 80},
        {"protocol": "HTTPS", "port": 443, "tls": tls},
        {"protocol": "TCP", "port": 5432},
        {"protocol": "HTTP", "port": 30080},
        {"protocol": "HTTP", "port": 8000},
        {"protocol": "HTTPS", "port": 8000, "tls": tls},
        {"protocol": "HTTPS", "port": 8443, "tls": foreign},
    ]));
    let resolved = cluster.gateway("infra", "public").unwrap();
    let outcomes = resolved.listeners.iter().map(|one| {
        match (
            &one.sockets[..],
            one.refusal.as_ref().or(one.unresolved.as_ref()),
        ) {
            ([], Some(refusal)) => refusal.reason.to_owned(),
            ([socket], None) => socket.to_string(),
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(
        Vec::from_iter(outcomes).join(" "),
        "http/80 https/443 UnsupportedProtocol PortUnavailable ProtocolConflict ProtocolConflict RefNotPermitted"
    );
}

#[test]
fn client_certificates_are_not_ignored() {
    let listener =
        json!({"protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": "tls"}]}});
    let mut cluster = cluster(json!([listener]));
    cluster.gateway.spec.tls = json!({"frontend": {"default": {}}});
    assert_eq!(
        cluster.gateway("infra", "public").unwrap().listeners[0].sockets,
        []
    );
}

#[test]
fn a_stored_gateway_with_a_protection_is_closed() {
    let mut cluster = cluster(open());
    cluster.gateway.metadata.annotations = parse(json!({"euston.dev/basic-auth-secret": "login"}));
    assert_eq!(
        cluster.gateway("infra", "public").unwrap().listeners[0].sockets,
        []
    );
}

#[test]
fn only_an_address_from_the_pool_is_listened_on() {
    let mut cluster = cluster(open());
    cluster.gateway.status = json!({"addresses": [{"value": "127.0.0.1"}, {"value": "192.0.2.7"}]});
    let sockets = |cluster: &Cluster| {
        cluster.gateway("infra", "public").unwrap().listeners[0]
            .sockets
            .clone()
    };
    assert_eq!(sockets(&cluster), [Socket::HTTP]);
    cluster.gateway.spec.addresses = parse(json!([{"value": "127.0.0.1"}]));
    assert_eq!(sockets(&cluster), []);
    cluster.class.metadata.annotations = parse(json!({ADDRESSES: "192.0.2.0/24"}));
    assert_eq!(sockets(&cluster), ["http/192.0.2.7:80".parse().unwrap()]);
}

#[test]
fn a_route_attaches_for_the_hosts_that_it_shares_with_a_listener() {
    let selector = |team| json!({"from": "Selector", "selector": {"matchLabels": {"team": team}}});
    for (namespaces, hostname, hosts, expect) in [
        (json!({}), None, json!([]), "NotAllowedByListeners"),
        (selector("bank"), None, json!([]), "NotAllowedByListeners"),
        (selector("shop"), None, json!([]), ""),
        (
            selector("shop"),
            Some("*.a.test"),
            json!(["x.y.a.test", "a.test", "*.test"]),
            "*.a.test x.y.a.test",
        ),
        (
            selector("shop"),
            Some("a.test"),
            json!(["b.test", "*.a.test"]),
            "NoMatchingListenerHostname",
        ),
    ] {
        let mut listeners = open();
        listeners[0]["allowedRoutes"]["namespaces"] = namespaces;
        listeners[0]["hostname"] = json!(hostname);
        let route = route(json!({"hostnames": hosts}));
        let [parent] = &translated(&route, &cluster(listeners)).parents[..] else {
            panic!("another controller's parent was translated")
        };
        let found = match &parent.attachments {
            Ok(all) => all[0].hosts.join(" "),
            Err(refusal) => refusal.reason.to_owned(),
        };
        assert_eq!(found, expect);
    }
}

#[test]
fn a_service_of_another_namespace_needs_a_grant() {
    let backend = json!({"namespace": "bank", "name": "ledger", "port": 80});
    let mirror = json!({"type": "RequestMirror", "requestMirror": {"backendRef": backend}});
    let route = route(json!({"rules": [{"backendRefs": [backend], "filters": [mirror]}]}));
    for (kind, name, expect) in [
        ("HTTPRoute", "ledger", true),
        ("HTTPRoute", "other", false),
        ("GRPCRoute", "ledger", false),
    ] {
        let mut cluster = cluster(open());
        cluster.grants = vec![parse(json!({"spec": {
            "from": [{"group": GROUP, "kind": kind, "namespace": "shop"}],
            "to": [{"group": "", "kind": "Service", "name": name}],
        }}))];
        let translation = translated(&route, &cluster);
        let action = &translation.rules.set.sockets[&Socket::HTTP][""][0].action;
        assert_eq!(
            matches!(action.backends[0].target, Target::Service(_)),
            expect
        );
        assert_eq!(action.filters.len(), usize::from(expect));
        assert_eq!(translation.unresolved.is_none(), expect);
    }
}

#[test]
fn an_invalid_filter_keeps_its_requests_and_an_invalid_match_drops_its_rule() {
    let rule = |path: Value, filters: Value| json!({"matches": [{"path": path}], "filters": filters, "backendRefs": [{"name": "web", "port": 80}]});
    let length = json!({"set": [{"name": "Content-Length", "value": "1"}]});
    let route = route(json!({"rules": [
        rule(json!({"type": "RegularExpression", "value": "/("}), json!([])),
        rule(json!({"value": "/auth"}), json!([{"type": "ExternalAuth"}])),
        rule(json!({"value": "/length"}), json!([{"type": "RequestHeaderModifier", "requestHeaderModifier": length}])),
        rule(json!({"value": "/good"}), json!([])),
    ]}));
    let translation = translated(&route, &cluster(open()));
    let rules = translation.rules.set.sockets[&Socket::HTTP][""]
        .iter()
        .map(|rule| {
            (
                rule.path.clone(),
                matches!(rule.action.backends[0].target, Target::Service(_)),
            )
        });
    let expect = [("/auth", false), ("/length", false), ("/good", true)];
    let expect = expect.map(|(path, is_served)| (PathMatch::Prefix(path.into()), is_served));
    assert_eq!(Vec::from_iter(rules), expect);
    assert_eq!(
        (translation.invalid.len(), translation.has_valid_rule),
        (3, true)
    );
}
