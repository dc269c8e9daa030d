//! Pod Security admission, and the validation of a Namespace's policies.

use euston_apiserver::{Options, PodSecurityConfig};
use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use euston_tests::wait::until;
use serde_json::{Value, json};

use crate::every_kind::{every_kind, path};
use crate::raw::{self, RawResponse};

const NAMESPACE: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";
const HOST_PATH: &str = r#"PodSecurity "baseline:latest": hostPath volumes (volume "host")"#;

async fn label(client: &kube::Client, key: &str, value: &str) -> RawResponse {
    let key = format!("pod-security.kubernetes.io/{key}");
    let patch = json!({"metadata": {"labels": {key: value}}});
    raw::json(client, "PATCH", NAMESPACE, &patch).await
}

fn host_pod(name: &str) -> Value {
    let mut pod = sample("Pod", name);
    pod["spec"]["volumes"] = json!([{"name": "host", "hostPath": {"path": "/"}}]);
    pod
}

#[track_caller]
fn warnings(response: &RawResponse) -> Vec<String> {
    assert!(response.status.is_success(), "{response:?}");
    let all = response.headers.get_all("warning").iter();
    let all = all.map(|value| serde_json::from_slice::<String>(&value.as_bytes()[6..]).unwrap());
    all.filter(|text| !text.contains("has no effect")).collect()
}

#[track_caller]
fn check(response: &RawResponse, code: u16, message: &str) {
    assert_eq!(response.status, code, "{response:?}");
    assert!(response.message().contains(message), "{response:?}");
}

#[tokio::test]
async fn the_enforced_level_applies_to_new_pods_and_to_changes_of_their_containers() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    label(client, "warn", "baseline").await;
    for name in ["b", "a"] {
        let created = raw::json(client, "POST", PODS, &host_pod(name)).await;
        assert_eq!(warnings(&created), [format!("would violate {HOST_PATH}")]);
    }
    let existing = [
        r#"existing pods in namespace "default" violate the new PodSecurity enforce level "baseline:latest""#,
        "a (and 1 other pod): hostPath volumes",
    ];
    assert_eq!(
        warnings(&label(client, "enforce", "baseline").await),
        existing
    );
    assert!(warnings(&label(client, "audit", "restricted").await).is_empty());

    let refused = format!("is forbidden: violates {HOST_PATH}");
    check(
        &raw::json(client, "POST", PODS, &host_pod("c")).await,
        403,
        &refused,
    );
    let (apply, url) = (
        "application/apply-patch+yaml",
        format!("{PODS}/c?fieldManager=m"),
    );
    check(
        &raw::send(client, "PATCH", &url, apply, host_pod("c").to_string()).await,
        403,
        &refused,
    );
    assert!(warnings(&raw::json(client, "POST", PODS, &sample("Pod", "c")).await).is_empty());

    let container = &host_pod("a")["spec"]["containers"][0]["name"];
    let debug = |privileged| {
        let container =
            json!({"name": "debug", "image": "a", "securityContext": {"privileged": privileged}});
        json!({"spec": {"ephemeralContainers": [container]}})
    };
    for (target, patch, code) in [
        ("a", json!({"metadata": {"labels": {"a": "b"}}}), 200),
        ("a/status", json!({"status": {"message": "b"}}), 200),
        (
            "a",
            json!({"spec": {"containers": [{"name": container, "image": "other"}]}}),
            403,
        ),
        ("c/ephemeralcontainers", debug(true), 403),
        ("c/ephemeralcontainers", debug(false), 200),
    ] {
        let (url, strategic) = (
            format!("{PODS}/{target}"),
            "application/strategic-merge-patch+json",
        );
        let response = raw::send(client, "PATCH", &url, strategic, patch.to_string()).await;
        check(
            &response,
            code,
            if code == 403 {
                "violates PodSecurity"
            } else {
                ""
            },
        );
    }
}

#[tokio::test]
async fn every_kind_with_a_pod_template_gets_a_warning() {
    let plane = ControlPlane::start().await;
    label(&plane.client, "enforce", "restricted").await;
    let mut warned = Vec::new();
    for (resource, namespaced) in every_kind(&plane.client).await {
        let url = format!("{}?dryRun=All", path(&resource, namespaced, ""));
        let response = raw::json(&plane.client, "POST", &url, &sample(&resource.kind, "a")).await;
        if resource.kind == "Pod" {
            check(&response, 403, "violates PodSecurity");
        } else if warnings(&response).concat().starts_with("would violate") {
            warned.push(resource.kind);
        }
    }
    warned.sort();
    let kinds =
        "CronJob DaemonSet Deployment Job PodTemplate ReplicaSet ReplicationController StatefulSet";
    assert_eq!(warned.join(" "), kinds);
}

