//! A client owns the fields that it sent, and none that the server added.

use euston_tests::control_plane::ControlPlane;
use kube::Client;
use serde_json::{Value, json};

use crate::raw::{self, RawResponse};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const MERGE: &str = "application/merge-patch+json";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

#[track_caller]
fn ok(response: RawResponse) -> Value {
    assert!(response.status.is_success(), "{response:?}");
    response.body
}

fn manifest(api_version: &str, kind: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "a"}, "spec": spec})
}

fn pod_spec() -> Value {
    json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "worker:1"}]})
}

fn job() -> Value {
    manifest("batch/v1", "Job", json!({"template": {"spec": pod_spec()}}))
}

/// Creates the object as `kubectl apply` does.
async fn create(client: &Client, collection: &str, manifest: &Value) -> Value {
    let mut object = manifest.clone();
    object["metadata"]["annotations"] = json!({LAST_APPLIED: manifest.to_string()});
    let path = format!("{collection}?fieldManager=kubectl-client-side-apply");
    ok(raw::json(client, "POST", &path, &object).await)
}

/// Gives the creator's fields to the server-side applier, as `kubectl apply --server-side` does.
async fn migrate(client: &Client, collection: &str, created: &Value) {
    let mut entry = created["metadata"]["managedFields"][0].clone();
    (entry["manager"], entry["operation"]) = (json!("kubectl"), json!("Apply"));
    let mut annotation = entry.clone();
    annotation["manager"] = json!("kubectl-last-applied");
    annotation["fieldsV1"] =
        json!({"f:metadata": {"f:annotations": {format!("f:{LAST_APPLIED}"): {}}}});
    let patch = json!({"metadata": {"managedFields": [entry, annotation]}});
    ok(raw::send(
        client,
        "PATCH",
        &format!("{collection}/a"),
        MERGE,
        patch.to_string(),
    )
    .await);
}

async fn apply(client: &Client, collection: &str, manifest: &Value) -> RawResponse {
    let path = format!("{collection}/a?fieldManager=kubectl");
    raw::send(
        client,
        "PATCH",
        &path,
        "application/apply-patch+yaml",
        manifest.to_string(),
    )
    .await
}

#[tokio::test]
async fn the_creator_does_not_own_what_the_server_added() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let class = json!({
        "metadata": {"name": "fast", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "example.com/fast",
    });
    ok(raw::json(
        client,
        "POST",
        "/apis/storage.k8s.io/v1/storageclasses",
        &class,
    )
    .await);
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    for (collection, manifest, added, defaulted) in [
        (
            CLAIMS,
            manifest("v1", "PersistentVolumeClaim", claim),
            "storageClassName",
            "f:volumeMode",
        ),
        (
            "/api/v1/namespaces/default/pods",
            manifest("v1", "Pod", pod_spec()),
            "volumes",
            "f:dnsPolicy",
        ),
        (JOBS, job(), "selector", "f:backoffLimit"),
    ] {
        let created = create(client, collection, &manifest).await;
        let owned = &created["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"];
        assert!(!created["spec"][added].is_null(), "{created}");
        assert!(owned[format!("f:{added}")].is_null(), "{owned}");
        assert!(owned[defaulted].is_object(), "{owned}");

        migrate(client, collection, &created).await;
        let applied = apply(client, collection, &manifest).await;
        assert_eq!(applied.header("warning"), "");
        assert_eq!(ok(applied)["spec"], created["spec"]);
    }
}

#[tokio::test]
async fn an_update_does_not_own_what_admission_added() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let policy = json!({
        "matchConstraints": {"resourceRules": [{
            "apiGroups": ["batch"], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["jobs"],
        }]},
        "reinvocationPolicy": "Never",
        "mutations": [{
            "patchType": "ApplyConfiguration",
            "applyConfiguration": {"expression": "Object{spec: Object.spec{backoffLimit: 2}}"},
        }],
    });
    for (plural, spec) in [
        ("policies", policy),
        ("policybindings", json!({"policyName": "a"})),
    ] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/mutatingadmission{plural}");
        ok(raw::json(
            client,
            "POST",
            &path,
            &json!({"metadata": {"name": "a"}, "spec": spec}),
        )
        .await);
    }
    create(client, JOBS, &job()).await;

    let (path, patch) = (
        format!("{JOBS}/a?fieldManager=editor"),
        r#"{"spec": {"suspend": true}}"#,
    );
    let patched = ok(raw::send(client, "PATCH", &path, MERGE, patch).await);
    assert_eq!(patched["spec"]["backoffLimit"], 2);
    let entries = patched["metadata"]["managedFields"].as_array().unwrap();
    let editor = entries.iter().find(|entry| entry["manager"] == "editor");
    assert_eq!(
        editor.unwrap()["fieldsV1"],
        json!({"f:spec": {"f:suspend": {}}})
    );
}

#[tokio::test]
async fn an_apply_repairs_the_ownership_that_a_release_stored() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let mut manifest = job();
    manifest["spec"]["template"]["spec"]["hostname"] = json!("a");
    let mut created = create(client, JOBS, &manifest).await;
    created["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"]["f:selector"] = json!({});
    migrate(client, JOBS, &created).await;

    // Removing an immutable field that the user wrote remains an error.
    assert_eq!(apply(client, JOBS, &job()).await.status, 422);
    let repaired = apply(client, JOBS, &manifest).await;
    assert!(
        repaired.header("warning").contains("were kept"),
        "{repaired:?}"
    );
    assert_eq!(ok(repaired)["spec"], created["spec"]);
    let repeated = apply(client, JOBS, &manifest).await;
    assert_eq!(
        (repeated.status.as_u16(), repeated.header("warning")),
        (200, "")
    );
    assert_eq!(apply(client, JOBS, &job()).await.status, 422);
}
