//! A patch that does not name a pod's spec takes a shorter path, with the same result.

use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use serde_json::json;

use crate::raw;

const PODS: &str = "/api/v1/namespaces/default/pods";

#[tokio::test]
async fn a_pods_spec_changes_only_with_a_patch_of_the_pod_that_names_it() {
    let plane = ControlPlane::start().await;
    let created = raw::json(&plane.client, "POST", PODS, &sample("Pod", "a")).await;
    let mut spec = created.body["spec"].clone();
    assert!(spec["containers"].is_array(), "{created:?}");
    let kinds = ["merge-patch+json", "strategic-merge-patch+json"];
    for (index, kind) in kinds.into_iter().enumerate() {
        let seconds = 100 - index;
        let deadline = format!(r#"{{"sp\u0065c":{{"activeDeadlineSeconds":{seconds}}}}}"#);
        let label = json!({"metadata": {"labels": {"kind": index.to_string()}}}).to_string();
        let message = json!({"status": {"message": kind}}).to_string();
        for (tail, patch, changes_spec) in [
            ("", &label, false),
            ("/status", &message, false),
            ("/status", &deadline, false),
            ("", &deadline, true),
        ] {
            if changes_spec {
                spec["activeDeadlineSeconds"] = json!(seconds);
            }
            let (url, kind) = (format!("{PODS}/a{tail}"), format!("application/{kind}"));
            let response = raw::send(&plane.client, "PATCH", &url, &kind, patch.clone()).await;
            assert_eq!(response.body["spec"], spec, "{url} {patch}: {response:?}");
        }
        let pod = raw::get(&plane.client, &format!("{PODS}/a")).await.body;
        assert_eq!(pod["metadata"]["labels"]["kind"], index.to_string());
        assert_eq!(pod["status"]["message"], kind);
    }
}