#[tokio::test]
async fn defaults_apply_without_a_label_and_exemptions_despite_one() {
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration",
        "plugins": [{"name": "PodSecurity", "configuration": {
            "apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration",
            "defaults": {"enforce": "baseline", "enforce-version": "v1.30"},
            "exemptions": {"namespaces": ["kube-system"]},
        }}],
    });
    let mut options = Options::default();
    let config = PodSecurityConfig::parse(file.to_string().as_bytes(), |_| unreachable!());
    options.pod_security = config.unwrap();
    let plane = ControlPlane::start_with(None, options).await;
    let client = &plane.client;
    let create = async |pods| raw::json(client, "POST", pods, &host_pod("a")).await;
    check(&create(PODS).await, 403, "\"baseline:v1.30\": hostPath");
    label(client, "enforce-version", "latest").await;
    check(&create(PODS).await, 403, HOST_PATH);
    label(client, "enforce", "privileged").await;
    check(&create(PODS).await, 201, "");

    let patch =
        json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
    let patched = raw::json(client, "PATCH", "/api/v1/namespaces/kube-system", &patch).await;
    assert!(warnings(&patched)[0].contains("is exempt from Pod Security"));
    check(
        &create("/api/v1/namespaces/kube-system/pods").await,
        201,
        "",
    );
}

#[tokio::test]
async fn invalid_policies_are_rejected_with_their_field() {
    let plane = ControlPlane::start().await;
    let (list, mode) = ("euston.dev/capabilities", "euston.dev/capabilities-mode");
    for (field, key, value, rule) in [
        (
            "labels",
            "pod-security.kubernetes.io/enforce",
            "strict",
            "must be one of privileged, baseline, restricted",
        ),
        (
            "labels",
            "pod-security.kubernetes.io/warn-version",
            "1.30",
            r#"must be "latest" or "v1.x""#,
        ),
        ("labels", list, "files", "must be an annotation"),
        (
            "annotations",
            list,
            "files,http",
            "list of sockets, outgoing-http, key-value, databases, files, events",
        ),
        ("annotations", mode, "warn", "requires the annotation"),
        (
            "annotations",
            "euston.dev/default-capabilities",
            "files",
            "only on the Namespace kube-system",
        ),
    ] {
        let patch = json!({"metadata": {field: {key: value}}});
        let new = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", field: {key: value}}});
        for (method, url, body) in [
            ("POST", "/api/v1/namespaces", &new),
            ("PATCH", NAMESPACE, &patch),
            ("PATCH", &format!("{NAMESPACE}/status"), &patch),
        ] {
            let response = raw::json(&plane.client, method, url, body).await;
            check(&response, 422, rule);
            assert_eq!(response.fields(), [format!("metadata.{field}[{key}]")]);
        }
    }
}

#[tokio::test]
async fn baseline_forbids_new_endpoints_on_the_node_itself() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    let slice = |name: &str, kind: &str, address: &str| json!({"metadata": {"name": name}, "addressType": kind, "endpoints": [{"addresses": [address]}]});
    check(
        &raw::json(client, "POST", slices, &slice("old", "IPv4", "127.0.0.1")).await,
        201,
        "",
    );
    label(client, "enforce", "baseline").await;
    let patch = json!({"ports": [{"port": 80}]});
    check(
        &raw::json(client, "PATCH", &format!("{slices}/old"), &patch).await,
        200,
        "",
    );
    for (kind, address, code) in [
        ("IPv4", "127.0.0.9", 403),
        ("IPv6", "::ffff:127.0.0.1", 403),
        ("IPv4", "192.0.2.1", 201),
    ] {
        check(
            &raw::json(client, "POST", slices, &slice("new", kind, address)).await,
            code,
            "",
        );
    }
    let endpoints =
        json!({"metadata": {"name": "a"}, "subsets": [{"addresses": [{"ip": "127.0.0.1"}]}]});
    let response = raw::json(
        client,
        "POST",
        &format!("{NAMESPACE}/endpoints"),
        &endpoints,
    )
    .await;
    check(
        &response,
        403,
        "host network (the endpoint 127.0.0.1 is local to each node)",
    );
}

#[tokio::test]
async fn the_manuals_defaults_let_a_plain_pod_meet_restricted() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    label(client, "enforce", "restricted").await;
    let manual = include_str!("../../docs/operations/pod-policies.md");
    let mut blocks = manual.split("```");
    let block = blocks.find(|block| block.contains("kind: MutatingAdmissionPolicy\n"));
    let documents = block.unwrap().trim_start_matches("yaml").split("\n---\n");
    for (document, plural) in documents.zip(["policies", "policybindings"]) {
        let url = format!("/apis/admissionregistration.k8s.io/v1/mutatingadmission{plural}");
        check(
            &raw::send(client, "POST", &url, "application/yaml", document).await,
            201,
            "",
        );
    }
    let url = format!("{PODS}?dryRun=All");
    until("a plain pod is admitted", || async {
        let response = raw::json(client, "POST", &url, &sample("Pod", "a")).await;
        (response.status == 201)
            .then_some(())
            .ok_or(response.message().to_owned())
    })
    .await;
    check(
        &raw::json(client, "POST", &url, &host_pod("a")).await,
        403,
        "hostPath",
    );
}
