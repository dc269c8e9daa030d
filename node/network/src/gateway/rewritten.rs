//! Keeps a file under the protections of its own path when a site serves it at another, by `_redirects` or as `/a` for `a.html`.
//!
//! The site names the file in its response. The response passes only if the client could have requested the file directly, with
//! no protection other than those that it has passed. Otherwise the client is sent to the file's path.

use super::entry::{Asked, Entry};
use super::path::normalize;
use super::routes::{Found, Routes};
use crate::body::{Body, plain};
use euston_gateway::model::Socket;
use euston_gateway::policy::HttpsOnly;
use euston_site::names::{self, REWRITTEN, SUFFIX};
use http::{HeaderMap, Method, Response, StatusCode, header};
use std::sync::Arc;

/// A request that has passed the protections of its rules.
pub(super) struct Routed<'a> {
    pub(super) routes: &'a Routes,
    pub(super) socket: Socket,
    pub(super) tls: bool,
    pub(super) host: &'a str,
    /// Before the rule's filters.
    pub(super) path: &'a str,
    pub(super) found: &'a Found,
}

impl Routed<'_> {
    pub(super) fn check(&self, mut response: Response<Body>) -> Response<Body> {
        if let Some(suffix) = response.headers_mut().remove(&SUFFIX) {
            let protected = self.restricted_alias(suffix.to_str().unwrap_or_default());
            return protected.map_or(response, |path| redirect(&path));
        }
        let Some((received, file)) = names::rewritten(response.headers()) else {
            return response;
        };
        let Some(file) = public_path(self.path, received, file) else {
            return unpublished();
        };
        let (headers, mut is_published) = (HeaderMap::new(), false);
        for path in names::aliases(&file) {
            let asked = Asked::new(self.host, (path, None), &Method::GET, &headers);
            let direct = self.routes.route(self.socket, self.tls, &asked);
            if asked.is_too_costly() || !rules(&direct).all(|rule| self.has_passed(rule)) {
                return redirect(path);
            }
            is_published |= self.has_same_backend(&direct, path);
        }
        response.headers_mut().remove(&REWRITTEN);
        // A file that this host does not publish may be protected on another.
        if is_published {
            response
        } else {
            unpublished()
        }
    }

    /// Another path of the requested file that is restricted, while the request's is open.
    fn restricted_alias(&self, suffix: &str) -> Option<String> {
        if rules(self.found).any(|own| own.origin().policy.restricts()) {
            return None;
        }
        let (sent, headers) = (normalize(self.path.as_bytes()), HeaderMap::new());
        let file = names::encode(&String::from_utf8_lossy(&sent)) + suffix;
        let is_restricted = |path: &&str| {
            let asked = Asked::new(self.host, (path, None), &Method::GET, &headers);
            let direct = self.routes.route(self.socket, self.tls, &asked);
            // A rule that matches the request too has an exception for it, such as `/login` below `/`.
            rules(&direct).any(|rule| rule.origin().policy.restricts() && !rule.matches(&sent))
                || asked.is_too_costly()
        };
        let mut others = names::aliases(&file).filter(|path| *path != self.path);
        others.find(is_restricted).map(str::to_owned)
    }

    fn has_passed(&self, rule: &Entry) -> bool {
        let policy = &rule.origin().policy;
        let protects = policy.restricts()
            || !policy.rates.is_empty()
            || policy.concurrency.is_some()
            || !self.tls && policy.https_only == HttpsOnly::Always;
        !protects
            || rules(self.found)
                .any(|own| own.namespace() == rule.namespace() && own.origin().policy == *policy)
    }

    fn has_same_backend(&self, direct: &Found, path: &str) -> bool {
        let Some(own) = &self.found.entry else {
            return direct.entry.is_none();
        };
        // `direct` was routed without the headers and the query that such a rule needs.
        if own.specificity() != Default::default() && own.matches(&normalize(path.as_bytes())) {
            return true;
        }
        let mut backends = direct
            .entry
            .iter()
            .flat_map(|entry| &entry.rule.action.backends);
        backends.any(|other| {
            own.rule
                .action
                .backends
                .iter()
                .any(|one| one.target == other.target)
        })
    }
}

fn rules(found: &Found) -> impl Iterator<Item = &Arc<Entry>> {
    found
        .entry
        .iter()
        .chain(&found.canary)
        .chain(&found.restricted)
}

