//! Tells a client whether an address leads to the Service that it expects, without calling a pod.

use crate::body::{Body, empty};
use crate::table::Service;
use euston_api::ingress::{SERVICE_HEADER, SERVICE_MATCH, SERVICE_OTHER};
use http::{HeaderValue, Method, Request, Response};
use std::sync::Arc;

/// The response to `OPTIONS *` with [`SERVICE_HEADER`]; `None` for any other request. `find` returns the Service that
/// ordinary requests would reach. Its name and UID are not revealed.
pub(crate) fn respond<B>(
    request: &Request<B>,
    find: impl FnOnce() -> Option<Arc<Service>>,
) -> Option<Response<Body>> {
    if request.method() != Method::OPTIONS || request.uri().path() != "*" {
        return None;
    }
    let uid = request.headers().get(SERVICE_HEADER)?;
    let result = match find() {
        Some(service) if service.def.uid.as_bytes() == uid.as_bytes() => SERVICE_MATCH,
        Some(_) => SERVICE_OTHER,
        None => "none",
    };
    let mut response = Response::new(empty());
    let result = HeaderValue::from_static(result);
    response.headers_mut().insert(SERVICE_HEADER, result);
    Some(response)
}
