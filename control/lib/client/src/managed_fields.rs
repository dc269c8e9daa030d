//! A client whose responses omit managed fields.

use http::HeaderValue;
use http::header::ACCEPT;
use kube::api::{Patch, PatchParams};
use kube::client::Body;
use kube::core::Request;
use kube::{Client, Resource};
use serde_json::Value;

/// What kube asks for where it wants whole objects.
const WHOLE: &str = "application/json";

/// An `Accept` for whole objects without `metadata.managedFields` from our own API server, and from any other for whole
/// objects: the form is negotiated as Kubernetes' own forms are, such as a Table.
pub const LEAN: &str =
    "application/json;as=WithoutManagedFields;v=v1;g=euston.dev,application/json";

/// The same client, but objects come without `metadata.managedFields`. Those are often larger than
/// the rest of an object and slower to decode, and a watch of all pods would decode them with every
/// change. Use it for informers: each request goes through one more queue.
#[must_use]
pub fn without_managed_fields(client: &Client) -> Client {
    let (inner, namespace) = (client.clone(), client.default_namespace().to_owned());
    let service = tower::service_fn(move |mut request: http::Request<Body>| {
        let inner = inner.clone();
        // kube's lists and watches of whole objects have no `Accept`.
        let headers = request.headers_mut();
        if headers.get(ACCEPT).is_none_or(|accept| accept == WHOLE) {
            headers.insert(ACCEPT, HeaderValue::from_static(LEAN));
        }
        async move { inner.send(request).await }
    });
    Client::new(service, namespace)
}

/// Patches an object's status like [`kube::Api::patch_status`], but does not decode the response,
/// which would take as long as building the patch.
///
/// # Errors
/// As there.
pub async fn patch_status<K>(
    client: &Client,
    namespace: &str,
    name: &str,
    patch: &Patch<Value>,
) -> Result<(), kube::Error>
where
    K: Resource<DynamicType = ()>,
{
    let mut request = Request::new(K::url_path(&(), Some(namespace)))
        .patch_subresource("status", name, &PatchParams::default(), patch)
        .map_err(kube::Error::BuildRequest)?;
    let accept = HeaderValue::from_static(LEAN);
    request.headers_mut().insert(ACCEPT, accept);
    client.request_text(request).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;
    use std::sync::Arc;

    use http_body_util::Empty;
    use parking_lot::Mutex;

    #[tokio::test]
    async fn whole_objects_are_asked_for_without_owners_and_other_forms_as_they_are() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let server = tower::service_fn({
            let seen = seen.clone();
            move |request: http::Request<Body>| {
                seen.lock().push(request.headers().get(ACCEPT).cloned());
                async { Ok::<_, Infallible>(http::Response::new(Empty::<bytes::Bytes>::new())) }
            }
        });
        let client = without_managed_fields(&Client::new(server, "default"));
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
        for accept in [Some(WHOLE), Some(table), None] {
            let mut request = http::Request::get("/api/v1/pods");
            if let Some(accept) = accept {
                request = request.header(ACCEPT, accept);
            }
            client
                .send(request.body(Body::empty()).unwrap())
                .await
                .unwrap();
        }
        let expect = [LEAN, table, LEAN].map(|v| Some(HeaderValue::from_static(v)));
        assert_eq!(*seen.lock(), expect);
    }
}
