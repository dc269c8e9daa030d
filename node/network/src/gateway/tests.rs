//! Matching as tables: the cases of
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#examples>, and what they leave open.

use super::certs::{BadCertificate, Certificates};
use super::{Backend, CertificateSlot, Route, Routes};
use crate::table::PortRef;
use euston_api::gateway::{Precedence, RESERVED_HOSTS, Reservations};
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::{Value, json};
use std::sync::Arc;

fn backend(name: &str) -> Value {
    json!({"service": {"name": name, "port": {"number": 80}}})
}

/// `HOST|TYPE PATH|SERVICE`, where the type is `=` (exact), `^` (prefix) or `~` (of the implementation's choice).
fn ingress(name: &str, created: i64, rules: &[&str], default: Option<&str>) -> Ingress {
    let rules: Vec<Value> = rules
        .iter()
        .map(|rule| {
            let parts: Vec<&str> = rule.split('|').collect();
            let [host, ref path @ .., service] = parts[..] else {
                panic!("{rule}")
            };
            let path = path.join("|");
            let kind = match &path[..1] {
                "=" => "Exact",
                "^" => "Prefix",
                _ => "ImplementationSpecific",
            };
            let mut one = json!({"pathType": kind, "backend": backend(service)});
            if path.len() > 1 {
                one["path"] = path[1..].into();
            }
            let mut rule = json!({"http": {"paths": [one]}});
            if !host.is_empty() {
                rule["host"] = host.into();
            }
            rule
        })
        .collect();
    let created = k8s_openapi::jiff::Timestamp::from_second(1_700_000_000 + created).unwrap();
    serde_json::from_value(json!({
        "metadata": {"namespace": "shop", "name": name, "creationTimestamp": created.to_string()},
        "spec": {"rules": rules, "defaultBackend": default.map(backend)},
    }))
    .unwrap()
}

