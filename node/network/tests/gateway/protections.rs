//! Protections cover every spelling, survive damage to their manifests, and keep teams apart.

use super::rules::{parse, site};
use super::*;
use euston_api::gateway::Precedence;
use euston_gateway::annotations::{
    AUTH_SIGNIN, AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT, Defaults, HSTS, NGINX,
    REQUEST_SIZE_LIMIT,
};
use euston_gateway::api::{self, HttpRoute, Objects, ReferenceGrant, Resolved};
use euston_gateway::ingress::translate_in;
use euston_gateway::model::Kind;
use euston_network::internal::update_routes;
use k8s_openapi::api::networking::v1::Ingress;
use rand::prelude::*;
use std::collections::BTreeMap;

/// The class `euston`, and the Gateway `shop/public` with the listeners `any`, `wild` and `admin`.
#[derive(Default)]
struct Cluster {
    is_isolated: bool,
    is_over_budget: bool,
    /// Of the namespace `shop`.
    grants: Vec<Arc<ReferenceGrant>>,
}

impl Objects for Cluster {
    fn gateway(&self, namespace: &str, name: &str) -> Option<Arc<Resolved>> {
        let listeners = [
            ("any", None),
            ("wild", Some("*.b.test")),
            ("admin", Some("admin.b.test")),
        ]
        .map(
            |(name, host)| json!({"name": name, "hostname": host, "protocol": "HTTP", "port": 80}),
        );
        let class = parse(json!({"spec": {"controllerName": "euston.dev/gateway"}}));
        let gateway = api::resolve(
            &parse(json!({"spec": {"listeners": listeners}})),
            &class,
            |_| Vec::new(),
        );
        gateway
            .filter(|_| (namespace, name) == ("shop", "public"))
            .map(Arc::new)
    }

    fn grants(&self, namespace: &str) -> Vec<Arc<ReferenceGrant>> {
        self.grants
            .iter()
            .filter(|_| namespace == "shop")
            .cloned()
            .collect()
    }

    fn labels(&self, _: &str) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    fn is_over_budget(&self, _: Kind, _: &Precedence) -> bool {
        self.is_over_budget
    }
}

impl Cluster {
    /// Serves an object as if it were stored. `None` if it cannot be decoded.
    fn store(&self, shop: &Shop, object: &Value) -> Option<()> {
        let kinds = [Kind::Ingress, Kind::HttpRoute, Kind::GrpcRoute];
        let kind = kinds
            .into_iter()
            .find(|kind| object["kind"] == kind.name())
            .unwrap();
        let set = if kind == Kind::Ingress {
            let ingress: Ingress = serde_json::from_value(object.clone()).ok()?;
            let class = (object["spec"]["ingressClassName"] == "euston")
                .then(|| parse(json!({"spec": {"controller": "euston.dev/gateway"}})));
            translate_in(&ingress, class.as_ref(), self)
        } else {
            let route: HttpRoute = serde_json::from_value(object.clone()).ok()?;
            Some(api::translate(kind, &route.metadata, &route.spec, self).rules)
        };
        let [namespace, name] =
            ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap());
        let key = |kind| (kind, namespace.into(), name.into());
        update_routes(
            &shop.routes,
            kinds
                .map(|kind| (key(kind), None))
                .into_iter()
                .chain([(key(kind), set)])
                .collect(),
        );
        Some(())
    }
}

fn route(name: &str, (listener, host): (&str, &str), matched: Value, annotations: Value) -> Value {
    json!({"kind": "HTTPRoute", "metadata": {"namespace": "shop", "name": name, "annotations": annotations}, "spec": {
        "parentRefs": [{"kind": "Gateway", "namespace": "shop", "name": "public", "sectionName": listener, "port": 80}],
        "hostnames": [host], "rules": [{"matches": [matched], "backendRefs": [{"name": "web", "port": 80}]}],
    }})
}

fn ingress(path: &str, annotations: Value) -> Value {
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}}]);
    json!({"kind": "Ingress", "metadata": {"namespace": "shop", "name": "private", "annotations": annotations},
        "spec": {"ingressClassName": "euston", "rules": [{"host": "a.test", "http": {"paths": paths}}]}})
}

fn prefix(path: &str) -> Value {
    json!({"path": {"type": "PathPrefix", "value": path}})
}

