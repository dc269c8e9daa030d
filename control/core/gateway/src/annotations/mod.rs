//! Reads the annotations of an Ingress or a route.

mod nginx;
#[cfg(test)]
mod tests;
pub(crate) mod values;

use std::collections::{BTreeMap, BTreeSet};

use euston_api::exposure::restricts_ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::model::{Filter, Kind};
use crate::policy::{BasicAuth, ExternalAuth, HttpsOnly, Policy};

pub use nginx::PREFIX as NGINX;
pub use values::VARIABLES;

/// `true` redirects plain HTTP requests to `https://`.
pub const FORCE_TLS: &str = "euston.dev/force-tls";
/// `N/s`, `N/m` or `N/h`, for each client on each node.
pub const CLIENT_RATE_LIMIT: &str = "euston.dev/client-rate-limit";
/// A quantity: the largest request body.
pub const REQUEST_SIZE_LIMIT: &str = "euston.dev/request-size-limit";
/// See [`BasicAuth::secret`].
pub const BASIC_AUTH_SECRET: &str = "euston.dev/basic-auth-secret";
/// See [`ExternalAuth::url`].
pub const AUTH_URL: &str = "euston.dev/auth-url";
/// See [`ExternalAuth::headers`].
pub const AUTH_HEADERS: &str = "euston.dev/auth-response-headers";
/// `true` compresses responses.
pub const COMPRESSION: &str = "euston.dev/compression";
/// `true` logs requests.
pub const ACCESS_LOG: &str = "euston.dev/access-log";
/// Written by `euston deploy`: the keys of the annotations that `euston.toml` has set. Others are the user's, and stay.
pub const FROM_PROJECT: &str = "euston.dev/project-annotations";
/// Written on an ACME solver: the Secret that its order is for.
pub const SOLVER_FOR: &str = "euston.dev/acme-solver-for";
/// `false` has the effect of [`FORCE_TLS`].
const ALLOW_HTTP: &str = "kubernetes.io/ingress.allow-http";

/// What applies where an Ingress has no annotation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Defaults {
    /// No redirect and no limit.
    #[default]
    Euston,
    /// Those of ingress-nginx.
    Nginx,
}

/// The meaning of an object's annotations.
#[derive(Debug, Default)]
pub struct Settings<'a> {
    /// For all its rules.
    pub policy: Policy,
    /// The keys that have an effect.
    pub effective: BTreeSet<&'a str>,
    /// The keys whose values cannot be used, with the reasons.
    pub invalid: BTreeMap<&'a str, String>,
    pub(crate) filters: Vec<Filter>,
    /// Whether its paths are regular expressions.
    pub(crate) has_patterns: bool,
    /// Where `/` redirects to.
    pub(crate) app_root: Option<String>,
}

struct Reader<'a> {
    all: Option<&'a BTreeMap<String, String>>,
    settings: Settings<'a>,
}

impl<'a> Reader<'a> {
    fn has(&self, key: &str) -> bool {
        self.all.is_some_and(|all| all.contains_key(key))
    }

    /// Parses a value, and records whether it is valid.
    fn get<T>(&mut self, key: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        let (key, value) = self.all?.get_key_value(key)?;
        match parse(value.trim()) {
            Ok(value) => {
                self.settings.effective.insert(key);
                Some(value)
            }
            Err(why) => {
                self.settings.invalid.insert(key, why);
                None
            }
        }
    }

    fn own(&mut self) {
        let is = |key, value| {
            self.all
                .is_some_and(|all| all.get(key).is_some_and(|v| v == value))
        };
        if is(FORCE_TLS, "true") || is(ALLOW_HTTP, "false") {
            self.settings.policy.https_only = HttpsOnly::Always;
        }
        let rate = self.get(CLIENT_RATE_LIMIT, values::rate);
        let size = self.get(REQUEST_SIZE_LIMIT, values::quantity);
        let secret = self.get(BASIC_AUTH_SECRET, values::secret_name);
        let url = self.get(AUTH_URL, values::auth_url);
        let needs_url = !self.has(AUTH_URL);
        let headers = self.get(AUTH_HEADERS, |text| match needs_url {
            true => Err(format!("requires {AUTH_URL}")),
            false => values::header_names(text),
        });
        let compression = self.get(COMPRESSION, values::boolean);
        let access_log = self.get(ACCESS_LOG, values::boolean);
        let policy = &mut self.settings.policy;
        policy.rates.extend(rate);
        policy.body_bytes_max = size.or(policy.body_bytes_max);
        policy.compression = compression.unwrap_or_default();
        policy.access_log = access_log.unwrap_or(policy.access_log);
        if let Some(secret) = secret {
            policy.basic_auth = Some(BasicAuth {
                secret,
                is_map: false,
                realm: values::REALM.to_owned(),
            });
        }
        if let Some(url) = url {
            policy.external_auth = Some(ExternalAuth {
                url,
                method: http::Method::GET,
                sign_in: None,
                headers: headers.unwrap_or_default(),
            });
        }
    }
}

/// Whether ignoring the annotation would let in clients that it refuses, or let them forge an identity.
pub fn restricts(key: &str, value: &str) -> bool {
    restricts_ingress(key, value) || [BASIC_AUTH_SECRET, AUTH_URL, AUTH_HEADERS].contains(&key)
}

/// Reads an object's annotations. Euston's take precedence over those of ingress-nginx, which count only on an Ingress.
pub fn read(kind: Kind, meta: &ObjectMeta, defaults: Defaults) -> Settings<'_> {
    let mut reader = Reader {
        all: meta.annotations.as_ref(),
        settings: Settings::default(),
    };
    if kind == Kind::Ingress && (reader.all.is_some() || defaults == Defaults::Nginx) {
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        nginx::read(&mut reader, namespace, defaults);
    }
    reader.own();
    let mut settings = reader.settings;
    let unenforced = meta.annotations.iter().flatten().find(|(key, value)| {
        (restricts(key, value) && !settings.effective.contains(&***key))
            || (defaults == Defaults::Nginx && nginx::is_restricting_snippet(key, value))
    });
    settings.policy.unenforced = unenforced.map(|(key, _)| key.as_str().into());
    settings
}

/// Checks the value of one of Euston's annotations.
///
/// # Errors
/// What is expected instead.
pub fn check(key: &str, value: &str) -> Result<(), String> {
    let mut all = BTreeMap::from([(AUTH_URL.to_owned(), "http://auth".to_owned())]);
    all.insert(key.to_owned(), value.to_owned());
    let meta = ObjectMeta {
        annotations: Some(all),
        ..ObjectMeta::default()
    };
    let mut invalid = read(Kind::HttpRoute, &meta, Defaults::Euston).invalid;
    invalid.remove(key).map_or(Ok(()), Err)
}
