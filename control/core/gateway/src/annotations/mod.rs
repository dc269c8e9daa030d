//! Reads the annotations of an Ingress or a route.

pub(crate) mod keys;
mod nginx;
#[cfg(test)]
mod tests;
pub(crate) mod values;

use std::collections::{BTreeMap, BTreeSet};

use euston_api::exposure::restricts_ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::model::{Filter, Kind, Options};
use crate::policy::{BasicAuth, Hsts, HttpsOnly, Policy};

pub use keys::{is_of_release, protects, restricts};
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
/// See [`ExternalAuth::url`](crate::policy::ExternalAuth::url).
pub const AUTH_URL: &str = "euston.dev/auth-url";
/// See [`ExternalAuth::headers`](crate::policy::ExternalAuth::headers).
pub const AUTH_HEADERS: &str = "euston.dev/auth-response-headers";
/// See [`ExternalAuth::sign_in`](crate::policy::ExternalAuth::sign_in).
pub const AUTH_SIGNIN: &str = "euston.dev/auth-signin";
/// `true` adds `Strict-Transport-Security` to responses over HTTPS, and `false` overrides the default of a class.
pub const HSTS: &str = "euston.dev/hsts";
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
    /// The protections that cannot be enforced, with the reasons. Each closes the object.
    pub unenforced: BTreeMap<&'a str, String>,
    pub(crate) options: Options,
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
        let allows_http = self.get(ALLOW_HTTP, values::boolean);
        if self.get(FORCE_TLS, values::boolean) == Some(true) || allows_http == Some(false) {
            self.settings.policy.https_only = HttpsOnly::Always;
        }
        let rate = self.get(CLIENT_RATE_LIMIT, values::rate);
        let size = self.get(REQUEST_SIZE_LIMIT, values::quantity);
        let secret = self.get(BASIC_AUTH_SECRET, values::secret_name);
        let hsts = self.get(HSTS, values::boolean);
        let compression = self.get(COMPRESSION, values::boolean);
        let access_log = self.get(ACCESS_LOG, values::boolean);
        let policy = &mut self.settings.policy;
        policy.rates.extend(rate);
        policy.body_bytes_max = size.or(policy.body_bytes_max);
        let options = &mut self.settings.options;
        options.is_size_protected = size.is_some();
        options.hsts = hsts.map_or(
            options.hsts,
            |is_on| if is_on { Hsts::Host } else { Hsts::Off },
        );
        policy.compression = compression.unwrap_or_default();
        policy.access_log = access_log.unwrap_or(policy.access_log);
        if let Some(secret) = secret {
            policy.basic_auth = Some(BasicAuth {
                secret,
                is_map: false,
                realm: values::REALM.to_owned(),
            });
        }
    }

    /// Adds to the settings of ingress-nginx, whose options thus apply to either URL.
    fn own_external_auth(&mut self) {
        if let Some(url) = self.get(AUTH_URL, values::auth_url) {
            self.settings
                .policy
                .external_auth
                .get_or_insert_default()
                .url = url;
        }
        let has_url = self.has(AUTH_URL) || self.settings.policy.external_auth.is_some();
        let url = || {
            has_url
                .then_some(())
                .ok_or_else(|| format!("requires {AUTH_URL}"))
        };
        let headers = self.get(AUTH_HEADERS, |text| url().and(values::header_names(text)));
        let sign_in = self.get(AUTH_SIGNIN, |text| {
            url().and(values::url(text)).map(|_| text.to_owned())
        });
        if let Some(auth) = &mut self.settings.policy.external_auth {
            let headers = headers.unwrap_or_default();
            auth.headers.retain(|name| !headers.contains(name));
            auth.headers.extend(headers);
            auth.sign_in = sign_in.or(auth.sign_in.take());
        }
    }
}

impl<'a> Settings<'a> {
    /// See [`Options::protects`].
    pub fn protects(&self) -> bool {
        self.options.protects(&self.policy)
    }

    /// Closes the object if it has a protection without effect.
    fn close(&mut self, kind: Kind, meta: &'a ObjectMeta) {
        for (key, value) in meta.annotations.iter().flatten() {
            let invalid = self.invalid.get(key.as_str());
            let is_protection = || {
                protects(key, value) || (invalid.is_some() && keys::protects_ingress(key, value))
            };
            if self.effective.contains(key.as_str()) || !is_protection() {
                continue;
            }
            let why = match (invalid, keys::intended(key)) {
                (Some(why), _) => why.clone(),
                (_, Some(known)) => format!("the key is unknown, but resembles {known}"),
                _ if kind != Kind::Ingress => "it is an annotation for Ingresses".to_owned(),
                _ => "it is not supported, or lacks an annotation that it needs".to_owned(),
            };
            self.unenforced.insert(key, why);
        }
        for (key, value) in meta.labels.iter().flatten() {
            if keys::is_for_routes(key, value) && !self.effective.contains(key.as_str()) {
                self.unenforced
                    .insert(key, "it must be an annotation, not a label".to_owned());
            }
        }
        self.policy.unenforced = self.unenforced.keys().next().map(|key| (*key).into());
    }
}

/// Whether the annotation asks another controller to refuse some clients.
pub(crate) fn is_foreign_restriction(key: &str, value: &str) -> bool {
    restricts_ingress(key, value) || nginx::is_restricting_snippet(key, value)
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
    reader.own_external_auth();
    reader.settings.close(kind, meta);
    reader.settings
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
