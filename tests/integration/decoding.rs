//! Request bodies and response forms. The expected values are kube-apiserver 1.34's responses to the same requests.

use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use serde_json::{Value, json};

use crate::every_kind::{every_kind, path};
use crate::raw;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";
const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";

#[tokio::test]
async fn null_is_the_zero_value_in_every_verb() {
    let plane = ControlPlane::start().await;
    let template = |name: &str| {
        json!({
            "apiVersion": "v1", "kind": "PodTemplate",
            "metadata": {"name": name, "labels": {"unset": null}},
            "template": {"spec": {"containers": [{
                "name": "a", "image": "a:v1", "args": ["b", null], "tty": null,
                "resources": {"limits": {"cpu": null}},
                "ports": [{"containerPort": 80, "protocol": null}],
            }]}},
        })
    };
    let replace = |at: &str| json!({"op": "add", "path": at, "value": template("").pointer(at)});
    for (name, method, content_type, exists) in [
        ("create", "POST", JSON, false),
        ("yaml", "POST", YAML, false),
        ("update", "PUT", JSON, true),
        ("json", "PATCH", "application/json-patch+json", true),
        ("merge", "PATCH", MERGE, true),
        ("strategic", "PATCH", STRATEGIC, true),
        ("apply-new", "PATCH", APPLY, false),
        ("apply-old", "PATCH", APPLY, true),
    ] {
        if exists {
            let mut old = template(name);
            old["metadata"]["labels"]["unset"] = json!("x");
            old["template"]["spec"]["containers"][0]["args"] = json!([]);
            let created = raw::json(&plane.client, "POST", TEMPLATES, &old).await;
            assert_eq!(created.status, 201, "{created:?}");
        }
        let body = match name {
            "json" => json!([replace("/template"), replace("/metadata/labels")]),
            _ => template(name),
        };
        let url = match (method, content_type) {
            ("POST", _) => TEMPLATES.to_owned(),
            (_, APPLY) => format!("{TEMPLATES}/{name}?fieldManager=m&force=true"),
            _ => format!("{TEMPLATES}/{name}"),
        };
        let send = || raw::send(&plane.client, method, &url, content_type, body.to_string());
        let written = send().await;
        assert!(written.status.is_success(), "{name}: {written:?}");
        let container = &written.body["template"]["spec"]["containers"][0];
        assert_eq!(container["args"], json!(["b", ""]), "{name}");
        let ports = json!([{"containerPort": 80, "protocol": "TCP"}]);
        assert_eq!(container["ports"], ports, "{name}");
        // In a merge patch, null removes a key.
        let label = (![MERGE, STRATEGIC].contains(&content_type)).then_some("");
        let labels = &written.body["metadata"]["labels"];
        assert_eq!(labels["unset"].as_str(), label, "{name}");
        let limit = container["resources"]["limits"]["cpu"].as_str();
        assert_eq!(limit, label.map(|_| "0"), "{name}");
        if content_type == APPLY {
            assert_eq!(send().await.body, written.body, "{name}");
        }
    }
}

#[tokio::test]
async fn a_yaml_body_is_yaml_1_1_in_utf_8_or_utf_16() {
    let plane = ControlPlane::start().await;
    let text = "metadata: {name: a}\ntemplate:\n  spec:\n    volumes: [{name: a, secret: {secretName: a, defaultMode: 0400}}]\n    containers:\n    - image: a:v1\n      name: a\n      workingDir: |\n        /é";
    let utf16 = format!("\u{feff}{text}");
    let utf16 = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for body in [text.as_bytes().to_vec(), utf16] {
        let url = format!("{TEMPLATES}?dryRun=All");
        let created = raw::send(&plane.client, "POST", &url, YAML, body).await;
        let spec = &created.body["template"]["spec"];
        let mode = &spec["volumes"][0]["secret"]["defaultMode"];
        assert_eq!(mode, 256, "{created:?}");
        assert_eq!(spec["containers"][0]["workingDir"], "/é");
    }
}

#[tokio::test]
async fn a_duplicate_key_is_an_error_only_in_strict_mode() {
    let plane = ControlPlane::start().await;
    raw::json(&plane.client, "POST", MAPS, &sample("ConfigMap", "old")).await;
    let yaml = |name: &str| format!("metadata: {{name: {name}}}\ndata:\n  a: '1'\n  a: '2'");
    let patch = r#"{"data":{"a":"1","a":"2"}}"#.to_owned();
    for (method, tail, content_type, body, finding) in [
        ("POST", "", YAML, yaml("new"), "line 4: key"),
        ("PUT", "/old", YAML, yaml("old"), "line 4: key"),
        ("PATCH", "/old", MERGE, patch.clone(), "duplicate field"),
        ("PATCH", "/old", STRATEGIC, patch, "duplicate field"),
    ] {
        for validation in ["", "Ignore", "Strict"] {
            let url = format!("{MAPS}{tail}?dryRun=All&fieldValidation={validation}");
            let got = raw::send(&plane.client, method, &url, content_type, body.clone()).await;
            if validation == "Strict" {
                assert_eq!(got.status, 400, "{got:?}");
                assert!(got.message().contains(finding), "{got:?}");
            } else {
                assert_eq!(got.body["data"]["a"], "2", "{got:?}");
                let warned = got.header("warning").contains(finding);
                assert_eq!(warned, validation.is_empty(), "{got:?}");
            }
        }
    }
}

