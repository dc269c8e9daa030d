//! Matches, filters and guards, from Ingresses and HTTPRoutes.

use super::*;
use euston_gateway::annotations::{Defaults, NGINX};
use euston_gateway::api::{self, Objects, ReferenceGrant, Resolved};
use euston_gateway::model::{Kind, Rules};
use euston_network::internal::{AccessLog, update_routes};
use std::collections::BTreeMap;
use tokio::sync::mpsc;

/// The Service `other`. It reports each request, and responds with the status in `x-status`.
struct Other(mpsc::UnboundedSender<String>);

#[async_trait]
impl HttpHandler for Other {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        let status = request
            .headers()
            .get("x-status")
            .map(|value| value.to_str().unwrap().to_owned());
        if status.as_deref() == Some("never") {
            std::future::pending::<()>().await;
        }
        let seen = Mirror
            .handle(request)
            .await?
            .into_body()
            .collect()
            .await
            .unwrap();
        let _ = self
            .0
            .send(String::from_utf8_lossy(&seen.to_bytes()).into_owned());
        let response = Response::builder().status(status.as_deref().unwrap_or("200"));
        Ok(response
            .header("x-user", "ada")
            .body(full("other"))
            .unwrap())
    }
}

struct Log(mpsc::UnboundedSender<String>);

impl AccessLog for Log {
    fn write(&self, namespace: &str, name: &str, line: &[u8]) {
        let _ = self.0.send(format!(
            "{namespace}/{name} {}",
            str::from_utf8(line).unwrap()
        ));
    }
}

/// One Gateway with an HTTP listener, under any name.
struct Public;

impl Objects for Public {
    fn gateway(&self, _: &str, _: &str) -> Option<Arc<Resolved>> {
        let gateway = parse(json!({"spec": {"listeners": [{"protocol": "HTTP", "port": 80}]}}));
        let class = parse(json!({"spec": {"controllerName": "euston.dev/gateway"}}));
        api::resolve(&gateway, &class, |_| Vec::new()).map(Arc::new)
    }

    fn grants(&self, _: &str) -> Vec<Arc<ReferenceGrant>> {
        Vec::new()
    }

    fn is_isolated(&self) -> bool {
        false
    }

    fn labels(&self, _: &str) -> BTreeMap<String, String> {
        BTreeMap::new()
    }
}

pub(super) fn parse<T: k8s_openapi::serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future)
        .await
        .unwrap()
}

/// A gateway without rules, with the Services `web` and `other`, and what `other` has seen.
pub(super) async fn site() -> (Shop, mpsc::UnboundedReceiver<String>) {
    let (shop, (sender, seen)) = (pod().await, mpsc::unbounded_channel());
    shop.routes.remove("shop", "web");
    let at: SocketAddr = "10.128.0.3:8080".parse().unwrap();
    add_service(&shop.net, ("other", "10.96.0.8"), at, true);
    shop.net
        .listen(at.ip(), at.port(), Arc::new(Other(sender)))
        .unwrap();
    (shop, seen)
}

impl Shop {
    fn set(&self, rules: Rules) {
        let of = &rules.set.origin;
        let key = (
            of.kind,
            of.precedence.namespace.clone(),
            of.precedence.name.clone(),
        );
        update_routes(&self.routes, vec![(key, Some(rules))]);
    }

    /// `text` is `NAME PATH SERVICE`. Keys without a slash are those of ingress-nginx.
    pub(super) fn ingress(&self, text: &str, annotations: &[(&str, &str)], defaults: Defaults) {
        let [name, path, service] = text.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let key = |key: &str| {
            if key.contains('/') {
                key.to_owned()
            } else {
                format!("{NGINX}{key}")
            }
        };
        let annotations =
            Value::from_iter(annotations.iter().map(|(name, value)| (key(name), *value)));
        let backend = json!({"service": {"name": service, "port": {"number": 80}}});
        let paths =
            json!([{"path": path, "pathType": "ImplementationSpecific", "backend": backend}]);
        let ingress = parse(json!({
            "metadata": {"namespace": "shop", "name": name, "annotations": annotations},
            "spec": {"rules": [{"host": "a.test", "http": {"paths": paths}}], "tls": [{"hosts": ["a.test"]}]},
        }));
        self.set(euston_gateway::ingress::translate(&ingress, defaults).unwrap());
    }

