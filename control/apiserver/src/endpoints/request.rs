//! Parses a request's method, path and query. Follows
//! `k8s.io/apiserver/pkg/endpoints/request/requestinfo.go`.

use std::time::Duration;

use euston_access::Action;
use euston_model::error::{ApiError, Result};

/// Subresources that open a shell or a connection. Read access must not be enough for them.
const CONNECTING: &[&str] = &["exec", "attach", "portforward"];

/// The maximum number of segments in an API path.
const SEGMENTS_MAX: usize = 16;

/// The query parameters, decoded.
#[derive(Debug, Default, Clone)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes a query string.
    pub fn parse(query: Option<&str>) -> Self {
        Query(
            form_urlencoded::parse(query.unwrap_or_default().as_bytes())
                .into_owned()
                .collect(),
        )
    }

    /// The first value of a parameter, unless empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(n, _)| n == name)?;
        Some(value.as_str()).filter(|v| !v.is_empty())
    }

    /// The name to which a `fieldSelector` restricts a list or watch. Such a request is authorized
    /// for that single object.
    pub fn one_name(&self) -> Option<&str> {
        let terms = self.get("fieldSelector")?.split(',');
        let name = terms
            .filter_map(|term| term.strip_prefix("metadata.name="))
            .next()?;
        let name = name.strip_prefix('=').unwrap_or(name);
        (!name.is_empty() && !name.contains(['\\', '/', '%'])).then_some(name)
    }

    /// All values of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> + 'a {
        self.0
            .iter()
            .filter(move |(n, _)| n == name)
            .map(|(_, v)| v.as_str())
    }

    /// The flag's value, if it is present. Only `false` and `0` are false, so `?watch` and
    /// `?watch=yes` are true (`Convert_Slice_string_To_bool` of apimachinery).
    pub fn flag_given(&self, name: &str) -> Option<bool> {
        let value = self.all(name).next()?;
        Some(!(value == "0" || value.eq_ignore_ascii_case("false")))
    }

    /// True if the flag is given and true.
    pub fn flag(&self, name: &str) -> bool {
        self.flag_given(name).unwrap_or(false)
    }

    /// Parses a signed integer.
    ///
    /// # Errors
    /// 400 for an invalid value.
    pub fn integer(&self, name: &str) -> Result<Option<i64>> {
        let parse = |text: &str| {
            let number = text.parse();
            number.map_err(|_| bad_parameter(name, text, "must be a whole number"))
        };
        self.get(name).map(parse).transpose()
    }

    /// Parses a duration in Go's syntax, such as `32s` or `1m30s`.
    ///
    /// # Errors
    /// 400 for an invalid value.
    pub fn duration(&self, name: &str) -> Result<Option<Duration>> {
        let parse = |text: &str| {
            go_duration(text).ok_or_else(|| {
                bad_parameter(name, text, "must be a duration, such as 30s or 1m30s")
            })
        };
        self.get(name).map(parse).transpose()
    }

    /// Parses an unsigned integer.
    ///
    /// # Errors
    /// 400 for an invalid or negative value.
    pub fn number(&self, name: &str) -> Result<Option<u64>> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        let number = text.parse().map_err(|_| {
            bad_parameter(name, text, "must be a whole number that is not negative")
        })?;
        Ok(Some(number))
    }

    /// Adds `metadata.name=NAME` to the field selector.
    pub fn narrow_to(&mut self, name: &str) {
        const SELECTOR: &str = "fieldSelector";
        let one = format!("metadata.name={name}");
        match self.0.iter_mut().find(|(name, _)| name == SELECTOR) {
            Some((_, selector)) if !selector.is_empty() => *selector = format!("{selector},{one}"),
            Some((_, selector)) => *selector = one,
            None => self.0.push((SELECTOR.to_owned(), one)),
        }
    }

    /// All parameters, for passing on.
    pub fn pairs(&self) -> &[(String, String)] {
        &self.0
    }
}

fn bad_parameter(name: &str, value: &str, why: &str) -> ApiError {
    ApiError::bad_request(format!(
        "query parameter {name}: Invalid value: {value:?}: {why}"
    ))
}

