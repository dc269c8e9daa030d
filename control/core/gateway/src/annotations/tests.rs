use std::time::Duration;

use super::*;

/// Keys without a slash are those of ingress-nginx.
fn meta(pairs: &[(&str, &str)]) -> ObjectMeta {
    let key = |key: &str| match key.contains('/') {
        true => key.to_owned(),
        false => format!("{NGINX}{key}"),
    };
    ObjectMeta {
        namespace: Some("shop".into()),
        annotations: Some(pairs.iter().map(|(k, v)| (key(k), (*v).into())).collect()),
        ..ObjectMeta::default()
    }
}

fn policy(pairs: &[(&str, &str)], defaults: Defaults) -> Policy {
    read(Kind::Ingress, &meta(pairs), defaults).policy
}

#[test]
fn the_defaults_of_nginx_apply_only_to_an_adopted_class() {
    assert_eq!(policy(&[], Defaults::Euston), Policy::default());
    let expect = Policy {
        https_only: HttpsOnly::WithCertificate,
        body_bytes_max: Some(1 << 20),
        idle_timeout: Some(Duration::from_secs(60)),
        ..Policy::default()
    };
    assert_eq!(policy(&[], Defaults::Nginx), expect);
    let changed = [
        ("ssl-redirect", "false"),
        ("proxy-body-size", "0"),
        ("proxy-read-timeout", "5"),
    ];
    let expect = Policy {
        idle_timeout: Some(Duration::from_secs(5)),
        ..Policy::default()
    };
    assert_eq!(policy(&changed, Defaults::Nginx), expect);
}

#[test]
fn a_restriction_that_cannot_be_read_serves_no_client() {
    let cases: &[&[(&str, &str)]] = &[
        &[("whitelist-source-range", "10.0.0.0/33")],
        &[("whitelist-source-range", ",")],
        &[
            ("allowlist-source-range", "::1"),
            ("whitelist-source-range", "::2"),
        ],
        &[("auth-type", "basic")],
        &[("auth-secret", "users")],
        &[("auth-type", "digest"), ("auth-secret", "users")],
        &[("auth-type", "basic"), ("auth-secret", "bank/users")],
        &[("auth-url", "http://$http_x_auth/")],
        &[("auth-url", "http://auth.example$request_uri")],
        &[("auth-url", "http://$host.example/")],
        &[
            ("auth-url", "http://auth/"),
            ("auth-response-headers", "a b"),
        ],
        &[("auth-tls-secret", "shop/ca")],
        &[(BASIC_AUTH_SECRET, "")],
        &[(AUTH_URL, "auth")],
        &[(AUTH_HEADERS, "x-user")],
        &[(AUTH_SIGNIN, "https://login/")],
        &[(AUTH_URL, "http://auth/"), ("auth-response-headers", "a b")],
        &[(FORCE_TLS, "yes")],
        &[(CLIENT_RATE_LIMIT, "5")],
        &[("limit-rpm", "1/m")],
        &[("global-rate-limit", "5")],
        &[("proxy-body-size", "1Mi")],
    ];
    for pairs in cases {
        assert!(
            policy(pairs, Defaults::Euston).unenforced.is_some(),
            "{pairs:?}"
        );
    }
    let basic = [("auth-type", "basic"), ("auth-secret", "shop/users")];
    let enforced = policy(&basic, Defaults::Euston);
    assert_eq!(enforced.unenforced, None);
    assert_eq!(&*enforced.basic_auth.unwrap().secret, "users");
    let on_route = read(Kind::HttpRoute, &meta(&basic), Defaults::Euston).policy;
    assert!(on_route.unenforced.is_some());
}

#[test]
fn sizes_and_rates_are_checked() {
    for (key, value, is_valid) in [
        (REQUEST_SIZE_LIMIT, "10Mi", true),
        (REQUEST_SIZE_LIMIT, "1000m", false),
        (REQUEST_SIZE_LIMIT, "0", false),
        (CLIENT_RATE_LIMIT, "600/m", true),
        (CLIENT_RATE_LIMIT, "0/s", false),
        (CLIENT_RATE_LIMIT, "5", false),
        (
            AUTH_URL,
            "https://$host/oauth2/auth?to=$escaped_request_uri",
            true,
        ),
        (AUTH_HEADERS, "x-user, content-length", false),
        (COMPRESSION, "gzip", false),
    ] {
        assert_eq!(check(key, value).is_ok(), is_valid, "{key}: {value}");
    }
    let limits = [("limit-rps", "4"), ("proxy-body-size", "8M")];
    let limited = policy(&limits, Defaults::Euston);
    assert_eq!(limited.body_bytes_max, Some(8 << 20));
    let rate = limited.rates[0];
    assert_eq!((rate.interval.as_millis(), rate.burst), (250, 21));
}

#[test]
fn cors_for_every_origin_allows_no_credentials() {
    for (origin, expect) in [("*", false), ("https://a.example", true)] {
        let meta = meta(&[("enable-cors", "true"), ("cors-allow-origin", origin)]);
        let filters = read(Kind::Ingress, &meta, Defaults::Euston).filters;
        assert!(matches!(&filters[..], [Filter::Cors(cors)] if cors.credentials == expect));
    }
}

#[test]
fn a_snippet_that_refuses_clients_closes_an_ingress() {
    for (snippet, expect) in [
        ("location /metrics { deny all; }", true),
        ("if ($http_x_key != \"a\") {\n  return 403;\n}", true),
        (
            "# deny all;\nadd_header X-Frame-Options deny; auth_basic off; return 301 /;",
            false,
        ),
    ] {
        let pairs = [("server-snippet", snippet)];
        assert_eq!(
            policy(&pairs, Defaults::Nginx).unenforced.is_some(),
            expect,
            "{snippet}"
        );
        assert_eq!(
            policy(&pairs, Defaults::Euston).unenforced.is_some(),
            expect
        );
    }
}

#[test]
fn only_keys_that_resemble_a_protection_are_misspellings() {
    for (prefix, names, expect) in [
        (
            keys::OWN,
            "basic-auth basicAuthSecret password-secret rate-limit auth_url https-only limit-rps",
            true,
        ),
        (keys::OWN, "ip-allowlist", true),
        (
            "",
            "basic-auth-secret nginx.ingress.k8s.io/auth-url ingress.pomerium.io/policy",
            true,
        ),
        ("euston.io/", "basic-auth-secret", true),
        (NGINX, "auth-uri limit-rpn whitelist-source-ranges", true),
        (
            keys::OWN,
            "release release-auth author response-size-limit requests-at-once reserved-hosts",
            false,
        ),
        (
            NGINX,
            "limit-rate auth-realm auth-signin auth-secret-type proxy-buffer-size proxy-ssl-secret hsts",
            false,
        ),
        ("example.com/", "auth-url rate-limit", false),
    ] {
        for key in names.split(' ').map(|name| format!("{prefix}{name}")) {
            assert_eq!(protects(&key, "5"), expect, "{key}");
        }
    }
}
