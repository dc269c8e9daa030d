//! Cases in which Euston must respond as kube-apiserver 1.34 does. The expected values come from
//! sending it the same requests.

use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use serde_json::{Value, json};

use crate::raw;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Go's types cannot distinguish these zero values from absent fields. A Go client that writes back
/// what it read would otherwise change the object.
#[tokio::test]
async fn a_zero_that_says_nothing_is_no_change() {
    let plane = ControlPlane::start().await;
    let zeros = json!({ "hostNetwork": false, "hostname": "", "subdomain": "" });
    let with_zeros = |spec: &mut Value| {
        let spec = spec.as_object_mut().unwrap();
        spec.extend(zeros.as_object().unwrap().clone());
        spec["containers"][0]["tty"] = json!(false);
        spec["containers"][0]["workingDir"] = json!("");
    };
    for (path, kind, at) in [
        (PODS, "Pod", "/spec"),
        (DEPLOYMENTS, "Deployment", "/spec/template/spec"),
    ] {
        let made = raw::json(&plane.client, "POST", path, &sample(kind, "a")).await;
        assert_eq!(made.status, 201, "{made:?}");
        let mut again = made.body.clone();
        with_zeros(again.pointer_mut(at).unwrap());
        let one = format!("{path}/a");
        let kept = raw::json(&plane.client, "PUT", &one, &again).await;
        assert_eq!(kept.status, 200, "{kept:?}");
        let version = |of: &Value| of["metadata"]["resourceVersion"].clone();
        assert_eq!(kept.body.pointer(at), made.body.pointer(at));
        assert_eq!(version(&kept.body), version(&made.body), "{kept:?}");
    }
    // The two tolerations that every pod has come back by themselves.
    let mut pod = raw::get(&plane.client, &format!("{PODS}/a")).await.body;
    let had = pod["spec"]["tolerations"].take();
    let kept = raw::json(&plane.client, "PUT", &format!("{PODS}/a"), &pod).await;
    assert_eq!(kept.body["spec"]["tolerations"], had, "{kept:?}");
}

#[tokio::test]
async fn updates_are_refused_and_taken_for_the_same_reasons() {
    let plane = ControlPlane::start().await;
    let one = format!("{MAPS}/a");
    raw::json(&plane.client, "POST", MAPS, &sample("ConfigMap", "a")).await;
    let named = |more: Value| {
        let mut map = sample("ConfigMap", "a");
        json_merge(&mut map["metadata"], &more);
        map
    };
    let patch = "application/json-patch+json";
    let labels = json!([{ "op": "replace", "path": "/metadata/labels", "value": { "a": "b" } }]);
    let hidden = json!([{ "op": "replace", "path": "/metadata/none/a", "value": "b" }]);
    for (method, content_type, body, expect) in [
        (
            "PUT",
            "application/json",
            named(json!({ "resourceVersion": "0" })),
            (200, ""),
        ),
        (
            "PUT",
            "application/json",
            named(json!({ "deletionTimestamp": "2020-01-01T00:00:00Z" })),
            (422, "metadata.deletionTimestamp"),
        ),
        ("PATCH", patch, labels, (200, "")),
        ("PATCH", patch, hidden, (422, "")),
    ] {
        let got = raw::send(&plane.client, method, &one, content_type, body.to_string()).await;
        let field = got.fields().first().copied().unwrap_or_default();
        assert_eq!((got.status.as_u16(), field), expect, "{body}: {got:?}");
    }
    // The name is looked at before the version, which is missing too.
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let other = sample("CustomResourceDefinition", "b");
    let got = raw::json(
        &plane.client,
        "PUT",
        &format!("{path}/as.example.org"),
        &other,
    )
    .await;
    assert_eq!(got.status, 400, "{got:?}");
}

/// Typed clients read what a deletion answers as what the API's description says.
#[tokio::test]
async fn a_deletion_is_answered_with_the_object_or_with_a_status() {
    let plane = ControlPlane::start().await;
    for (path, kind, expect) in [
        (
            "/apis/storage.k8s.io/v1/storageclasses",
            "StorageClass",
            "StorageClass",
        ),
        (
            "/apis/storage.k8s.io/v1/csidrivers",
            "CSIDriver",
            "CSIDriver",
        ),
        (
            "/apis/storage.k8s.io/v1/volumeattachments",
            "VolumeAttachment",
            "VolumeAttachment",
        ),
        (
            "/apis/resource.k8s.io/v1/deviceclasses",
            "DeviceClass",
            "DeviceClass",
        ),
        (
            "/apis/networking.k8s.io/v1/ingressclasses",
            "IngressClass",
            "Status",
        ),
        (MAPS, "ConfigMap", "Status"),
    ] {
        raw::json(&plane.client, "POST", path, &sample(kind, "a")).await;
        let gone = raw::send(&plane.client, "DELETE", &format!("{path}/a"), "", "").await;
        assert_eq!(gone.body["kind"], expect, "{gone:?}");
    }
}

fn json_merge(into: &mut Value, more: &Value) {
    let more = more.as_object().into_iter().flatten();
    for (name, value) in more {
        into[name] = value.clone();
    }
}

#[tokio::test]
async fn who_likes_yaml_gets_it() {
    let plane = ControlPlane::start().await;
    raw::json(&plane.client, "POST", MAPS, &sample("ConfigMap", "a")).await;
    let get = async |path: &str| {
        raw::send_accepting(&plane.client, "GET", path, "", "application/yaml", "").await
    };
    for (path, line) in [
        (format!("{MAPS}/a"), "kind: ConfigMap\n"),
        (MAPS.to_owned(), "kind: ConfigMapList\n"),
    ] {
        let got = get(&path).await;
        assert_eq!(
            (got.status.as_u16(), got.header("content-type")),
            (200, "application/yaml")
        );
        let text = got.body.as_str().unwrap_or_default();
        assert!(text.contains(line), "{text}");
    }
    let watch = get(&format!("{MAPS}?watch=1&timeoutSeconds=1")).await;
    assert_eq!(watch.outcome(), (406, "NotAcceptable"));
}