/// Parses a duration in Go's syntax that is not negative.
fn go_duration(text: &str) -> Option<Duration> {
    let nanos = euston_api::duration::parse(text).ok()?;
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

/// A path below `/api/v1` or `/apis/GROUP/VERSION`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResourcePath {
    /// Empty for core.
    pub group: String,
    /// `v1`
    pub version: String,
    /// The namespace, for namespaced resources addressed within one.
    pub namespace: Option<String>,
    /// Plural name.
    pub resource: String,
    /// The object, unless the path is the collection's.
    pub name: Option<String>,
    /// The subresource.
    pub subresource: Option<String>,
    /// The path after the subresource, with its leading slash, or empty. After `proxy` it is not
    /// decoded.
    pub rest: String,
    /// Whether it is a legacy watch path, such as `/api/v1/watch/namespaces/a/pods`.
    pub watch: bool,
}

impl ResourcePath {
    /// True for a node's Prometheus endpoints. As on a kubelet, `nodes/metrics` suffices to read them, so that a scraper
    /// does not need `nodes/proxy`, which also gives access to every pod's logs and ports.
    pub fn is_node_metrics(&self) -> bool {
        self.group.is_empty()
            && self.resource == "nodes"
            && self.subresource.as_deref() == Some("proxy")
            && matches!(self.rest.as_str(), "/metrics" | "/metrics/resource")
    }

    /// Reads a path; `None` if it names no resource.
    pub fn parse(path: &str) -> Option<Self> {
        let (path, tail) = split_proxy(path);
        // Decode before splitting, as aggregated API servers do. They must see the same resource
        // that was authorized.
        let path = percent_encoding::percent_decode_str(path);
        let path = path.decode_utf8().ok()?;
        let mut parts = path.trim_matches('/').split('/').take(SEGMENTS_MAX);
        let (group, version) = match parts.next()? {
            "api" => ("", parts.next()?),
            "apis" => (parts.next()?, parts.next()?),
            _ => return None,
        };
        let mut rest: Vec<&str> = parts.collect();
        if rest.iter().any(|s| s.is_empty()) {
            return None;
        }
        let watch = rest.first() == Some(&"watch");
        if watch {
            rest.remove(0);
        }
        let own = |s: &str| s.to_owned();
        let base = ResourcePath {
            group: own(group),
            version: own(version),
            rest: own(tail),
            watch,
            ..Self::default()
        };
        let further = |deeper: &[&str]| deeper.iter().fold(own(tail), |path, s| path + "/" + s);
        // `namespaces/NAME/status` is a subresource, but `namespaces/NAME/pods` is a collection.
        Some(match rest.as_slice() {
            [resource] => ResourcePath {
                resource: own(resource),
                ..base
            },
            ["namespaces", name] => ResourcePath {
                resource: own("namespaces"),
                name: Some(own(name)),
                ..base
            },
            [
                "namespaces",
                name,
                sub @ ("status" | "finalize"),
                deeper @ ..,
            ] => ResourcePath {
                resource: own("namespaces"),
                name: Some(own(name)),
                subresource: Some(own(sub)),
                rest: further(deeper),
                ..base
            },
            ["namespaces", namespace, resource, tail @ ..] => ResourcePath {
                namespace: Some(own(namespace)),
                resource: own(resource),
                name: tail.first().map(|s| own(s)),
                subresource: tail.get(1).map(|s| own(s)),
                rest: further(tail.get(2..).unwrap_or_default()),
                ..base
            },
            [resource, name] => ResourcePath {
                resource: own(resource),
                name: Some(own(name)),
                ..base
            },
            [resource, name, sub, deeper @ ..] => ResourcePath {
                resource: own(resource),
                name: Some(own(name)),
                subresource: Some(own(sub)),
                rest: further(deeper),
                ..base
            },
            [] => return None,
        })
    }

    /// Whether the path continues after the subresource. Among built-in subresources, only `proxy`
    /// allows that.
    pub fn goes_on(&self) -> bool {
        !self.rest.is_empty() && self.subresource.as_deref() != Some("proxy")
    }

