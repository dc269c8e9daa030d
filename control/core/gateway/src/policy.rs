//! The protection and visibility of all rules of one object.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, Method, StatusCode};
use ipnet::IpNet;

use crate::annotations::values;
use crate::model::{Port, ServicePort, TextMatch};

/// Read from annotations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// The key or the filter type of a protection that cannot be enforced. No client is served.
    pub unenforced: Option<Arc<str>>,
    /// The hosts for which plain HTTP is redirected.
    pub https_only: HttpsOnly,
    /// If there are any, other clients are refused.
    pub allowed_sources: Vec<IpNet>,
    /// These clients are refused.
    pub denied_sources: Vec<IpNet>,
    /// A password.
    pub basic_auth: Option<BasicAuth>,
    /// A service that decides on each request.
    pub external_auth: Option<ExternalAuth>,
    /// For each client and node.
    pub rates: Vec<Rate>,
    /// Concurrent requests of one client on one node.
    pub concurrency: Option<u32>,
    /// Clients that have neither limit.
    pub unlimited_sources: Vec<IpNet>,
    /// The largest request body in bytes.
    pub body_bytes_max: Option<u64>,
    /// How long the backend may neither read nor write.
    pub idle_timeout: Option<Duration>,
    /// Whether responses are compressed.
    pub compression: bool,
    /// Whether requests are logged.
    pub access_log: bool,
    /// If set, the rules only take requests from the equal rules of another Ingress.
    pub canary: Option<Canary>,
}

impl Policy {
    /// Whether some clients are refused.
    pub fn restricts(&self) -> bool {
        self.unenforced.is_some()
            || !self.allowed_sources.is_empty()
            || !self.denied_sources.is_empty()
            || self.basic_auth.is_some()
            || self.external_auth.is_some()
    }

    /// See [`service_of_url`].
    pub fn auth_service(&self, namespace: &str) -> Option<ServicePort> {
        service_of_url(&self.external_auth.as_ref()?.url, namespace)
    }
}

/// The hosts for which plain HTTP is redirected to HTTPS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HttpsOnly {
    /// None.
    #[default]
    Never,
    /// Those for which some object names a certificate.
    WithCertificate,
    /// All.
    Always,
}

/// `Strict-Transport-Security` (RFC 6797).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Hsts {
    /// No header.
    #[default]
    Off,
    /// For the host alone.
    Host,
    /// The default of ingress-nginx: for a host with a certificate, and its subdomains.
    Nginx,
}

impl Hsts {
    /// The header's value.
    pub fn value(self, has_certificate: bool) -> Option<&'static str> {
        match self {
            Self::Host => Some("max-age=31536000"),
            Self::Nginx if has_certificate => Some("max-age=31536000; includeSubDomains"),
            _ => None,
        }
    }
}

/// HTTP basic authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BasicAuth {
    /// In the object's namespace.
    pub secret: Arc<str>,
    /// Whether each key of the Secret is a user, and its value a hash. Otherwise the key `auth` is an htpasswd file, or the
    /// keys `username` and `password` are one user.
    pub is_map: bool,
    /// Visible ASCII and spaces, without quotes and backslashes.
    pub realm: String,
}

/// A service that gets the head of each request. A 2xx status allows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExternalAuth {
    /// May have [variables](crate::annotations::VARIABLES). With the host `$host`, it is another route of this gateway.
    pub url: String,
    /// The method of the request to it.
    pub method: Method,
    /// Where a client goes after a 401. May have variables.
    pub sign_in: Option<String>,
    /// Copied from its response to the request. A client's values are dropped.
    pub headers: Vec<HeaderName>,
}

/// The Service that the URL of external authentication certainly names, for a route in `namespace`. `a.b` may also be a host outside the cluster.
pub fn service_of_url(text: &str, namespace: &str) -> Option<ServicePort> {
    let url = values::url(text).ok()?;
    let is_certain = url.host()?.trim_end_matches('.').split('.').count() != 2;
    possible_service_of_url(text, namespace).filter(|_| is_certain)
}

/// The same, but reads `a.b` as a Service.
pub fn possible_service_of_url(text: &str, namespace: &str) -> Option<ServicePort> {
    let url = values::url(text).ok()?;
    text.split_once("://")
        .filter(|(_, rest)| !rest.starts_with('$'))?;
    let host = url.host()?.trim_end_matches('.').to_ascii_lowercase();
    let (name, namespace) = match host.split('.').collect::<Vec<_>>()[..] {
        [name] if !name.starts_with('[') => (name, namespace),
        [name, there] | [name, there, "svc"] | [name, there, "svc", "cluster", "local"] => {
            (name, there)
        }
        _ => return None,
    };
    let usual = if url.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    Some(ServicePort {
        namespace: namespace.into(),
        name: name.into(),
        port: Port::Number(url.port_u16().unwrap_or(usual)),
    })
}

/// A limit on the rate of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The time between two requests at the full rate.
    pub interval: Duration,
    /// How many may arrive at once.
    pub burst: u32,
    /// The response to the others.
    pub status: StatusCode,
}

/// Which requests a canary gets. The header is tried first, then the cookie, then the weight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Canary {
    /// Without a value, `always` and `never` decide.
    pub header: Option<(HeaderName, Option<TextMatch>)>,
    /// `always` and `never` decide.
    pub cookie: Option<String>,
    /// The numerator and denominator of its share.
    pub fraction: (u32, u32),
}
