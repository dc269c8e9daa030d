//! The description of a route, and path matching.

use euston_access::Action;
use http::{Method, Uri};
use percent_encoding::percent_decode_str;

/// The callers that a route admits.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Access {
    /// Users with this right on the object that `{namespace}` and `{name}` in the path name.
    Right(Right),
    /// Every authenticated user.
    Authenticated,
    /// Clients with a certificate of `system:masters`: administrators and servers.
    MasterCertificate,
    /// Clients with a node's certificate.
    NodeCertificate,
    /// Every client.
    Public,
    /// The service checks credentials itself, such as a join token, and refuses with 401 or 403.
    CheckedByService,
}

impl Access {
    /// Whether tokens and impersonation affect the decision.
    pub(super) fn is_by_user(self) -> bool {
        matches!(self, Self::Right(_) | Self::Authenticated)
    }
}

/// A verb on a resource, as in an RBAC rule.
#[derive(Debug, Clone, Copy)]
pub struct Right {
    verb: &'static str,
    group: &'static str,
    resource: &'static str,
    subresource: &'static str,
}

impl Right {
    /// The right on a resource of the API group `group`.
    pub const fn new(verb: &'static str, group: &'static str, resource: &'static str) -> Self {
        Self {
            verb,
            group,
            resource,
            subresource: "",
        }
    }

    /// The right on a subresource instead.
    #[must_use]
    pub const fn subresource(self, subresource: &'static str) -> Self {
        Self {
            subresource,
            ..self
        }
    }

    pub(super) fn on<'a>(self, namespace: &'a str, name: &'a str) -> Action<'a> {
        Action {
            verb: self.verb,
            group: self.group,
            resource: self.resource,
            subresource: self.subresource,
            namespace,
            name,
            fields: "",
            labels: "",
        }
    }
}

/// How priority and fairness treats a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flow {
    /// As a request for an object: it has a seat, the tenant's CPU budget and the request timeout.
    Short,
    /// Application traffic, which a CPU budget would throttle, and which would fill all seats while its backend is slow. Only
    /// anonymous callers are delayed. The handler limits concurrency and time.
    Traffic,
    /// A transfer, stream or long operation. The CPU budget can delay its start. The handler limits concurrency and time.
    Long,
    /// Never delayed, because the cluster needs it under overload. The handler limits concurrency and time.
    Exempt,
}

/// A method and a path, with the rules for their requests.
#[derive(Debug, Clone)]
#[must_use]
pub struct Route {
    pub(super) method: Method,
    pub(super) path: String,
    /// The length of `path` before its first parameter.
    literal: usize,
    pub(super) action: &'static str,
    pub(super) access: Access,
    pub(super) flow: Flow,
    pub(super) is_routine: bool,
    pub(super) has_text_errors: bool,
    pub(super) audited_subresource: Option<&'static str>,
    audited_query: &'static [&'static str],
}

/// The decoded path parameters `{namespace}` and `{name}`. Empty if the route lacks them.
#[derive(Debug, Default)]
pub(super) struct Object {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl Route {
    /// An audited route with [`Flow::Short`]. `GET` includes `HEAD`. In `path`, `{x}` matches a segment and `{*x}` the
    /// rest. `action`, such as `database.export`, names the operation in audit events and metrics.
    pub fn new(
        method: Method,
        path: impl Into<String>,
        action: &'static str,
        access: Access,
    ) -> Self {
        let path = path.into();
        Self {
            method,
            literal: path.find('{').unwrap_or(path.len()),
            path,
            action,
            access,
            flow: Flow::Short,
            is_routine: false,
            has_text_errors: false,
            audited_subresource: None,
            audited_query: &[],
        }
    }

    /// Sets how priority and fairness treats it.
    pub fn flow(mut self, flow: Flow) -> Self {
        self.flow = flow;
        self
    }

    /// Exempts it from the audit log, unless its [`Access`] refuses the request or the policy's rule names its resource.
    /// `docs/operations/audit.md` must list it.
    pub fn routine(mut self) -> Self {
        self.is_routine = true;
        self
    }

    /// Keeps these query parameters in audit events, which omit all others.
    pub fn audit_query(mut self, parameters: &'static [&'static str]) -> Self {
        self.audited_query = parameters;
        self
    }

    /// Names this subresource in audit events, for a route that requires the right on the whole object.
    pub fn audit_subresource(mut self, subresource: &'static str) -> Self {
        self.audited_subresource = Some(subresource);
        self
    }

    /// Refuses requests with plain text instead of a Status.
    pub fn text_errors(mut self) -> Self {
        self.has_text_errors = true;
        self
    }

    pub(super) fn serves(&self, method: &Method) -> bool {
        self.method == method || (self.method == Method::GET && method == Method::HEAD)
    }

    /// `None` if `path` is not this route's.
    pub(super) fn object(&self, path: &str) -> Option<Object> {
        let (literal, pattern) = self.path.split_at(self.literal);
        let mut segments = path.strip_prefix(literal)?.split('/');
        let (mut namespace, mut name) = ("", "");
        for expected in pattern.split('/') {
            match (expected, segments.next()?) {
                (_, segment) if !expected.starts_with('{') => (segment == expected).then_some(())?,
                (_, "") => return None,
                ("{namespace}", segment) => namespace = segment,
                ("{name}", segment) => name = segment,
                _ if expected.starts_with("{*") => segments.by_ref().for_each(drop),
                _ => {}
            }
        }
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        segments.next().is_none().then(|| Object {
            namespace: decode(namespace),
            name: decode(name),
        })
    }

    /// `uri` as audit events show it.
    pub(super) fn audited_uri(&self, uri: &Uri) -> Uri {
        let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let kept = pairs.filter(|(key, _)| self.audited_query.contains(&&**key));
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(kept)
            .finish();
        let separator = if query.is_empty() { "" } else { "?" };
        // Encoding can make the query too long for a URI.
        let whole = format!("{}{separator}{query}", uri.path()).parse();
        whole.or_else(|_| uri.path().parse()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_matches_whole_segments() {
        for (pattern, path, expected) in [
            ("/a", "/a", Some(":")),
            ("/a", "/a/", None),
            ("/a", "/ab", None),
            ("/a/{namespace}/{name}/b", "/a/x/y%2Ez/b", Some("x:y.z")),
            ("/a/{namespace}/{name}/b", "/a//y/b", None),
            ("/a/{name}/b", "/a/x", None),
            ("/a/{name}/b", "/a/x/c", None),
            ("/a/{name}", "/a/x/b", None),
            ("/a/{*rest}", "/a/x/y/", Some(":")),
            ("/a/{*rest}", "/a/", None),
        ] {
            let object = Route::new(Method::GET, pattern, "", Access::Public).object(path);
            let found = object.map(|object| format!("{}:{}", object.namespace, object.name));
            assert_eq!(found.as_deref(), expected, "{pattern} {path}");
        }
    }
}