    /// The actions to authorize for a request with `verb`, in order. All must be allowed.
    pub fn actions<'a>(
        &'a self,
        verb: &'static str,
        query: &'a Query,
    ) -> impl Iterator<Item = Action<'a>> {
        let subresource = self.subresource.as_deref().unwrap_or_default();
        // A Namespace counts as being in itself, so a Role there can grant access to it.
        let itself = (self.group.is_empty() && self.resource == "namespaces")
            .then_some(self.name.as_deref())
            .flatten();
        let action = Action {
            verb,
            group: &self.group,
            resource: &self.resource,
            subresource,
            namespace: self.namespace.as_deref().or(itself).unwrap_or_default(),
            name: match self.name.as_deref() {
                Some(name) => name,
                None if matches!(verb, "list" | "watch") => query.one_name().unwrap_or_default(),
                None => "",
            },
            fields: query.get("fieldSelector").unwrap_or_default(),
            labels: query.get("labelSelector").unwrap_or_default(),
        };
        // A WebSocket is opened with GET but has the effect of a POST (KEP-4006).
        let connects = verb == "get" && CONNECTING.contains(&subresource);
        let also = connects.then_some(Action {
            verb: "create",
            ..action
        });
        std::iter::once(action).chain(also)
    }

    /// The verb for authorization. `None` for a method that no resource supports.
    pub fn verb(&self, method: &http::Method, watch: bool) -> Option<&'static str> {
        Some(match (method.as_str(), &self.name) {
            ("GET" | "HEAD", Some(_)) => "get",
            ("GET" | "HEAD", None) if watch => "watch",
            ("GET" | "HEAD", None) => "list",
            ("POST", _) => "create",
            ("PUT", Some(_)) => "update",
            ("PATCH", Some(_)) => "patch",
            ("DELETE", Some(_)) => "delete",
            ("DELETE", None) => "deletecollection",
            _ => return None,
        })
    }
}

