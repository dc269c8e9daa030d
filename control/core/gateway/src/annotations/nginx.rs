//! The annotations and defaults of ingress-nginx. Follows
//! <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/>.

use std::time::Duration;

use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, Method, StatusCode};

use super::values::{self, boolean, header_name, list, number, ranges};
use super::{AUTH_URL, Defaults, Reader};
use crate::model::{Cors, Filter, HeaderChanges, PathChange, TextMatch};
use crate::pattern::Pattern;
use crate::policy::{BasicAuth, Canary, ExternalAuth, Hsts, HttpsOnly, Rate};

/// The start of each key.
pub const PREFIX: &str = "nginx.ingress.kubernetes.io/";

const BODY_BYTES: u64 = 1 << 20;
const TIMEOUT_SECONDS: u32 = 60;
const BURST_MULTIPLIER: u32 = 5;
const CORS_METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const CORS_MAX_AGE_SECONDS: u32 = 1_728_000;

pub(super) fn read(reader: &mut Reader<'_>, namespace: &str, defaults: Defaults) {
    let is_adopted = defaults == Defaults::Nginx;
    reader.transport(is_adopted);
    reader.rewrites();
    reader.sources();
    reader.basic_auth(namespace);
    reader.external_auth();
    reader.limits();
    reader.cors();
    reader.canary();
}

/// Whether the annotation is nginx configuration that refuses some clients.
pub(super) fn is_restricting_snippet(key: &str, value: &str) -> bool {
    let code = value.lines().filter_map(|line| line.split('#').next());
    let mut directives = code.flat_map(|line| line.split([';', '{', '}']));
    matches!(
        key.strip_prefix(PREFIX),
        Some("configuration-snippet" | "server-snippet")
    ) && directives.any(|directive| {
        let mut words = directive.split_whitespace();
        match (words.next(), words.next()) {
            (Some("deny" | "internal"), _) => true,
            (Some("auth_basic" | "auth_request"), value) => value != Some("off"),
            (Some("ssl_verify_client"), value) => value == Some("on"),
            (Some("return"), Some(status)) => status.starts_with('4'),
            _ => false,
        }
    })
}

fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

fn one_of<'a>(text: &str, words: &[&'a str]) -> Result<&'a str, String> {
    let word = words.iter().find(|word| word.eq_ignore_ascii_case(text));
    word.copied()
        .ok_or_else(|| format!("the gateway supports only {}", words.join(", ")))
}

fn size(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let shift = match &*text[digits.len()..].to_ascii_lowercase() {
        "" => Some(0),
        "k" => Some(10),
        "m" => Some(20),
        "g" => Some(30),
        _ => None,
    };
    let bytes = || digits.parse::<u64>().ok()?.checked_mul(1 << shift?);
    bytes().ok_or_else(|| "must be a size, such as 8m".into())
}

fn path(text: &str) -> Result<String, String> {
    match text.starts_with('/') && PathAndQuery::try_from(text).is_ok() {
        true => Ok(text.to_owned()),
        false => Err("must be a path".into()),
    }
}

fn template(text: &str) -> Result<String, String> {
    let is_group = |rest: &str| rest.starts_with(|c: char| matches!(c, '1'..='9'));
    if !text.split('$').skip(1).all(is_group) {
        return Err("may only use the variables $1 to $9".into());
    }
    path(&text.replacen('$', "/", usize::from(text.starts_with('$'))))?;
    Ok(text.to_owned())
}

fn words(text: &str) -> Result<Vec<String>, String> {
    list(text, |word| match HeaderValue::try_from(word) {
        Ok(_) => Ok(word.to_owned()),
        Err(_) => Err(format!("{word:?} cannot be sent in a header")),
    })
}