    fn route(&self, name: &str, host: &str, rules: Value) {
        let meta = parse(json!({"namespace": "shop", "name": name}));
        let spec =
            parse(json!({"parentRefs": [{"name": "public"}], "hostnames": [host], "rules": rules}));
        self.set(api::translate(Kind::HttpRoute, &meta, &spec, &Public).rules);
    }

    /// `head` is the method, the target and any headers, separated by `|`.
    pub(super) async fn send(&self, head: &str, body: &str) -> String {
        let (line, headers) = head.split_once('|').unwrap_or((head, "x-none: 1"));
        let (headers, host) = (
            headers.replace('|', "\r\n"),
            if head.contains("host:") {
                ""
            } else {
                "host: a.test\r\n"
            },
        );
        within(raw(
            self.http,
            &format!("{line} HTTP/1.1\r\n{host}connection: close\r\n{headers}\r\n\r\n{body}"),
        ))
        .await
    }

    /// Each case is a head as for [`Self::send`], and the texts that its response must contain, or with `!` must not.
    pub(super) async fn check(&self, cases: &[(&str, &[&str])]) {
        for (head, texts) in cases {
            let response = self.send(head, "").await;
            for text in *texts {
                let is_met = text
                    .strip_prefix('!')
                    .map_or(response.contains(text), |text| !response.contains(text));
                assert!(is_met, "{head}: expected {text:?} in\n{response}");
            }
        }
    }
}

fn to(service: &str) -> Value {
    json!([{"name": service, "port": 80}])
}

