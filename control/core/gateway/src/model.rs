//! The route model that nodes serve.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use euston_api::gateway::{Extent, Precedence};
use http::{HeaderName, HeaderValue, Method, StatusCode};

use crate::pattern::Pattern;
use crate::policy::{Hsts, Policy};

/// Annotation on a Node: the [`Socket`]s that it has open beside the standard ones, separated by commas.
pub const OPEN_SOCKETS: &str = "euston.dev/gateway-sockets";

/// The kind under which nodes keep a Service's access log among the recent logs.
pub const ACCESS_LOG_KIND: &str = "Access";

/// The kind of object that rules come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)]
pub enum Kind {
    Ingress,
    HttpRoute,
    GrpcRoute,
}

impl Kind {
    /// As the API spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ingress => "Ingress",
            Self::HttpRoute => "HTTPRoute",
            Self::GrpcRoute => "GRPCRoute",
        }
    }
}

/// Where requests arrive. All listeners with the same socket share one route table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Socket {
    /// A Gateway's own address; `None` for those of every node.
    pub address: Option<IpAddr>,
    /// The listener's port.
    pub port: u16,
    /// Whether the gateway ends TLS there.
    pub tls: bool,
}

impl Socket {
    /// Each node's port for HTTP, whichever number it has.
    pub const HTTP: Self = Self {
        address: None,
        port: 80,
        tls: false,
    };
    /// Each node's port for HTTPS.
    pub const HTTPS: Self = Self {
        address: None,
        port: 443,
        tls: true,
    };

    /// Whether it is [`Self::HTTP`] or [`Self::HTTPS`], which Ingresses use too.
    pub fn is_standard(self) -> bool {
        self == Self::HTTP || self == Self::HTTPS
    }
}

/// As in `http/8000` and `https/192.0.2.1:443`.
impl fmt::Display for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        match self.address {
            Some(address) => write!(f, "{scheme}/{}", SocketAddr::new(address, self.port)),
            None => write!(f, "{scheme}/{}", self.port),
        }
    }
}

impl FromStr for Socket {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (tls, at) = match text.split_once('/') {
            Some(("http", at)) => (false, at),
            Some(("https", at)) => (true, at),
            _ => return Err(()),
        };
        let (address, port) = match at.parse::<SocketAddr>() {
            Ok(at) => (Some(at.ip()), at.port()),
            Err(_) => (None, at.parse().map_err(drop)?),
        };
        Ok(Self { address, port, tls })
    }
}

/// What all rules of one object have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The object's kind. A wildcard host of an Ingress matches one label, and that of a route any number.
    pub kind: Kind,
    /// Its age, namespace and name.
    pub precedence: Precedence,
    /// From its annotations.
    pub policy: Policy,
}

/// What all rules of one object have in common beside their [`Origin`], whose fields are fixed by the released API.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// What responses over HTTPS tell browsers.
    pub hsts: Hsts,
    /// Whether [`Policy::body_bytes_max`] is a protection. ingress-nginx's setting mostly raises a default.
    pub is_size_protected: bool,
    /// Whether a Service that authenticates requests must be in the object's namespace.
    pub is_auth_confined: bool,
    /// The listeners of a route, if isolation keeps some host from it.
    pub(crate) listeners: Vec<ListenerScope>,
}

impl Options {
    /// Whether the object refuses or limits some clients, which must then hold for every spelling of a path.
    pub fn protects(&self, policy: &Policy) -> bool {
        policy.restricts()
            || !policy.rates.is_empty()
            || policy.concurrency.is_some()
            || self.is_size_protected
    }

    /// Whether the isolation of listeners lets its rules have requests for a lower-case host.
    pub fn reaches(&self, socket: Socket, host: &str) -> bool {
        let mut all = self.listeners.iter();
        self.listeners.is_empty() || all.any(|one| one.socket == socket && one.has(host))
    }
}

/// The hosts that a listener gets on a socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListenerScope {
    pub(crate) socket: Socket,
    pub(crate) hostname: String,
    /// Those that belong to more specific listeners.
    pub(crate) shadowed: Vec<String>,
}

impl ListenerScope {
    pub(crate) fn has(&self, host: &str) -> bool {
        covers(&self.hostname, host) && !self.shadowed.iter().any(|other| covers(other, host))
    }
}

/// Whether every name that `host` matches also matches `wider`.
pub fn covers(wider: &str, host: &str) -> bool {
    let suffix = wider.strip_prefix('*');
    wider.is_empty() || wider == host || suffix.is_some_and(|suffix| host.ends_with(suffix))
}

/// The rules of each lower-case host, in the order of the object. A host is a name, `*.` and a name, or empty for any.
pub type HostRules = BTreeMap<Box<str>, Vec<Arc<Rule>>>;

/// The rules of one Ingress or route that take requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteSet {
    /// The object.
    pub origin: Arc<Origin>,
    /// Where it is attached.
    pub sockets: BTreeMap<Socket, HostRules>,
    /// The hosts of an Ingress's rules that it has TLS for.
    pub tls_hosts: BTreeSet<Box<str>>,
    /// An Ingress's default backend.
    pub default: Option<Arc<Rule>>,
}