fn pattern(path: &str) -> Value {
    json!({"path": {"type": "RegularExpression", "value": path}})
}

/// Its Secret does not exist, so clients get 403.
fn password() -> Value {
    json!({BASIC_AUTH_SECRET: "login"})
}

fn private(matched: Value, annotations: Value) -> Value {
    route("private", ("any", "a.test"), matched, annotations)
}

/// A gateway where an open rule takes all paths of `a.test`.
async fn open_site() -> Shop {
    let (shop, _) = site().await;
    shop.ingress("open / web", &[], Defaults::Euston);
    shop
}

/// The status for each of the targets, which are separated by spaces.
async fn statuses(shop: &Shop, targets: &str) -> String {
    let mut all = Vec::new();
    for target in targets.split(' ') {
        all.push(shop.send(&format!("GET {target}"), "").await[9..12].to_owned());
    }
    all.join(" ")
}

fn protected_manifest(rng: &mut StdRng) -> Value {
    let nginx = |name: &str| format!("{NGINX}{name}");
    let protections = [
        password(),
        json!({AUTH_URL: "http://other/check", AUTH_SIGNIN: "https://$host/login"}),
        json!({CLIENT_RATE_LIMIT: "1/h"}),
        json!({REQUEST_SIZE_LIMIT: "1"}),
        json!({nginx("auth-type"): "basic", nginx("auth-secret"): "login"}),
        json!({nginx("auth-url"): "http://other/check"}),
        json!({nginx("whitelist-source-range"): "192.0.2.0/24"}),
        json!({nginx("limit-rpm"): "1"}),
    ];
    let (shape, text) = (
        rng.random_range(0..6),
        *["/admin(/|$)(.*)", "/admin/[a-z]+"].choose(rng).unwrap(),
    );
    let mut annotations = protections[..if shape < 2 { 8 } else { 4 }]
        .choose(rng)
        .unwrap()
        .clone();
    match shape {
        0 => ingress("/admin", annotations),
        1 => {
            annotations[nginx("use-regex")] = json!("true");
            ingress(text, annotations)
        }
        2 => private(prefix("/admin"), annotations),
        3 => private(pattern(text), annotations),
        4 => {
            let mut route = private(prefix("/admin"), annotations);
            route["spec"]["rules"][0]["matches"] = json!([prefix("/admin"), pattern("/staff/.*")]);
            route
        }
        _ => {
            let mut route = private(
                json!({"method": {"type": "RegularExpression", "service": "admin", "method": "[a-z]+"}}),
                annotations,
            );
            route["kind"] = json!("GRPCRoute");
            route
        }
    }
}

/// The JSON pointers of all values.
fn fields(value: &Value, at: &str) -> Vec<String> {
    let children: Vec<_> = match value {
        Value::Object(all) => all
            .iter()
            .map(|(key, one)| (key.replace('/', "~1"), one))
            .collect(),
        Value::Array(all) => all
            .iter()
            .enumerate()
            .map(|(index, one)| (index.to_string(), one))
            .collect(),
        _ => return vec![at.to_owned()],
    };
    children
        .into_iter()
        .flat_map(|(key, one)| fields(one, &format!("{at}/{key}")))
        .collect()
}

fn typo(text: &str, rng: &mut StdRng) -> String {
    let (mut bytes, at) = (text.as_bytes().to_vec(), rng.random_range(0..text.len()));
    match rng.random_range(0..4) {
        0 if bytes.len() > 1 => drop(bytes.remove(at)),
        1 if at > 0 => bytes.swap(at - 1, at),
        2 => bytes[at].make_ascii_uppercase(),
        _ => bytes.insert(at, b'x'),
    }
    String::from_utf8(bytes).unwrap()
}