#[tokio::test]
async fn patterns_rewrite_as_in_nginx_and_cannot_leave_their_target() {
    let (shop, _) = site().await;
    shop.ingress("root / other", &[], Defaults::Euston);
    shop.ingress(
        "api /api(/|$)(.*) web",
        &[("rewrite-target", "/$2")],
        Defaults::Euston,
    );
    shop.ingress(
        "files /files(.*) web",
        &[("rewrite-target", "/static/$1?v=$1")],
        Defaults::Euston,
    );
    shop.ingress("longer /api/version/two/all other", &[], Defaults::Euston);
    shop.check(&[
        (
            "GET /api/a%20b%3F?c=d",
            &["GET http://a.test/a%20b%3F?c=d\n"],
        ),
        ("GET /API", &["GET http://a.test/\n"]),
        ("GET /apis", &["other"]),
        ("GET /api/version/two/all", &["other"]),
        (
            "GET /filesa&b?c",
            &["GET http://a.test/static/a&b?v=a%26b&c\n"],
        ),
        ("GET /files../key", &[" 400 "]),
        (
            &format!("GET /api/{}", "a".repeat(9000)),
            &[" 400 ", "too long"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn a_path_that_equals_its_rewrite_target_is_not_rewritten() {
    let (shop, _) = site().await;
    for rule in ["root / web", "old /old web"] {
        shop.ingress(rule, &[("rewrite-target", "/")], Defaults::Euston);
    }
    shop.check(&[
        ("GET /assets/app.js", &["GET http://a.test/assets/app.js\n"]),
        ("GET /old/a", &["GET http://a.test/\n"]),
    ])
    .await;
}

#[tokio::test]
async fn a_canary_gets_its_share_and_nothing_alone() {
    let (shop, _) = site().await;
    let canary = [
        ("canary", "true"),
        ("canary-weight", "20"),
        ("canary-by-header", "x-next"),
        ("canary-by-cookie", "next"),
    ];
    shop.ingress("next / other", &canary, Defaults::Euston);
    shop.check(&[("GET /", &[" 404 "])]).await;
    shop.ingress("stable / web", &[], Defaults::Euston);
    let mut taken = 0;
    for _ in 0..400 {
        taken += usize::from(shop.send("GET /", "").await.ends_with("other"));
    }
    assert!((35..=125).contains(&taken), "{taken}");
    for _ in 0..30 {
        shop.check(&[
            (
                "GET /|x-next: always|cookie: next=never",
                &["\r\n\r\nother"],
            ),
            ("GET /|cookie: a=b; next=never", &["GET http"]),
        ])
        .await;
    }
}

#[tokio::test]
async fn a_password_protects_every_spelling_and_does_not_reach_the_pod() {
    // ada:secret and ada:wrong
    let (right, wrong) = (
        "authorization: Basic YWRhOnNlY3JldA==",
        "authorization: Basic YWRhOndyb25n",
    );
    let (shop, _) = site().await;
    shop.ingress("root / web", &[], Defaults::Euston);
    shop.ingress(
        "admin /admin web",
        &[("auth-type", "basic"), ("auth-secret", "users")],
        Defaults::Euston,
    );
    shop.check(&[(&format!("GET /admin|{right}"), &[" 403 "])])
        .await;
    let slot = shop.routes.passwords(&"shop".into(), &"users".into());
    slot.set(Some(
        [("auth", &b"ada:$apr1$oatsalt$pbORCCgHX7qVHzbdA0JBs0"[..])].into_iter(),
    ));
    for path in [
        "/admin",
        "/ADMIN/x",
        "/admin;x",
        "/x/../admin",
        "/%2561dmin",
    ] {
        shop.check(&[
            (
                &format!("GET {path}"),
                &[" 401 ", "www-authenticate: Basic realm="],
            ),
            (&format!("GET {path}|{right}"), &[" 200 ", "!authorization"]),
            (&format!("GET {path}|{wrong}"), &[" 401 "]),
        ])
        .await;
    }
    shop.check(&[(&format!("GET /open|{wrong}"), &[" 200 ", "authorization"])])
        .await;
    slot.set(Some(
        [("username", &b"ada"[..]), ("password", b"wrong")].into_iter(),
    ));
    shop.check(&[
        (&format!("GET /admin|{right}"), &[" 401 "]),
        (&format!("GET /admin|{wrong}"), &[" 200 "]),
    ])
    .await;
}

#[tokio::test]
async fn an_external_service_decides_and_names_the_user() {
    let (shop, mut seen) = site().await;
    let with = |url| {
        let all = [
            ("auth-url", url),
            ("auth-signin", "https://$host/login"),
            ("auth-response-headers", "X-User"),
        ];
        shop.ingress("app / web", &all, Defaults::Euston);
    };
    with("http://other.shop.svc.cluster.local/check");
    shop.check(&[
        (
            "POST /a?b|x-user: eve|x_user: eve",
            &["POST http://a.test/a?b", "x-user: ada", "!eve"],
        ),
        (
            "GET /a?b|x-status: 401",
            &[
                " 302 ",
                "location: https://a.test/login?rd=http%3A%2F%2Fa.test%2Fa%3Fb",
            ],
        ),
        ("GET /|x-status: 403", &[" 403 "]),
        ("GET /|x-status: 404", &[" 500 "]),
    ])
    .await;
    let question = seen.try_recv().unwrap();
    for line in [
        "GET http://other.shop.svc.cluster.local/check",
        "x-original-url: http://a.test/a?b",
        "x-original-method: POST",
    ] {
        assert!(
            question.lines().any(|one| one == line),
            "{line}: {question}"
        );
    }
    // The application's own rule would allow every request.
    for url in ["http://missing/", "https://$host/oauth2/auth"] {
        with(url);
        shop.check(&[("GET /", &[" 500 "])]).await;
    }
    shop.ingress("login /oauth2 other", &[], Defaults::Euston);
    shop.check(&[
        ("GET /", &["x-user: ada"]),
        ("GET /|x-status: 403", &[" 403 "]),
    ])
    .await;
}

#[tokio::test]
async fn only_a_trusted_proxy_names_the_client_and_its_scheme() {
    let (shop, _) = site().await;
    let ranges = [("allowlist-source-range", "192.0.2.0/24")];
    shop.ingress("app / web", &ranges, Defaults::Nginx);
    let forwarded = "GET /|x-forwarded-for: 6.6.6.6, 192.0.2.1|x-forwarded-proto: https";
    let proxied = async |header: &str| {
        let head = "GET / HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\nx-forwarded-for: 192.0.2.9\r\n\r\n";
        within(raw(shop.http, &format!("{header}\r\n{head}"))).await
    };
    shop.check(&[(forwarded, &[" 403 "])]).await;
    assert!(
        proxied("PROXY TCP4 192.0.2.1 10.0.0.1 4711 443")
            .await
            .contains(" 400 ")
    );

    shop.routes.trust(vec!["127.0.0.0/8".parse().unwrap()]);
    shop.check(&[
        (
            forwarded,
            &[
                "x-real-ip: 192.0.2.1",
                "x-forwarded-proto: https",
                "x-forwarded-port: 443",
                "!6.6.6.6",
            ],
        ),
        (
            "GET /a|x-forwarded-for: 192.0.2.1|x-forwarded-proto: http",
            &[" 308 ", "location: https://a.test/a\r"],
        ),
        (
            "GET /|x-forwarded-for: 192.0.2.1, 6.6.6.6|x-forwarded-proto: https",
            &[" 403 "],
        ),
    ])
    .await;
    for (header, expect) in [
        (
            "PROXY TCP4 192.0.2.1 10.0.0.1 4711 443",
            "x-real-ip: 192.0.2.1",
        ),
        ("PROXY TCP4 6.6.6.6 10.0.0.1 4711 443", " 403 "),
        ("PROXY UNKNOWN", " 403 "),
    ] {
        let response = proxied(header).await;
        assert!(response.contains(expect), "{header}: {response}");
    }
    // A Gateway behind a proxy that ends TLS has only a listener for HTTP.
    shop.route("plain", "b.test", json!([{"backendRefs": to("web")}]));
    shop.check(&[("GET /|host: b.test|x-forwarded-proto: https", &[" 200 "])])
        .await;
}

#[tokio::test]
async fn limits_refuse_and_the_log_has_no_credentials() {
    let ((shop, _), (sender, mut lines)) = (site().await, mpsc::unbounded_channel());
    shop.routes.log_to(Box::new(Log(sender)));
    let all = [
        ("euston.dev/client-rate-limit", "3/h"),
        ("euston.dev/request-size-limit", "4"),
        ("euston.dev/access-log", "true"),
    ];
    shop.ingress("app / web", &all, Defaults::Euston);
    for (head, body, status) in [
        (
            "PUT /a;jsessionid=secret?key=secret|content-length: 4|cookie: secret|authorization: secret|referer: secret",
            "1234",
            200,
        ),
        ("PUT /a|content-length: 5", "12345", 413),
        (
            "PUT /a|transfer-encoding: chunked",
            "3\r\n123\r\n2\r\n45\r\n0\r\n\r\n",
            413,
        ),
        ("GET /a", "", 429),
    ] {
        let response = shop.send(head, body).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{head}: {response}"
        );
        let line = within(lines.recv()).await.unwrap();
        let fields: Value = serde_json::from_str(line.strip_prefix("shop/web ").unwrap()).unwrap();
        assert_eq!(
            (&fields["status"], &fields["path"], &fields["client"]),
            (&json!(status), &json!("/a"), &json!("127.0.0.1"))
        );
        assert!(!line.contains("secret"), "{line}");
    }
}

#[tokio::test]
async fn the_most_specific_match_of_all_routes_wins() {
    let (shop, _) = site().await;
    let rule = |name: &str, one: Value| {
        let set = json!({"set": [{"name": "x-rule", "value": name}]});
        json!({"matches": [one], "backendRefs": to("web"), "filters": [{"type": "ResponseHeaderModifier", "responseHeaderModifier": set}]})
    };
    let (value, pattern) = (
        json!([{"name": "v", "value": "2"}]),
        json!([{"type": "RegularExpression", "name": "v", "value": "[23]"}]),
    );
    shop.route(
        "a",
        "*.test",
        json!([
            rule("first", json!({})),
            rule("second", json!({})),
            rule("query", json!({"queryParams": value}))
        ]),
    );
    shop.route(
        "b",
        "*.test",
        json!([
            rule("younger", json!({})),
            rule("header", json!({"headers": pattern})),
            rule("method", json!({"method": "PUT"})),
            rule("prefix", json!({"path": {"value": "/p"}})),
            rule("exact", json!({"path": {"type": "Exact", "value": "/p"}})),
        ]),
    );
    shop.check(&[
        ("GET /|host: x.y.test|v: 22", &["x-rule: first"]),
        ("GET /?v=%32&v=3", &["x-rule: query"]),
        ("GET /?v=2|v: 3", &["x-rule: header"]),
        ("PUT /|v: 3", &["x-rule: method"]),
        ("PUT /p/q", &["x-rule: prefix"]),
        ("GET /p", &["x-rule: exact"]),
        ("GET /|host: test", &[" 404 "]),
    ])
    .await;
}

#[tokio::test]
async fn filters_rewrite_redirect_mirror_and_time_out() {
    let (shop, mut seen) = site().await;
    let rule = |path: &str, filter: Value| json!({"matches": [{"path": {"value": path}}], "filters": [filter], "backendRefs": to("web")});
    let prefix = |text| json!({"type": "ReplacePrefixMatch", "replacePrefixMatch": text});
    let cors = json!({"allowOrigins": ["https://b.test"], "allowMethods": ["*"], "allowCredentials": true});
    shop.route("all", "a.test", json!([
        rule("/v1", json!({"type": "URLRewrite", "urlRewrite": {"hostname": "in.test", "path": prefix("/app/")}})),
        rule("/old", json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https", "statusCode": 301, "path": prefix("/")}})),
        rule("/copy", json!({"type": "RequestMirror", "requestMirror": {"backendRef": to("other")[0]}})),
        rule("/cors", json!({"type": "CORS", "cors": cors})),
        {"matches": [{"path": {"value": "/slow"}}], "backendRefs": to("other"), "timeouts": {"request": "50ms"}},
        {"matches": [{"path": {"value": "/gone"}}], "backendRefs": [{"name": "gone", "port": 80}, {"name": "web", "port": 80, "weight": 0}]},
    ]));
    shop.check(&[
        (
            "GET /v1/a%2Fb?c",
            &[
                "GET http://in.test/app/a%2Fb?c\n",
                "x-forwarded-host: a.test",
            ],
        ),
        ("GET /v1", &["GET http://in.test/app\n"]),
        ("GET /%761/../v1/x", &["GET http://in.test/app/x\n"]),
        (
            "GET /old//b.test",
            &[" 301 ", "location: https://a.test/b.test\r"],
        ),
        (
            "OPTIONS /cors|origin: https://b.test|access-control-request-method: PUT",
            &[" 204 ", "allow-methods: PUT", "allow-credentials: true"],
        ),
        (
            "GET /cors|origin: https://c.test",
            &[" 200 ", "vary: origin", "!access-control"],
        ),
        ("GET /slow|x-status: never", &[" 504 "]),
        ("GET /gone", &[" 500 "]),
        ("GET /copy|x-status: never", &[" 200 "]),
    ])
    .await;
    assert!(
        shop.send("PUT /copy|content-length: 4", "body")
            .await
            .ends_with("\nbody")
    );
    assert!(within(seen.recv()).await.unwrap().ends_with("\nbody"));
}