/// The translation of one Ingress or route.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// Those that take requests.
    pub set: RouteSet,
    /// For all of them.
    pub options: Arc<Options>,
    /// Protected rules that are not served everywhere they ask to be. They take no request, but their protections apply when
    /// another rule of the namespace takes one of theirs. Without a host, that rule must also share a Service with them.
    pub detached: HostRules,
}

impl From<RouteSet> for Rules {
    fn from(set: RouteSet) -> Self {
        Self {
            set,
            options: Arc::default(),
            detached: HostRules::new(),
        }
    }
}

/// One match and its action. The route table decides precedence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The object.
    pub origin: Arc<Origin>,
    /// The path.
    pub path: PathMatch,
    /// What else a request must have.
    pub conditions: Conditions,
    /// What happens to it.
    pub action: Arc<Action>,
    /// Overrides [`Self::covered_paths`].
    pub extent: Option<(String, Extent)>,
}

impl Rule {
    /// [`Self::covered_paths`], if the object refuses some clients.
    pub fn restricted_paths(&self) -> Option<(&str, Extent)> {
        self.covered_paths()
            .filter(|_| self.origin.policy.restricts())
    }

    /// The paths that the object's protections cover in every spelling: a literal start, and what may follow it. `None` if
    /// they apply only to the requests that match.
    pub fn covered_paths(&self) -> Option<(&str, Extent)> {
        match (&self.extent, &self.path) {
            (Some((start, extent)), _) => Some((start, *extent)),
            (None, PathMatch::Exact(path)) => Some((path, Extent::Exact)),
            (None, PathMatch::Prefix(path)) => Some((path, Extent::Segments)),
            (None, PathMatch::Pattern(_)) => None,
        }
    }
}

/// Compared with the decoded path, without empty and dot segments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathMatch {
    /// The whole path, as the object spells it.
    Exact(String),
    /// Whole segments. A trailing slash is ignored.
    Prefix(String),
    /// Ranks among prefixes by the length of its text.
    Pattern(Pattern),
}

/// Compared with a header or a query parameter.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TextMatch {
    Exact(String),
    Pattern(Pattern),
}

/// All must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Conditions {
    pub method: Option<Method>,
    pub headers: Vec<(HeaderName, TextMatch)>,
    /// The first parameter of each name counts.
    pub query: Vec<(String, TextMatch)>,
}

/// What happens to the requests of a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Action {
    /// Applied in order.
    pub filters: Vec<Filter>,
    /// One is chosen by weight. Without any weight and without a redirect, the response is 500.
    pub backends: Vec<Backend>,
    /// The limit on the whole exchange with the backend.
    pub timeout: Option<Duration>,
}

/// A destination and its share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// Where requests go.
    pub target: Target,
    /// Relative to the others of the rule.
    pub weight: u32,
    /// Applied after those of the rule. CORS is not among them.
    pub filters: Vec<Filter>,
}

/// Where requests go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// If it does not exist, the response is 503 for an Ingress and 500 for a route.
    Service(ServicePort),
    /// The gateway responds to an ACME challenge with this key authorization.
    AcmeChallenge(Arc<str>),
    /// The response is as for a missing Service, with this reason.
    Invalid(Arc<str>),
}

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ServicePort {
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    pub port: Port,
}

/// How a Service's port is named.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Port {
    Number(u16),
    Name(Arc<str>),
}

/// A step around the call to the backend.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Filter {
    RequestHeaders(HeaderChanges),
    ResponseHeaders(HeaderChanges),
    Redirect(Redirect),
    Rewrite {
        /// The new `Host`.
        host: Option<http::uri::Authority>,
        path: Option<PathChange>,
    },
    Mirror {
        to: ServicePort,
        /// The numerator and denominator of the share of requests.
        fraction: (u32, u32),
    },
    /// Preflight requests are answered before any authentication.
    Cors(Box<Cors>),
}

/// Applied as `remove`, `set`, `add`. None may be a [framing header](is_framing_header).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct HeaderChanges {
    pub set: Vec<(HeaderName, HeaderValue)>,
    pub add: Vec<(HeaderName, HeaderValue)>,
    pub remove: Vec<HeaderName>,
}

/// Whether changing a header could break the framing of a message or of its connection.
pub fn is_framing_header(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection" | "content-length" | "keep-alive" | "te" | "transfer-encoding" | "upgrade"
    )
}

/// What is absent is taken from the request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Redirect {
    pub status: StatusCode,
    /// Whether the scheme is `https`.
    pub tls: Option<bool>,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathChange>,
}

/// A new path. The query is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathChange {
    /// Replaces the path.
    Full(String),
    /// Replaces the segments that [`PathMatch::Prefix`] matched.
    Prefix(String),
    /// Replaces the path. `$1` to `$9` are the groups of [`PathMatch::Pattern`]. A query in it precedes the request's.
    Template(String),
}

/// Cross-origin resource sharing. A list of `*` allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Cors {
    /// `*`, or `SCHEME://HOST[:PORT]`, where the host may be `*` or start with `*.`.
    pub origins: Vec<String>,
    pub credentials: bool,
    pub methods: Vec<String>,
    pub headers: Vec<String>,
    pub exposed_headers: Vec<String>,
    pub max_age_seconds: u32,
}