fn service(route: Option<Route>) -> String {
    match route.map(|route| route.backend) {
        Some(Backend::Service(name, PortRef::Number(80))) => name.to_string(),
        None => "-".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Rules of one Ingress, and requests as `HOST PATH SERVICE`.
fn check(rules: &[&str], requests: &[&str]) {
    let routes = Routes::default();
    routes.apply(&ingress("one", 0, rules, None));
    for request in requests {
        let parts: Vec<&str> = request.split(' ').collect();
        let [host, path, expect] = parts[..] else {
            panic!("{request}")
        };
        assert_eq!(
            service(routes.find(host, path)),
            expect,
            "{request} with {rules:?}"
        );
    }
}

#[test]
fn the_table_of_kubernetes() {
    for (kind, path, request, matches) in [
        ("^", "/", "/", true),
        ("^", "/", "/anything", true),
        ("=", "/foo", "/foo", true),
        ("=", "/foo", "/bar", false),
        ("=", "/foo", "/foo/", false),
        ("=", "/foo/", "/foo", false),
        ("^", "/foo", "/foo", true),
        ("^", "/foo", "/foo/", true),
        ("^", "/foo/", "/foo", true),
        ("^", "/foo/", "/foo/", true),
        ("^", "/aaa/bb", "/aaa/bbb", false),
        ("^", "/aaa/bbb", "/aaa/bbb", true),
        ("^", "/aaa/bbb/", "/aaa/bbb", true),
        ("^", "/aaa/bbb", "/aaa/bbb/", true),
        ("^", "/aaa/bbb", "/aaa/bbb/ccc", true),
        ("^", "/aaa/bbb", "/aaa/bbbxyz", false),
        ("~", "/foo", "/foo/bar", true),
        ("~", "", "/foo/bar", true),
        // Paths are compared in normal form.
        ("^", "/foo", "/FOO", false),
        ("^", "/foo", "/%66oo", true),
        ("^", "/foo", "/foo//x", true),
        ("^", "/foo", "//foo", true),
        ("^", "/foo", "/foo/../bar", false),
        ("^", "/foo", "/foo/..%2fbar", false),
        ("^", "/foo", "/foo/..;/bar", false),
        ("^", "/a%20b", "/a%20b/c", true),
        ("^", "/", "//", true),
        ("=", "/", "/", true),
        ("=", "/", "/x", false),
        ("^", "/", "*", false),
    ] {
        let rule = format!("|{kind}{path}|web");
        let expect = if matches { "web" } else { "-" };
        check(&[&rule], &[&format!("any.example {request} {expect}")]);
    }
}

#[test]
fn the_longest_path_wins_and_exact_ones_before_prefixes() {
    check(
        &[
            "|^/|root",
            "|^/aaa|a",
            "|^/aaa/bbb|ab",
            "|=/aaa/bbb|exact",
            "|^/aaa/bbb/ccc/ddd|abcd",
            "|=/x|x",
        ],
        &[
            "h /ccc root",
            "h /aaa a",
            "h /aaa/ccc a",
            "h /aaa/bbb exact",
            "h /aaa/bbb/ ab",
            "h /aaa/bbb/ccc ab",
            "h /aaa/bbb/ccc/ddd/eee abcd",
            "h /aaa/bbb/ccc/dddeee ab",
            "h /x x",
            "h /x/ root",
        ],
    );
    let long = format!("h /aaa{} a", "/q".repeat(4000));
    check(&["|^/aaa|a"], &[&long]);
}

#[test]
fn hosts_from_the_most_specific_on() {
    check(
        &["foo.bar.com|^/|exact", "*.bar.com|^/|star", "|^/|any"],
        &[
            "foo.bar.com / exact",
            "FOO.bar.com. / exact",
            "baz.bar.com / star",
            "baz.foo.bar.com / any",
            "bar.com / any",
            "other.org / any",
            "127.0.0.1 / any",
        ],
    );
    check(
        &["foo.bar.com|^/x|exact", "*.bar.com|^/y|star", "|^/z|any"],
        &[
            "foo.bar.com /x exact",
            "foo.bar.com /y star",
            "foo.bar.com /z any",
            "foo.bar.com / -",
            "a.bar.com /x -",
            "a.bar.com /y star",
            "bar.com /y -",
        ],
    );
}

#[test]
fn default_backends_take_what_is_left() {
    let routes = Routes::default();
    routes.apply(&ingress("late", 9, &["a.example|^/x|x"], Some("of-a")));
    assert_eq!(service(routes.find("a.example", "/y")), "of-a");
    assert_eq!(service(routes.find("b.example", "/y")), "-");
    // An Ingress with only a default backend is the global default.
    routes.apply(&ingress("all", 10, &[], Some("global")));
    for (host, path, expect) in [
        ("a.example", "/x", "x"),
        ("a.example", "/y", "of-a"),
        ("b.example", "/x", "global"),
    ] {
        assert_eq!(service(routes.find(host, path)), expect, "{host}{path}");
    }
    routes.remove("shop", "late");
    assert_eq!(service(routes.find("a.example", "/x")), "global");
    routes.remove("shop", "all");
    routes.remove("shop", "never");
    assert_eq!(service(routes.find("a.example", "/x")), "-");
}

#[test]
fn the_older_of_two_that_claim_the_same_has_it() {
    let routes = Routes::default();
    let find = || service(routes.find("h", "/a"));
    routes.apply(&ingress("b", 5, &["h|^/a|young"], None));
    assert_eq!(find(), "young");
    routes.apply(&ingress("c", 1, &["h|^/a|old"], None));
    assert_eq!(find(), "old");
    routes.apply(&ingress("a", 5, &["h|^/a|same-age"], None));
    assert_eq!(find(), "old");
    // It changes in place, and keeps its age.
    routes.apply(&ingress("c", 1, &["h|^/b|old"], None));
    assert_eq!(find(), "same-age");
    routes.apply(&ingress("c", 1, &["h|^/a|old-again"], None));
    assert_eq!(find(), "old-again");
    routes.remove("shop", "c");
    routes.remove("shop", "a");
    assert_eq!(find(), "young");
}

#[test]
fn ports_by_name_and_things_that_are_no_service() {
    let routes = Routes::default();
    let mut named = ingress("named", 0, &["h|^/|web"], None);
    let spec = named.spec.as_mut().unwrap();
    let paths = &mut spec.rules.as_mut().unwrap()[0].http.as_mut().unwrap().paths;
    let service = paths[0].backend.service.as_mut().unwrap();
    service.port = serde_json::from_value(json!({"name": "http"})).unwrap();
    routes.apply(&named);
    let found = routes.find("h", "/").unwrap();
    assert_eq!(
        found.backend,
        Backend::Service("web".into(), PortRef::Name("http".into()))
    );
    let bucket = json!({"metadata": {"namespace": "shop", "name": "bucket"},
        "spec": {"defaultBackend": {"resource": {"kind": "Bucket", "name": "b"}}}});
    routes.apply(&serde_json::from_value(bucket).unwrap());
    assert_eq!(routes.find("other", "/").unwrap().backend, Backend::Unknown);
}

#[test]
fn annotations_of_other_controllers_restrict_an_ingress() {
    let (routes, key) = (Routes::default(), "haproxy.org/allow-list");
    let mut private = ingress("private", 0, &["h|^/a|web"], Some("web"));
    let annotations = json!({key: "10.0.0.0/8", "kubernetes.io/ingress.allow-http": "false"});
    private.metadata.annotations = serde_json::from_value(annotations).unwrap();
    routes.apply(&private);
    for path in ["/a", "/b"] {
        let route = routes.find("h", path).unwrap();
        assert_eq!(route.backend, Backend::Restricted(key.into()));
        assert!(route.force_tls);
    }
}

/// Checks which paths are restricted by `rule`, beside the open rules.
fn check_restricted(rule: &str, open: &[&str], restricted: &str, served: &str) {
    let routes = Routes::default();
    routes.apply(&ingress("open", 0, open, None));
    let mut private = ingress("private", 1, &[&format!("{rule}|web")], None);
    private.metadata.annotations = Some([("haproxy.org/auth-type".into(), "basic".into())].into());
    routes.apply(&private);
    for (paths, expect) in [(restricted, "Some(Restricted"), (served, "web")] {
        for path in paths.split_whitespace() {
            let found = service(routes.find("h", path));
            assert!(found.starts_with(expect), "{path} with {rule}: {found}");
        }
    }
}

#[test]
fn a_restricted_path_is_restricted_in_every_spelling() {
    let spellings = r"/admin //admin /./admin /x/../admin /admin/../x /%61dmin /%2561dmin /ADMIN /admin;x /admin. /admin%20
        /admin%00x /admin%3Fx /admin%2Fx /\admin /x/..;/admin //host/admin /%u0061dmin /ａdmin /adm%C4%B1n";
    let ordinary =
        "/ /administrator /x/admin /x%2Fadmin /a%20b /100%25 /% /x//admin /x/../y /caf%C3%A9";
    for rule in [
        "h|^/admin",
        "h|~/admin(/|$)(.*)",
        "h|~/admin/*",
        "h|^/admin/(.*)",
    ] {
        check_restricted(rule, &["h|^/|web"], spellings, ordinary);
    }
    let all = &["h|^/|web", "h|^/api/v1|web"];
    check_restricted("h|=/key", all, "/key/ /KEY /key%3F/x", "/key/x");
    check_restricted("h|~/ad.*", all, "/ad /ads/x", "/a");
    check_restricted("h|~/api/v[0-9]/key", all, "/api/v1/key", "/api/x");
    check_restricted("h|~/a|/b", all, "/a /b", "");
    check_restricted("h|^/", all, "/x", "/api/v1");
    // An exception from a restriction holds only in its own spelling.
    for rule in ["h|^/", "|^/"] {
        check_restricted(
            rule,
            &["h|^/public|web"],
            "/x /%70ublic /public/%252e%252e/x",
            "/public/a%2Fb%3F",
        );
    }
}

#[test]
fn a_path_is_rewritten_only_if_it_needs_that_to_match() {
    let routes = Routes::default();
    routes.apply(&ingress("one", 0, &["h|^/public|web"], None));
    assert_eq!(routes.get("h", "/%70ublic//a%2Fb/../c").resolved, None);
    assert_eq!(
        routes
            .get("h", "/private/..%2Fpublic/a%20b")
            .resolved
            .unwrap(),
        b"/public/a%20b"
    );
}

fn foreign(mut ingress: Ingress) -> Ingress {
    ingress.metadata.namespace = Some("other".into());
    ingress
}

fn reservations(list: &str) -> Arc<Reservations> {
    let class = json!({"metadata": {"annotations": {RESERVED_HOSTS: list}}, "spec": {"controller": "euston.dev/gateway"}});
    Arc::new(Reservations::of([&serde_json::from_value(class).unwrap()]))
}

#[test]
fn a_default_backend_beside_rules_gets_no_other_host() {
    for host in ["own.example", "shop.example", "*.example", ""] {
        let routes = Routes::default();
        routes.apply(&ingress("site", 0, &["shop.example|^/a|web"], None));
        routes.apply(&foreign(ingress(
            "rest",
            1,
            &[&format!("{host}|^/x|x")],
            Some("rest"),
        )));
        assert_eq!(service(routes.find("shop.example", "/b")), "-", "{host}");
        assert_eq!(
            routes.find("own.example", "/b").is_some(),
            host != "shop.example"
        );
    }
}

#[test]
fn a_reserved_host_reaches_only_its_namespace() {
    for rules in [
        &["a.shop.example|^/|x"][..],
        &["*.shop.example|^/|x"],
        &["|^/|x"],
        &[],
    ] {
        let routes = Routes::default();
        routes.apply(&foreign(ingress("older", 0, rules, Some("x"))));
        routes.apply(&ingress("site", 1, &["a.shop.example|^/a|web"], None));
        for (list, expect) in [
            ("*.example=other,a.shop.example=shop", "-"),
            ("*.example=shop", "-"),
            ("", "x"),
        ] {
            routes.reserve(reservations(list));
            assert_eq!(
                service(routes.find("A.shop.example.", "/b")),
                expect,
                "{rules:?} {list}"
            );
            assert_eq!(service(routes.find("a.shop.example", "/a")), "web");
        }
    }
}

#[test]
fn a_certificate_follows_the_owner_of_its_host() {
    let (exact, wildcard, fallback) = ("a.example", "*.example", pem("fallback"));
    for (rule, tls) in [(exact, exact), (exact, wildcard), (wildcard, wildcard)] {
        for younger in [exact, wildcard] {
            let all = Certificates::new(&fallback.0, &fallback.1).unwrap();
            let claim = |created, namespace: &str, rule, tls| {
                let ((chain, key), slot) = (pem(namespace), CertificateSlot::default());
                slot.set(Some((chain.as_bytes(), key.as_bytes()))).unwrap();
                let ingress = Precedence {
                    created,
                    namespace: namespace.into(),
                    name: "web".into(),
                };
                all.claim(ingress, [rule].into(), vec![(tls, slot)]);
                super::certs::read(chain.as_bytes(), key.as_bytes()).unwrap()
            };
            let (other, site) = (
                claim(2, "other", younger, younger),
                claim(1, "shop", rule, tls),
            );
            assert!(
                all.find(Some(exact)).cert == site.cert,
                "{rule} {tls} {younger}"
            );
            all.reserve(reservations("a.example=other"));
            assert!(all.find(Some(exact)).cert == other.cert);
        }
    }
}

/// A certificate for a name, and its key.
fn pem(name: &str) -> (String, String) {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    (made.cert.pem(), made.signing_key.serialize_pem())
}

#[test]
fn certificates_are_found_by_name() {
    let (fallback, one, star) = (pem("fallback"), pem("one"), pem("star"));
    let all = Certificates::new(&fallback.0, &fallback.1).unwrap();
    let list = |hosts: &[&str]| {
        hosts
            .iter()
            .map(|host| (*host).to_owned())
            .collect::<Vec<_>>()
    };
    let same = |name: Option<&str>, expect: &(String, String)| {
        let expect = super::certs::read(expect.0.as_bytes(), expect.1.as_bytes()).unwrap();
        assert_eq!(all.find(name).cert, expect.cert, "{name:?}");
    };
    let bad = all.set(
        ("shop", "web"),
        vec![
            (list(&["A.example"]), one.0.as_bytes(), one.1.as_bytes()),
            (list(&["*.example"]), star.0.as_bytes(), star.1.as_bytes()),
            (list(&["x.org"]), b"", b""),
            (list(&["x.org"]), one.0.as_bytes(), b"x"),
            (list(&["x.org"]), one.0.as_bytes(), star.1.as_bytes()),
        ],
    );
    assert!(
        matches!(
            bad[..],
            [
                BadCertificate::Certificate,
                BadCertificate::Key(_),
                BadCertificate::Mismatch(_)
            ]
        ),
        "{bad:?}"
    );
    same(Some("a.example"), &one);
    same(Some("b.example"), &star);
    same(Some("b.c.example"), &fallback);
    same(Some("x.org"), &fallback);
    same(None, &fallback);
    // A renewed certificate takes the place of the old one, and goes with its Ingress.
    all.set(
        ("shop", "web"),
        vec![(list(&["a.example"]), star.0.as_bytes(), star.1.as_bytes())],
    );
    same(Some("a.example"), &star);
    same(Some("b.example"), &fallback);
    all.set(("shop", "web"), Vec::new());
    same(Some("a.example"), &fallback);
}

#[test]
fn a_valid_certificate_stays_until_another_valid_one_replaces_it() {
    let expired = {
        let (key, mut params) = (
            rcgen::KeyPair::generate().unwrap(),
            rcgen::CertificateParams::default(),
        );
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    };
    let (fallback, first, second) = (pem("fallback"), pem("first"), pem("second"));
    let all = Certificates::new(&fallback.0, &fallback.1).unwrap();
    let set = |slot: &CertificateSlot, chain: &str, key: &str| {
        slot.set(Some((chain.as_bytes(), key.as_bytes()))).is_ok()
    };
    let shows = |expect: &(String, String)| {
        all.find(Some("a.example")).cert
            == super::certs::read(expect.0.as_bytes(), expect.1.as_bytes())
                .unwrap()
                .cert
    };
    let claim = |name: &str, slot: &CertificateSlot| {
        let (namespace, name) = ("shop".into(), name.into());
        all.claim(
            Precedence {
                created: 0,
                namespace,
                name,
            },
            ["a.example"].into(),
            vec![("a.example", slot.clone())],
        );
    };
    let [older, own, next] = [(); 3].map(|()| CertificateSlot::default());
    claim("a", &older);
    claim("b", &own);
    assert!(set(&older, &expired.0, &expired.1) && shows(&expired));
    assert!(set(&own, &first.0, &first.1) && shows(&first));
    assert!(!set(&own, &second.0, &first.1) && shows(&first));
    assert!(set(&own, &expired.0, &expired.1) && shows(&first));
    assert!(own.set(None).is_ok() && shows(&first));
    claim("b", &next);
    assert!(shows(&first));
    assert!(set(&next, &second.0, &second.1) && shows(&second));
}

#[test]
fn a_port_is_named_as_its_ingress_has_it() {
    for (port, expect) in [
        (PortRef::Number(81), "81"),
        (PortRef::Name("http".into()), "\"http\""),
    ] {
        assert_eq!(port.to_string(), expect);
    }
}