impl Reader<'_> {
    fn nginx<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        self.get(&format!("{PREFIX}{name}"), parse)
    }

    fn has_nginx(&self, name: &str) -> bool {
        self.has(&format!("{PREFIX}{name}"))
    }

    fn transport(&mut self, is_adopted: bool) {
        let redirects = self.nginx("ssl-redirect", boolean).unwrap_or(is_adopted);
        let is_forced = self.nginx("force-ssl-redirect", boolean) == Some(true);
        let bytes = self.nginx("proxy-body-size", size);
        let seconds = |text: &str| number(text, 1..=u32::MAX);
        let read = self.nginx("proxy-read-timeout", seconds);
        let read = read.or(is_adopted.then_some(TIMEOUT_SECONDS));
        let send = self.nginx("proxy-send-timeout", seconds);
        let access_log = self.nginx("enable-access-log", boolean);
        // These values describe what the gateway does anyway.
        self.nginx("backend-protocol", |text| {
            one_of(text, &["HTTP", "GRPC", "AUTO_HTTP"])
        });
        self.nginx("proxy-buffering", |text| one_of(text, &["off"]));
        self.nginx("proxy-request-buffering", |text| one_of(text, &["off"]));
        let policy = &mut self.settings.policy;
        self.settings.options.hsts = if is_adopted { Hsts::Nginx } else { Hsts::Off };
        policy.https_only = match (is_forced, redirects) {
            (true, _) => HttpsOnly::Always,
            (false, true) => HttpsOnly::WithCertificate,
            (false, false) => HttpsOnly::Never,
        };
        let bytes = bytes.or(is_adopted.then_some(BODY_BYTES));
        policy.body_bytes_max = bytes.filter(|bytes| *bytes > 0);
        policy.idle_timeout = read.max(send).map(|all| Duration::from_secs(all.into()));
        policy.access_log = access_log == Some(true);
    }

    fn rewrites(&mut self) {
        let target = self.nginx("rewrite-target", template);
        let has_patterns = self.nginx("use-regex", boolean) == Some(true);
        let host = self.nginx("upstream-vhost", |text| {
            let host = text.parse().ok().filter(|_| !text.contains(['$', '@']));
            host.ok_or_else(|| "must be a host".to_owned())
        });
        let prefix = self.nginx("x-forwarded-prefix", |text| {
            let value = HeaderValue::try_from(text).ok();
            (value.filter(|_| !text.contains('$'))).ok_or_else(|| "must be a path".to_owned())
        });
        self.settings.app_root = self.nginx("app-root", path).filter(|root| root != "/");
        self.settings.has_patterns = has_patterns || target.is_some();
        let (path, filters) = (target.map(PathChange::Template), &mut self.settings.filters);
        if path.is_some() || host.is_some() {
            filters.push(Filter::Rewrite { host, path });
        }
        filters.extend(prefix.map(|prefix| {
            Filter::RequestHeaders(HeaderChanges {
                set: vec![(HeaderName::from_static("x-forwarded-prefix"), prefix)],
                ..HeaderChanges::default()
            })
        }));
    }

    /// Reads the newer name, or else the older. Where both exist with different values, the older one has no effect.
    fn sources_in(&mut self, newer: &str, older: &str) -> Vec<ipnet::IpNet> {
        let first = self.nginx(newer, ranges);
        let second = self.nginx(older, |text| match (ranges(text)?, &first) {
            (second, Some(first)) if second != *first => Err(format!("contradicts {newer}")),
            (second, _) => Ok(second),
        });
        first.or(second).unwrap_or_default()
    }

    fn sources(&mut self) {
        let mut allowed = self.sources_in("allowlist-source-range", "whitelist-source-range");
        // Charts write this to mean every client.
        if allowed.iter().any(|range| range.to_string() == "0.0.0.0/0") {
            allowed.clear();
        }
        let denied = self.nginx("denylist-source-range", ranges);
        self.settings.policy.allowed_sources = allowed;
        self.settings.policy.denied_sources = denied.unwrap_or_default();
    }

    fn basic_auth(&mut self, namespace: &str) {
        let has_secret = self.has_nginx("auth-secret");
        let is_basic = self.nginx("auth-type", |text| match has_secret {
            true => one_of(text, &["basic"]),
            false => Err("requires auth-secret".into()),
        });
        if is_basic.is_none() {
            return;
        }
        let secret = self.nginx("auth-secret", |text| {
            let own = text.strip_prefix(&format!("{namespace}/"));
            values::secret_name(own.unwrap_or(text))
        });
        let format = self.nginx("auth-secret-type", |text| {
            one_of(text, &["auth-file", "auth-map"])
        });
        let realm = self.nginx("auth-realm", |text| {
            let is_allowed = |c: &char| (c.is_ascii_graphic() || *c == ' ') && !"\"\\".contains(*c);
            Ok(text.chars().filter(is_allowed).collect())
        });
        self.settings.policy.basic_auth = secret.map(|secret| BasicAuth {
            secret,
            is_map: format == Some("auth-map"),
            realm: realm.unwrap_or_else(|| values::REALM.to_owned()),
        });
    }

    fn external_auth(&mut self) {
        if !self.has_nginx("auth-url") && !self.has(AUTH_URL) {
            return;
        }
        let has_headers = self.has_nginx("auth-response-headers");
        let headers = self.nginx("auth-response-headers", values::header_names);
        // Without the list, a client's own values of these headers would reach the application.
        let url = self.nginx("auth-url", |text| match has_headers && headers.is_none() {
            true => Err("requires valid auth-response-headers".into()),
            false => values::auth_url(text),
        });
        let method = self.nginx("auth-method", |text| {
            let method = one_of(text, &["GET", "HEAD", "POST"])?;
            method.parse::<Method>().map_err(|error| error.to_string())
        });
        let sign_in = self.nginx("auth-signin", |url| values::url(url).and(text(url)));
        let url = url.or_else(|| self.get(AUTH_URL, values::auth_url));
        self.settings.policy.external_auth = url.map(|url| ExternalAuth {
            url,
            method: method.unwrap_or(Method::GET),
            sign_in,
            headers: headers.unwrap_or_default(),
        });
    }

    fn limits(&mut self) {
        let count = |text: &str| number(text, 0..=1_000_000);
        let multiplier = self.nginx("limit-burst-multiplier", |text| number(text, 1..=1000));
        for (name, seconds) in [("limit-rps", 1), ("limit-rpm", 60)] {
            let count = self.nginx(name, count).filter(|count| *count > 0);
            self.settings.policy.rates.extend(count.map(|count| Rate {
                interval: Duration::from_secs(seconds) / count,
                // nginx counts a burst in addition to the first request.
                burst: count * multiplier.unwrap_or(BURST_MULTIPLIER) + 1,
                status: StatusCode::SERVICE_UNAVAILABLE,
            }));
        }
        let concurrency = self.nginx("limit-connections", count);
        self.settings.policy.concurrency = concurrency.filter(|count| *count > 0);
        let unlimited = self.sources_in("limit-allowlist", "limit-whitelist");
        self.settings.policy.unlimited_sources = unlimited;
    }

    fn cors(&mut self) {
        if self.nginx("enable-cors", boolean) != Some(true) {
            return;
        }
        let has_origins = self.has_nginx("cors-allow-origin");
        let mut list = |name, default| {
            let given = self.nginx(name, words);
            given.unwrap_or_else(|| words(default).unwrap_or_default())
        };
        let origins = list("cors-allow-origin", if has_origins { "" } else { "*" });
        let methods = list("cors-allow-methods", CORS_METHODS);
        let headers = list("cors-allow-headers", CORS_HEADERS);
        let exposed_headers = list("cors-expose-headers", "");
        let credentials = self.nginx("cors-allow-credentials", boolean);
        let max_age = self.nginx("cors-max-age", |text| number(text, 0..=u32::MAX));
        self.settings.filters.push(Filter::Cors(Box::new(Cors {
            // ingress-nginx responds with a literal `*`, for which browsers refuse credentials.
            credentials: credentials.unwrap_or(true) && !origins.iter().any(|one| one == "*"),
            origins,
            methods,
            headers,
            exposed_headers,
            max_age_seconds: max_age.unwrap_or(CORS_MAX_AGE_SECONDS),
        })));
    }

    fn canary(&mut self) {
        // An invalid value must not turn a canary into the production Ingress.
        if !self.has_nginx("canary") || self.nginx("canary", boolean) == Some(false) {
            return;
        }
        let header = self.nginx("canary-by-header", header_name);
        let value = match self.nginx("canary-by-header-value", text) {
            Some(value) => Some(TextMatch::Exact(value)),
            None => self.nginx("canary-by-header-pattern", |text| {
                let pattern = Pattern::anywhere(text).map_err(|error| error.to_string());
                pattern.map(TextMatch::Pattern)
            }),
        };
        let total = self.nginx("canary-weight-total", |text| number(text, 1..=1_000_000));
        let total = total.unwrap_or(100);
        let weight = self.nginx("canary-weight", |text| number(text, 0..=total));
        self.settings.policy.canary = Some(Canary {
            header: header.map(|name| (name, value)),
            cookie: self.nginx("canary-by-cookie", text),
            fraction: (weight.unwrap_or(0), total),
        });
    }
}