/// Splits a path after the `proxy` subresource. The rest belongs to the proxied request.
fn split_proxy(path: &str) -> (&str, &str) {
    let ends = path.match_indices('/').map(|(at, _)| at).skip(1);
    let ends: Vec<usize> = ends.chain([path.len()]).take(SEGMENTS_MAX).collect();
    let segment = |index: usize| {
        let begin = if index == 0 { 0 } else { *ends.get(index - 1)? };
        path.get(begin + 1..*ends.get(index)?)
    };
    let first = if segment(0) == Some("apis") { 3 } else { 2 };
    let namespaced = segment(first) == Some("namespaces");
    let at = first + if namespaced { 4 } else { 2 };
    match (segment(at), ends.get(at)) {
        (Some("proxy"), Some(end)) => path.split_at(*end),
        _ => (path, ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_follows_proxy_is_kept_as_it_was_sent() {
        for (path, expect) in [
            ("/api/v1/nodes/n/proxy", ("/api/v1/nodes/n/proxy", "")),
            ("/api/v1/nodes/n/proxy/", ("/api/v1/nodes/n/proxy", "/")),
            (
                "/api/v1/namespaces/a/services/https:b:c/proxy/x//%2F/proxy/",
                (
                    "/api/v1/namespaces/a/services/https:b:c/proxy",
                    "/x//%2F/proxy/",
                ),
            ),
            (
                "/api/v1/namespaces/a/proxy/b",
                ("/api/v1/namespaces/a/proxy/b", ""),
            ),
            ("/api/v1/nodes/n/status", ("/api/v1/nodes/n/status", "")),
            ("/api/v1/proxy", ("/api/v1/proxy", "")),
            ("/", ("/", "")),
            ("", ("", "")),
        ] {
            assert_eq!(split_proxy(path), expect);
        }
        let path = ResourcePath::parse("/api/v1/namespaces/a/pods/b/proxy//c").unwrap();
        assert_eq!(path.subresource.as_deref(), Some("proxy"));
        assert_eq!(path.rest, "//c");
    }

    fn check(path: &str, expect: Option<[&str; 6]>) {
        let got = ResourcePath::parse(path).map(|p| {
            [
                p.group,
                p.version,
                p.namespace.unwrap_or_default(),
                p.resource,
                p.name.unwrap_or_default(),
                p.subresource.unwrap_or_default(),
            ]
        });
        assert_eq!(got, expect.map(|e| e.map(str::to_owned)), "{path}");
    }

    #[test]
    fn paths_name_resources() {
        check("/api/v1/pods", Some(["", "v1", "", "pods", "", ""]));
        check(
            "/api/v1/namespaces",
            Some(["", "v1", "", "namespaces", "", ""]),
        );
        check(
            "/api/v1/namespaces/a",
            Some(["", "v1", "", "namespaces", "a", ""]),
        );
        check(
            "/api/v1/namespaces/a/finalize",
            Some(["", "v1", "", "namespaces", "a", "finalize"]),
        );
        check(
            "/api/v1/namespaces/a/pods",
            Some(["", "v1", "a", "pods", "", ""]),
        );
        check(
            "/api/v1/namespaces/a/pods/b/log",
            Some(["", "v1", "a", "pods", "b", "log"]),
        );
        check(
            "/apis/apps/v1/deployments",
            Some(["apps", "v1", "", "deployments", "", ""]),
        );
        check(
            "/api/v1/nodes/n/status",
            Some(["", "v1", "", "nodes", "n", "status"]),
        );
        check(
            "/apis/apps/v1/namespaces/a/deployments/b/scale",
            Some(["apps", "v1", "a", "deployments", "b", "scale"]),
        );
        for path in [
            "/api/v1/namespaces/a/pods/",
            "/api/v1/watch/namespaces/a/pods",
            "/api/v1/watch/namespaces/a/pods/",
        ] {
            check(path, Some(["", "v1", "a", "pods", "", ""]));
        }
        check(
            "/api/v1/nodes%2Fa%2fstatus",
            Some(["", "v1", "", "nodes", "a", "status"]),
        );
        for path in [
            "/",
            "/api",
            "/api/v1",
            "/apis/apps/v1",
            "/api/v1/",
            "/api/v1/watch",
            "/api/v1/namespaces//pods",
            "/x/y/z",
        ] {
            check(path, None);
        }
        check("/api/v1/nodes/%ff", None);
        for (path, expect) in [
            ("/api/v1/namespaces/a/pods/b/log/c/d", "/c/d"),
            ("/api/v1/namespaces/a/status/b", "/b"),
            ("/apis/a/v1/b/c/d/e", "/e"),
            ("/apis/a/v1/b/c/d/", ""),
        ] {
            let path = ResourcePath::parse(path).unwrap();
            assert_eq!(
                (path.rest.as_str(), path.goes_on()),
                (expect, !expect.is_empty())
            );
        }
    }

    #[test]
    fn a_selector_is_narrowed_to_one_object() {
        for (given, expect) in [
            (None, "metadata.name=a"),
            (Some("fieldSelector="), "metadata.name=a"),
            (
                Some("fieldSelector=status.phase=Running"),
                "status.phase=Running,metadata.name=a",
            ),
        ] {
            let mut query = Query::parse(given);
            query.narrow_to("a");
            let selectors: Vec<_> = query
                .all("fieldSelector")
                .filter(|s| !s.is_empty())
                .collect();
            assert_eq!(selectors, [expect], "{given:?}");
        }
    }

    #[test]
    fn flags_and_numbers_are_checked() {
        let query = Query::parse(Some("a=true&b=maybe&c=7&d=-1&e=&f=False&g=0&h"));
        for (name, expect) in [
            ("a", Some(true)),
            ("b", Some(true)),
            ("e", Some(true)),
            ("f", Some(false)),
            ("g", Some(false)),
            ("h", Some(true)),
            ("absent", None),
        ] {
            assert_eq!(query.flag_given(name), expect, "{name}");
            assert_eq!(query.flag(name), expect == Some(true), "{name}");
        }
        assert_eq!(query.number("c").unwrap(), Some(7));
        assert!(query.number("d").is_err());
        assert_eq!(query.integer("d").unwrap(), Some(-1));
        assert_eq!(query.integer("e").unwrap(), None);
        assert!(
            query
                .integer("b")
                .unwrap_err()
                .message
                .contains("\"maybe\"")
        );
    }

    #[test]
    fn durations_are_read_as_go_writes_them() {
        for (text, seconds) in [
            ("32s", Some(32.0)),
            ("1m30s", Some(90.0)),
            ("1.5h", Some(5400.0)),
            ("300ms", Some(0.3)),
            ("5m", Some(300.0)),
            ("0", Some(0.0)),
            ("0s", Some(0.0)),
            ("32", None),
            ("-5s", None),
            ("s", None),
            ("5x", None),
            ("1e9h", None),
            ("9999999999999999999999h", None),
            ("5s5", None),
        ] {
            let expect = seconds.map(Duration::from_secs_f64);
            assert_eq!(go_duration(text), expect, "{text}");
        }
    }
}
