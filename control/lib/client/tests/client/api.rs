//! `Api` against `kube::Api`: both must send the same requests and return the same results.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use euston_client::Api;
use http::{Request, Response};
use http_body_util::Full;
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::client::Body;
use kube::core::PartialObjectMeta;
use parking_lot::Mutex;
use serde_json::{Value, json};

/// A client that records its requests and always receives the same response.
fn client(code: u16, body: &Value) -> (Client, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let (recorded, body) = (requests.clone(), Bytes::from(body.to_string()));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (recorded, body) = (recorded.clone(), body.clone());
        async move {
            let (head, sent) = request.into_parts();
            let sent = sent.collect_bytes().await.expect("a request body");
            let request = (head.method, head.uri, head.headers, sent);
            recorded.lock().push(format!("{request:?}"));
            let response = Response::builder().status(code).body(Full::new(body));
            Ok::<_, Infallible>(response.expect("a valid response"))
        }
    });
    (Client::new(service, "default"), requests)
}

/// Makes the same call with both clients, for several responses. `$adapt` converts kube's result.
macro_rules! check {
    ($kind:ty, $success:expr, |$api:ident| $call:expr) => {
        check!($kind, $success, |$api| $call, |result| result)
    };
    ($kind:ty, $success:expr, |$api:ident| $call:expr, $adapt:expr) => {
        let failure = |code, reason| (code, json!({"kind": "Status", "code": code, "reason": reason}));
        for (code, body) in [(200, $success.clone()), failure(404, "NotFound"), failure(409, "Conflict")] {
            let (client, requests) = client(code, &body);
            let $api = Api::<$kind>::namespaced(client.clone(), "ns");
            let ours = $call;
            let $api = kube::Api::<$kind>::namespaced(client, "ns");
            let theirs = $call.map($adapt);
            assert!(code != 200 || ours.is_ok(), "{ours:?}");
            assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
            let requests = requests.lock();
            assert_eq!(requests[0], requests[1]);
        }
    };
}

fn pod() -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"containers": [{"name": "c"}]}})
}

#[tokio::test]
async fn reads_match_kube() {
    check!(Pod, pod(), |api| api.get("a").await);
    check!(Pod, pod(), |api| api.get_opt("a").await);
    check!(Pod, pod(), |api| api.get_metadata_opt("a").await);
    check!(PartialObjectMeta<Pod>, pod(), |api| api.get("a").await);
    check!(Pod, json!({"spec": {"replicas": 2}}), |api| api
        .get_scale("a")
        .await);
    let params = ListParams::default().labels("app=a").limit(5);
    for items in [json!([pod(), pod()]), Value::Null] {
        let list = json!({"apiVersion": "v1", "kind": "PodList", "metadata": {"continue": "more"}, "items": items});
        check!(Pod, list, |api| api
            .list(&params)
            .await
            .map(|list| (list.metadata, list.items)));
        check!(Pod, list, |api| api
            .list_metadata(&params)
            .await
            .map(|list| list.items));
        check!(PartialObjectMeta<Pod>, list, |api| api
            .list(&params)
            .await
            .map(|list| list.items));
    }
}

#[tokio::test]
async fn writes_match_kube() {
    let object: Pod = serde_json::from_value(pod()).unwrap();
    let post = PostParams {
        dry_run: true,
        field_manager: Some("m".to_owned()),
    };
    check!(Pod, pod(), |api| api.create(&post, &object).await);
    check!(Pod, pod(), |api| api.replace("a", &post, &object).await);
    check!(Pod, pod(), |api| api
        .replace_status("a", &post, &object)
        .await);
    check!(Pod, pod(), |api| api
        .replace_subresource("resize", "a", &post, &object)
        .await);
    check!(Pod, pod(), |api| api
        .create_subresource::<_, Value>("binding", "a", &post, &object)
        .await);
    check!(Pod, json!({}), |api| api
        .replace_scale("a", &post, &Scale::default())
        .await);
    let (params, patch) = (PatchParams::apply("m"), Patch::Apply(pod()));
    check!(Pod, pod(), |api| api.patch("a", &params, &patch).await);
    check!(Pod, pod(), |api| api
        .patch_status("a", &params, &patch)
        .await);
    check!(Pod, pod(), |api| api
        .patch_metadata("a", &params, &patch)
        .await);
    check!(PartialObjectMeta<Pod>, pod(), |api| api
        .patch("a", &params, &patch)
        .await);
}

#[tokio::test]
async fn deletions_match_kube() {
    let (params, selection) = (
        DeleteParams::background(),
        ListParams::default().labels("app=a"),
    );
    let status = json!({"kind": "Status", "status": "Success"});
    for response in [&pod(), &status] {
        check!(
            Pod,
            response,
            |api| api.delete("a", &params).await,
            |either| either.left()
        );
    }
    check!(
        Pod,
        status,
        |api| api.delete_collection(&params, &selection).await,
        drop
    );
}
