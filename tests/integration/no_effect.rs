//! Warnings about settings that are stored but have no effect.

use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use serde_json::json;

use crate::every_kind::{every_kind, path};
use crate::raw;

fn warnings(response: &raw::RawResponse) -> Vec<&str> {
    assert!(response.status.is_success(), "{response:?}");
    let all = response.headers.get_all("warning").iter();
    let all = all.map(|value| value.to_str().unwrap());
    all.filter(|text| text.contains("has no effect")).collect()
}

#[tokio::test]
async fn create_patch_and_apply_warn_but_status_updates_do_not() {
    let plane = ControlPlane::start().await;
    let services = "/api/v1/namespaces/default/services";
    let apply = "application/apply-patch+yaml";
    let merge = "application/merge-patch+json";
    for (method, name, tail, content_type, count) in [
        ("POST", "a", "", "application/json", 1),
        ("PATCH", "a", "/a", merge, 1),
        ("PATCH", "b", "/b?fieldManager=m", apply, 1),
        ("PATCH", "b", "/b?fieldManager=m", apply, 1),
        ("PATCH", "a", "/a/status", merge, 0),
    ] {
        let mut service = sample("Service", name);
        service["spec"]["type"] = json!("LoadBalancer");
        service["spec"]["loadBalancerIP"] = json!("192.0.2.1");
        let (url, body) = (format!("{services}{tail}"), service.to_string());
        let response = raw::send(&plane.client, method, &url, content_type, body).await;
        let found = warnings(&response);
        assert_eq!(found.len(), count, "{method} {url}: {found:?}");
        assert!(found.iter().all(|w| w.contains("spec.loadBalancerIP")));
    }
}

#[tokio::test]
async fn defaults_cause_no_warning_and_unused_kinds_do() {
    let plane = ControlPlane::start().await;
    for (resource, namespaced) in every_kind(&plane.client).await {
        let unused = match resource.group.as_str() {
            "resource.k8s.io" => true,
            "storage.k8s.io" => resource.kind != "StorageClass",
            _ => false,
        };
        let url = format!("{}?dryRun=All", path(&resource, namespaced, ""));
        let response = raw::json(&plane.client, "POST", &url, &sample(&resource.kind, "a")).await;
        let found = warnings(&response);
        assert_eq!(found.len(), usize::from(unused), "{url}: {found:?}");
    }
}

#[tokio::test]
async fn only_the_pods_of_built_in_workloads_are_not_warned_about_again() {
    let plane = ControlPlane::start().await;
    let url = "/api/v1/namespaces/default/pods?dryRun=All";
    for (owner, count) in [(None, 1), (Some("apps/v1"), 0), (Some("example.com/v1"), 1)] {
        let mut pod = sample("Pod", "a");
        pod["spec"]["hostPID"] = json!(true);
        let reference = |version| json!([{"apiVersion": version, "kind": "ReplicaSet", "name": "a", "uid": "1", "controller": true}]);
        pod["metadata"]["ownerReferences"] = json!(owner.map(reference));
        let response = raw::json(&plane.client, "POST", url, &pod).await;
        assert_eq!(warnings(&response).len(), count, "{owner:?}");
    }
}
