use super::*;
use serde_json::{Value, json};

#[test]
fn names_carry_scheme_and_port() {
    let check = |text, expect: Option<(bool, &'static str, &'static str)>| {
        let expect = expect.map(|(https, name, port)| Id { https, name, port });
        assert_eq!(Id::parse(text), expect, "{text}");
    };
    check("web", Some((false, "web", "")));
    check("web:80", Some((false, "web", "80")));
    check("http:web:80", Some((false, "web", "80")));
    check("https:web:", Some((true, "web", "")));
    check(":web:http", Some((false, "web", "http")));
    for text in ["", ":80", "ftp:web:80", "a:b:c:d", "https::80"] {
        check(text, None);
    }
}

fn of<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

#[test]
fn a_pods_port_is_the_one_named_or_its_first() {
    let with_ports = |node: &str, ports: Value| {
        of::<Pod>(json!({
            "spec": { "nodeName": node, "containers": [
                { "name": "a" }, { "name": "b", "ports": ports },
            ] },
        }))
    };
    let check = |node: &str, ports: Value, id: &str, expect: std::result::Result<u16, &str>| {
        let pod = with_ports(node, ports);
        match (pod_target(&pod, &Id::parse(id).unwrap()), expect) {
            (Ok(place), Ok(port)) => assert_eq!(place, on_pod(node, "web", port)),
            (Err(error), Err(expect)) => {
                assert_eq!(error.code, 400);
                assert!(error.message.contains(expect), "{}", error.message);
            }
            (got, _) => panic!("{id}: {got:?}"),
        }
    };
    let two = || json!([{ "containerPort": 8080 }, { "containerPort": 9090 }]);
    check("n", two(), "web", Ok(8080));
    check("n", two(), "web:9090", Ok(9090));
    check("n", json!([]), "web", Ok(80));
    check("n", two(), "web:http", Err("invalid port \"http\""));
    check("n", two(), "web:0", Err("invalid port \"0\""));
    check(
        "",
        two(),
        "web",
        Err("pod web does not have a host assigned"),
    );
}

fn parts(uri: &str, headers: &[(&'static str, &'static str)]) -> Parts {
    let mut request = Request::post(uri);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).unwrap().into_parts().0
}

#[test]
fn requests_go_in_without_what_they_say_to_the_api_server() {
    let uri = "/api/v1/namespaces/shop/pods/web/proxy/a%2Fb//c?x=1&y=%20";
    let parts = parts(
        uri,
        &[
            ("authorization", "Bearer secret"),
            ("impersonate-user", "x"),
            ("impersonate-extra-y", "z"),
            ("host", "api:6443"),
            ("cookie", "kept"),
        ],
    );
    let target = ResourcePath::parse(parts.uri.path()).unwrap();
    let request = inward("/proxy/shop/web/80", &target, &parts, Body::empty()).unwrap();
    assert_eq!(request.uri(), "/proxy/shop/web/80/a%2Fb//c?x=1&y=%20");
    assert_eq!(request.method(), "POST");
    let mut names: Vec<_> = request.headers().keys().map(|name| name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(
        names,
        [
            "cookie",
            "x-forwarded-host",
            "x-forwarded-proto",
            "x-forwarded-uri"
        ]
    );
    assert_eq!(
        prefix(&parts, &target),
        "/api/v1/namespaces/shop/pods/web/proxy"
    );
}

#[test]
fn answers_come_out_behind_the_prefix() {
    let check = |location: &'static str, expect: &str| {
        let mut answer = Response::new(Body::empty());
        let headers = answer.headers_mut();
        headers.insert(LOCATION, HeaderValue::from_static(location));
        headers.insert("access-control-allow-origin", HeaderValue::from_static("*"));
        headers.insert("x-kept", HeaderValue::from_static("1"));
        let answer = outward(answer, "/api/v1/nodes/n/proxy");
        assert_eq!(answer.headers()[LOCATION], expect);
        assert_eq!(answer.headers().len(), 2);
    };
    check("/login?x=1", "/api/v1/nodes/n/proxy/login?x=1");
    check("login", "login");
    check("https://elsewhere/x", "https://elsewhere/x");
    check("//elsewhere/x", "//elsewhere/x");
}

#[test]
fn the_root_has_a_slash() {
    let response = with_slash(&parts("/api/v1/nodes/n/proxy?a=b", &[]));
    assert_eq!(response.status(), 301);
    assert_eq!(response.headers()[LOCATION], "/api/v1/nodes/n/proxy/?a=b");
}