#[tokio::test]
async fn the_namespace_of_a_cluster_scoped_object_is_dropped() {
    let plane = ControlPlane::start().await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    for (method, name, tail, content_type) in [
        ("POST", "a", "", JSON),
        ("PUT", "a", "/a", JSON),
        ("PATCH", "a", "/a", MERGE),
        ("PATCH", "a", "/a?fieldManager=m", APPLY),
        ("PATCH", "b", "/b?fieldManager=m", APPLY),
    ] {
        let mut role = sample("ClusterRole", name);
        role["metadata"]["namespace"] = json!("absent");
        let url = format!("{roles}{tail}");
        let got = raw::send(&plane.client, method, &url, content_type, role.to_string()).await;
        assert!(got.status.is_success(), "{method} {url}: {got:?}");
        assert_eq!(got.body["metadata"].get("namespace"), None);
    }
}

#[tokio::test]
async fn tables_and_metadata_are_served_as_v1beta1() {
    let plane = ControlPlane::start().await;
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let deployment = sample("Deployment", "a");
    raw::json(&plane.client, "POST", deployments, &deployment).await;
    let watch = "?watch=true&timeoutSeconds=1";
    for (form, tail, root, nested) in [
        ("Table", "", "", "/rows/0/object"),
        ("Table", "/a", "", "/rows/0/object"),
        ("Table", "/a/scale", "", "/rows/0/object"),
        ("Table", watch, "/object", "/object/rows/0/object"),
        ("PartialObjectMetadataList", "", "", "/items/0"),
        ("PartialObjectMetadata", "/a", "", ""),
        ("PartialObjectMetadata", watch, "/object", "/object"),
    ] {
        let accept = format!("{JSON};as={form};v=v1beta1;g=meta.k8s.io");
        let url = format!("{deployments}{tail}");
        let body = &raw::events(&plane.client, &url, &accept).await[0];
        assert_eq!(body.pointer(root).unwrap()["kind"], form, "{url}");
        for at in [root, nested] {
            let version = &body.pointer(at).unwrap()["apiVersion"];
            assert_eq!(version, "meta.k8s.io/v1beta1", "{url} {body}");
        }
    }
}

/// Generated clients reject a response that lacks a field which their version of the API requires.
#[tokio::test]
async fn every_status_has_the_fields_that_kubernetes_never_omits() {
    let plane = ControlPlane::start().await;
    let mut checked = 0;
    for (resource, namespaced) in every_kind(&plane.client).await {
        let zeros = match resource.kind.as_str() {
            "PodDisruptionBudget" => {
                json!({"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0})
            }
            "StatefulSet" => json!({"replicas": 0, "availableReplicas": 0}),
            "ReplicaSet" | "ReplicationController" => json!({"replicas": 0}),
            "DaemonSet" => {
                json!({"currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0})
            }
            "HorizontalPodAutoscaler" => json!({"desiredReplicas": 0}),
            "Service" | "Ingress" => json!({"loadBalancer": {}}),
            "VolumeAttachment" => json!({"attached": false}),
            "Node" | "Deployment" | "Job" | "CronJob" | "ResourceQuota" => json!({}),
            _ => continue,
        };
        let (all, object) = (path(&resource, namespaced, ""), sample(&resource.kind, "a"));
        let created = raw::json(&plane.client, "POST", &all, &object).await;
        let url = format!("{all}/a/status");
        let cleared = raw::json(&plane.client, "PATCH", &url, &json!({"status": null})).await;
        for response in [created, cleared] {
            let status: &Value = &response.body["status"];
            assert!(status.is_object(), "{url}: {response:?}");
            for (field, zero) in zeros.as_object().unwrap() {
                assert_eq!(&status[field], zero, "{url}: {field}");
            }
        }
        checked += 1;
    }
    assert_eq!(checked, 14);
}

#[tokio::test]
async fn openapi_v2_of_a_schemaless_definition_is_a_bare_object() {
    let plane = ControlPlane::start().await;
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({"metadata": {"name": "ovens.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "ovens", "kind": "Oven"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
    }});
    let url = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    raw::json(&plane.client, "POST", url, &definition).await;
    let published = async {
        loop {
            let mut document = raw::get(&plane.client, "/openapi/v2").await.body;
            if let Some(found) = document["definitions"].get_mut("com.example.v1.Oven") {
                return found.take();
            }
            tokio::task::yield_now().await;
        }
    };
    let published = tokio::time::timeout(euston_tests::wait::PATIENCE, published).await;
    let kinds = json!([{"group": "example.com", "kind": "Oven", "version": "v1"}]);
    let expect = json!({"type": "object", "x-kubernetes-group-version-kind": kinds});
    assert_eq!(published.unwrap(), expect);
}