/// Damages one field. No gateway can notice another valid host or path, or a protection that is removed, so it makes none.
fn damage(object: &mut Value, rng: &mut StdRng) {
    let mut all = fields(object, "");
    all.retain(|at| {
        (at.starts_with("/spec") || at.contains("/annotations/")) && !at.contains("/hostnames/")
    });
    let at = all.choose(rng).unwrap();
    let (parent, key) = at.rsplit_once('/').unwrap();
    let (key, is_annotation) = (key.replace("~1", "/"), parent.ends_with("annotations"));
    let parent = object.pointer_mut(parent).unwrap().as_object_mut().unwrap();
    let old = parent.remove(&key).unwrap();
    let new = match (old.as_str(), rng.random_range(0..4)) {
        (Some(text), _) if ["path", "value", "service", "method"].contains(&&*key) => {
            json!(format!(
                "{text}{}",
                ["(?!x)", "(", "[", "(.{900}){900}"].choose(rng).unwrap()
            ))
        }
        (_, 0) if is_annotation => return drop(parent.insert(typo(&key, rng), old)),
        (_, 1) if is_annotation => return object["metadata"]["labels"] = json!({key: old}),
        _ if key == "host" => old,
        (_, 0) => return,
        // Another valid URL could name a host outside the test.
        (Some(text), _) if text.starts_with("http") => {
            json!(text.replacen("://", ["", ":/", "x://", "://$"].choose(rng).unwrap(), 1))
        }
        (Some(text), _) => json!(typo(text, rng)),
        (None, _) => json!(81),
    };
    parent.insert(key, new);
}

#[tokio::test]
async fn no_damage_to_one_field_opens_a_protected_path() {
    let (shop, mut stored) = (open_site().await, 0);
    let is_open = async |path: &str| {
        let head = format!("POST {path}|x-status: 401|content-length: 2");
        // More than any of the limits allows.
        for _ in 0..10 {
            if !shop.send(&head, "12").await.starts_with("HTTP/1.1 200") {
                return false;
            }
        }
        true
    };
    assert!(is_open("/admin/users").await);
    for seed in 0..2_000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut object = protected_manifest(rng);
        damage(&mut object, rng);
        let cluster = Cluster {
            is_isolated: rng.random(),
            is_over_budget: rng.random_ratio(1, 8),
            ..Cluster::default()
        };
        if cluster.store(&shop, &object).is_some() {
            stored += 1;
            for path in ["/admin/users", "/ADMIN;x/users"] {
                assert!(
                    !is_open(path).await,
                    "seed {seed}: {path} is open with {object}"
                );
            }
        }
    }
    assert!(stored > 1_800, "{stored}");
}

#[tokio::test]
async fn a_pattern_or_a_limit_covers_its_spellings_and_no_other_path() {
    let shop = open_site().await;
    for (matched, annotations, targets, expect) in [
        (
            pattern("/reports(/|$)(.*)"),
            password(),
            "/REPORTS/1 /reports;x/1 /reportsx",
            "403 403 200",
        ),
        (
            pattern("^/key$"),
            password(),
            "/KEY /keys /key/1",
            "403 200 200",
        ),
        (
            pattern("/v[0-9]/key"),
            password(),
            "/V1/key /v1;x/key/ /v1/open",
            "403 403 200",
        ),
        (
            pattern("/staff/(?!help).*"),
            password(),
            "/staff/help /stuff",
            "403 200",
        ),
        (
            prefix("/login"),
            json!({CLIENT_RATE_LIMIT: "2/h"}),
            "/login /LOGIN /Login /",
            "200 200 429 200",
        ),
    ] {
        Cluster::default().store(&shop, &private(matched, annotations));
        assert_eq!(statuses(&shop, targets).await, expect, "{targets}");
    }
}

#[tokio::test]
async fn another_gateways_filter_closes_every_spelling_of_its_rule() {
    let (shop, mut object) = (open_site().await, private(prefix("/admin"), json!({})));
    object["spec"]["rules"][0]["filters"] = json!([{"type": "ExtensionRef"}]);
    Cluster::default().store(&shop, &object);
    assert_eq!(statuses(&shop, "/admin /ADMIN /").await, "403 403 200");
}

#[tokio::test]
async fn a_route_without_a_listener_protects_only_in_its_own_namespace() {
    let shop = open_site().await;
    shop.ingress("help /admin/help web", &[], Defaults::Euston);
    for (namespace, hosts, service, expect) in [
        ("bank", json!(["a.test"]), "web", "200 200 200"),
        ("shop", json!(["a.test"]), "other", "403 200 200"),
        ("shop", json!([]), "other", "200 200 200"),
        ("shop", json!([]), "web", "403 200 200"),
    ] {
        let mut object = route("private", ("htp", ""), prefix("/admin"), password());
        object["metadata"]["namespace"] = json!(namespace);
        object["spec"]["hostnames"] = hosts;
        object["spec"]["rules"][0]["backendRefs"][0]["name"] = json!(service);
        Cluster::default().store(&shop, &object);
        assert_eq!(
            statuses(&shop, "/admin /admin/help /").await,
            expect,
            "{object}"
        );
    }
}

