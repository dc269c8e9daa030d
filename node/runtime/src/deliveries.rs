//! Tells event deliveries from other requests, and fits them to the pod's release.

use euston_api::release::{DELIVERY_PATHS, Declaration, EVENTS, Kind};
use euston_network::Body;
use euston_network::internal::{
    EVENT_OPTIONS, EventDelivery, EventRole, ExactPaths, strip_client_headers,
};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Request, Uri};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::sync::Arc;

/// `KIND/NAMESPACE/NAME` of the Trigger or PingSource.
static MARK: HeaderName = HeaderName::from_static("euston-delivery");
/// CGI and WSGI read this as the same header.
static MARK_ALIAS: HeaderName = HeaderName::from_static("euston_delivery");

/// Whether a request may have a header that only nodes set. Few have one, so this replaces a lookup for each.
pub(crate) fn has_reserved(headers: &HeaderMap) -> bool {
    headers
        .keys()
        .any(|name| name.as_str().starts_with("euston"))
}

pub(crate) fn unmark(headers: &mut HeaderMap) {
    for name in [&MARK, &MARK_ALIAS, &EVENT_OPTIONS] {
        headers.remove(name);
    }
    strip_client_headers(headers);
}

pub(crate) fn mark(headers: &mut HeaderMap, delivery: &EventDelivery) {
    let (kind, (namespace, name)) = (delivery.kind.name().to_ascii_lowercase(), delivery.source());
    if let Ok(value) = format!("{kind}/{namespace}/{name}").try_into() {
        headers.insert(&MARK, value);
    }
}

/// Where a pod takes events.
pub(crate) struct EventPaths {
    namespace: String,
    /// The subscriptions and schedules of its release, if it lists them.
    declared: Option<Vec<(Kind, String, PathAndQuery)>>,
    protected: ExactPaths,
    /// It usually has a page too, so `GET` and `HEAD` stay allowed.
    protected_root: ExactPaths,
}

impl EventPaths {
    /// `None` if the pod has neither annotation.
    pub(crate) fn of(pod: &ObjectMeta) -> Result<Option<Arc<Self>>, String> {
        let get = |key: &str| pod.annotations.as_ref()?.get(key).map(String::as_str);
        if get(EVENTS).or(get(DELIVERY_PATHS)).is_none() {
            return Ok(None);
        }
        let paths = get(DELIVERY_PATHS).unwrap_or_default().split_whitespace();
        let paths = paths.filter_map(|path| path.split(['?', '#']).next());
        if let Some(path) = paths.clone().find(|path| !path.starts_with('/')) {
            return Err(format!(
                "the annotation {DELIVERY_PATHS} has {path:?}, which is not a path such as /events"
            ));
        }
        let route = |one: Declaration| {
            Some((
                one.kind,
                one.name,
                one.path.as_deref().unwrap_or("/").parse().ok()?,
            ))
        };
        let declared = get(EVENTS).map(Declaration::parse_all).transpose()?;
        Ok(Some(Arc::new(Self {
            namespace: pod.namespace.clone().unwrap_or_default(),
            declared: declared.map(|all| all.into_iter().filter_map(route).collect()),
            protected: ExactPaths::new(paths.clone().filter(|path| *path != "/")),
            protected_root: ExactPaths::new(paths.filter(|path| *path == "/")),
        })))
    }

    pub(crate) fn allows(&self, request: &Request<Body>, delivery: Option<&EventDelivery>) -> bool {
        let path = request.uri().path();
        let is_page = || request.method().is_safe() && !has_event(request.headers());
        delivery.is_some_and(|one| one.source().0 == self.namespace)
            || !(self.protected.cover(path) || self.protected_root.cover(path) && !is_page())
    }

    /// Whether clients may not even read the path.
    pub(crate) fn protects(&self, path: &str) -> bool {
        self.protected.cover(path)
    }

    /// Gives a delivery the path of this pod's release, which may differ from its Trigger's during a rollout. Returns false if
    /// it is for the pods of the previous release.
    pub(crate) fn route(&self, request: &mut Request<Body>, delivery: &EventDelivery) -> bool {
        let (namespace, name) = delivery.source();
        let Some(declared) = self
            .declared
            .as_ref()
            .filter(|_| namespace == self.namespace)
        else {
            return true;
        };
        let found = declared
            .iter()
            .find(|(kind, known, _)| *kind == delivery.kind && known == name);
        match (delivery.role(), found) {
            (Some(EventRole::Outgoing), None) => return false,
            (Some(role), Some((.., path))) if role != EventRole::DeadLetter => {
                let mut parts = request.uri().clone().into_parts();
                parts.path_and_query = Some(path.clone());
                if let Ok(uri) = Uri::from_parts(parts) {
                    *request.uri_mut() = uri;
                }
            }
            _ => {}
        }
        true
    }
}

/// In binary mode, or possibly in its body.
fn has_event(headers: &HeaderMap) -> bool {
    headers
        .keys()
        .any(|name| name.as_str().starts_with("ce-") || name == http::header::CONTENT_TYPE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_client_reaches_no_spelling_of_a_protected_path() {
        let pod = json!({"annotations": {DELIVERY_PATHS: "/jobs/orders?kind=a /"}});
        let paths = EventPaths::of(&serde_json::from_value(pod).unwrap())
            .unwrap()
            .unwrap();
        for (method, path, header, expect) in [
            ("GET", "/jobs/orders", "accept", false),
            ("POST", "/Jobs//%6frders/?a", "accept", false),
            ("POST", "/a/../jobs/orders;b", "accept", false),
            ("POST", "/jobs/orders/42", "accept", true),
            ("POST", "/jobs", "accept", true),
            ("POST", "/", "accept", false),
            ("GET", "/", "ce-id", false),
            ("GET", "/", "accept", true),
        ] {
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header(header, "1");
            let request = request.body(euston_network::empty()).unwrap();
            assert_eq!(paths.allows(&request, None), expect, "{method} {path}");
        }
    }
}