/// The path of a site's `file` at the gateway, whose filters have made `received` of `sent`. `None` if they lead no path to it.
fn public_path(sent: &str, received: &str, file: &str) -> Option<String> {
    let paths = [sent, received, file]
        .map(|path| String::from_utf8_lossy(&normalize(path.as_bytes())).into_owned());
    let [mut outer, mut inner, file] = paths
        .each_ref()
        .map(|path| Vec::from_iter(path.split('/').filter(|segment| !segment.is_empty())));
    while !outer.is_empty() && outer.last() == inner.last() {
        outer.pop();
        inner.pop();
    }
    outer.extend(file.strip_prefix(&inner[..])?);
    Some(names::encode(&format!("/{}", outer.join("/"))))
}

fn unpublished() -> Response<Body> {
    plain(
        StatusCode::FORBIDDEN,
        "the site rewrites this path to a file that no route of this host leads to",
    )
}

fn redirect(path: &str) -> Response<Body> {
    let mut response = plain(
        StatusCode::TEMPORARY_REDIRECT,
        "the file has the protections of its own path",
    );
    response
        .headers_mut()
        .extend(path.try_into().ok().map(|path| (header::LOCATION, path)));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_rewrite_reads_only_what_its_client_could_request_directly() {
        let routes = Routes::default();
        for (index, (host, path, kind, secret)) in [
            ("a", "/", "Prefix", None),
            ("a", "/admin", "Prefix", Some("one")),
            ("a", "/report", "Exact", Some("two")),
            ("a", "/admin/login", "Exact", None),
            ("a", "/page.html", "Exact", Some("one")),
            ("a", "/staff/index.html", "Exact", Some("one")),
            ("b", "/shop", "Prefix", None),
            ("b", "/shop/admin", "Prefix", Some("one")),
        ]
        .into_iter()
        .enumerate()
        {
            let annotations = secret.map(|name| json!({"euston.dev/basic-auth-secret": name}));
            let backend = json!({"service": {"name": "site", "port": {"number": 80}}});
            let ingress = json!({
                "metadata": {"namespace": "shop", "name": index.to_string(), "annotations": annotations},
                "spec": {"rules": [{"host": host, "http": {"paths": [{"path": path, "pathType": kind, "backend": backend}]}}]},
            });
            routes.apply(&serde_json::from_value(ingress).unwrap());
        }
        for (host, path, mark, expected) in [
            ("a", "/x", "/x /index.html", "200"),
            ("a", "/x", "/x /admin/a%20b", "307 /admin/a%20b"),
            ("a", "/x", "/x /report.html.gz", "307 /report"),
            ("a", "/admin/x", "/admin/x /admin/index.html", "200"),
            ("a", "/admin/x", "/admin/x /index.html", "200"),
            ("a", "/admin/x", "/admin/x /report", "307 /report"),
            ("a", "/page", ".html", "307 /page.html"),
            ("a", "/staff/", "index.html", "307 /staff/index.html"),
            ("a", "/admin%2Ehtml", "", "307 /admin"),
            ("a", "/report.gz", "", "307 /report"),
            ("a", "/admin/login", ".html", "200"),
            ("a", "/", "index.html", "200"),
            ("b", "/shop/x", "/x /index.html", "200"),
            ("b", "/shop/%78", "/x /admin/a", "307 /shop/admin/a"),
            ("b", "/shop/x", "/shop/x /admin/a", "403"),
            ("b", "/shop/x", "/public/x /admin/a", "403"),
        ] {
            let mut response = plain(StatusCode::OK, "content");
            response.headers_mut().insert(
                if mark.contains(' ') {
                    &REWRITTEN
                } else {
                    &SUFFIX
                },
                mark.parse().unwrap(),
            );
            let routed = Routed {
                routes: &routes,
                socket: Socket::HTTP,
                tls: false,
                host,
                path,
                found: &routes.get(host, path),
            };
            let (head, _) = routed.check(response).into_parts();
            let location = head
                .headers
                .get(header::LOCATION)
                .map_or("", |to| to.to_str().unwrap());
            assert_eq!(
                format!("{} {location}", head.status.as_u16()).trim(),
                expected,
                "{path}: {mark}"
            );
            assert!(!head.headers.contains_key(&REWRITTEN));
        }
    }
}