#[tokio::test]
async fn with_isolation_only_the_most_specific_listener_serves_a_host() {
    let (shop, _) = site().await;
    for (is_isolated, expect) in [
        (false, "200 200 200 403 200"),
        (true, "200 404 404 403 200"),
    ] {
        let cluster = Cluster {
            is_isolated,
            ..Cluster::default()
        };
        for (name, parent, annotations) in [
            ("own", ("admin", "admin.b.test"), json!({})),
            ("rest", ("wild", "*.b.test"), json!({})),
            ("named", ("wild", "admin.b.test"), json!({})),
            ("own/key", ("wild", "admin.b.test"), password()),
        ] {
            cluster.store(
                &shop,
                &route(name, parent, prefix(&format!("/{name}")), annotations),
            );
        }
        let targets = ["own", "rest", "named", "own/key"]
            .map(|path| format!("/{path}|host:admin.b.test"))
            .join(" ");
        assert_eq!(
            statuses(&shop, &format!("{targets} /rest|host:x.b.test")).await,
            expect
        );
    }
}

#[tokio::test]
async fn with_isolation_another_namespaces_service_authenticates_only_with_a_grant() {
    let (shop, mut seen) = site().await;
    for host in [
        "other.shop",
        "OTHER.shop.svc.",
        "other.shop.svc.cluster.local:80",
    ] {
        let mut object = ingress(
            "/",
            json!({AUTH_URL: format!("http://{host}/?to=http://$host")}),
        );
        object["metadata"]["namespace"] = json!("bank");
        for (is_isolated, granted, expect) in [
            (false, "none", "401"),
            (true, "none", "500"),
            (true, "bank", "401"),
        ] {
            let from =
                json!({"group": "networking.k8s.io", "kind": "Ingress", "namespace": granted});
            let grants = vec![parse(
                json!({"spec": {"from": [from], "to": [{"kind": "Service", "name": "other"}]}}),
            )];
            Cluster {
                is_isolated,
                grants,
                ..Cluster::default()
            }
            .store(&shop, &object);
            assert_eq!(statuses(&shop, "/|x-status:401").await, expect, "{host}");
            assert_eq!(seen.try_recv().is_ok(), expect == "401");
        }
    }
}

#[tokio::test]
async fn the_options_of_authentication_apply_with_either_prefix() {
    let (shop, _) = site().await;
    for (url, sign_in) in [
        (AUTH_URL, AUTH_SIGNIN),
        (AUTH_URL, "auth-signin"),
        ("auth-url", AUTH_SIGNIN),
    ] {
        let all = [
            (url, "http://other/"),
            (sign_in, "https://$host/in"),
            ("auth-response-headers", "x-user"),
        ];
        shop.ingress("app / web", &all, Defaults::Euston);
        shop.check(&[
            (
                "GET /|x-status: 401",
                &[" 302 ", "location: https://a.test/in?rd="],
            ),
            ("GET /|x-user: eve", &["x-user: ada", "!eve"]),
        ])
        .await;
    }
}

#[tokio::test]
async fn only_responses_over_https_get_hsts() {
    let (shop, _) = site().await;
    shop.routes.trust(vec!["127.0.0.0/8".parse().unwrap()]);
    for (value, defaults, expect) in [
        (None, Defaults::Euston, "!strict-transport"),
        (
            Some("true"),
            Defaults::Euston,
            "strict-transport-security: max-age=31536000\r",
        ),
        (
            None,
            Defaults::Nginx,
            "strict-transport-security: max-age=31536000; includeSubDomains\r",
        ),
        (Some("false"), Defaults::Nginx, "!strict-transport"),
    ] {
        shop.ingress(
            "app / web",
            value.map(|value| (HSTS, value)).as_slice(),
            defaults,
        );
        shop.check(&[
            ("GET /|x-forwarded-proto: https", &[expect]),
            ("GET /", &["!strict-transport"]),
        ])
        .await;
    }
}
