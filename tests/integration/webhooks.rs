//! Admission webhooks: external servers that validate and mutate writes.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_apiserver::Options;
use euston_apiserver::audit::{AuditLog, Policy, Rotation};
use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use http::{StatusCode, Uri};
use kube::Client;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::callee::Callee;
use crate::raw::{self, RawResponse};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// The reviews received, with the path of each.
type Seen = Arc<Mutex<Vec<(String, Value)>>>;

/// A server of webhooks, and what it was asked.
struct Hooks {
    server: Callee,
    seen: Seen,
}

async fn hooks() -> Hooks {
    let seen = Seen::default();
    let router = Router::new().fallback(review).with_state(seen.clone());
    Hooks {
        server: Callee::start(router).await,
        seen,
    }
}

async fn review(State(seen): State<Seen>, uri: Uri, Json(review): Json<Value>) -> Response {
    let request = &review["request"];
    let path = uri.path().to_owned();
    seen.lock().await.push((path.clone(), request.clone()));
    let mut response = json!({ "uid": request["uid"], "allowed": true });
    let patch = |patch: Value| json!(STANDARD.encode(patch.to_string()));
    match path.as_str() {
        "/label" => {
            response["patchType"] = json!("JSONPatch");
            response["patch"] = patch(json!([
                { "op": "add", "path": "/metadata/labels", "value": { "by": "hook" } },
            ]));
        }
        "/container" => {
            response["patchType"] = json!("JSONPatch");
            response["patch"] = patch(json!([
                { "op": "add", "path": "/spec/containers/-", "value": { "name": "beside", "image": "beside:v1" } },
            ]));
        }
        "/judge" => {
            let mut objects = [&request["object"], &request["oldObject"]].into_iter();
            if objects.any(|object| object["data"]["no"] == "way")
                || request["operation"] == "CONNECT"
            {
                response["allowed"] = json!(false);
                response["status"] =
                    json!({ "message": "no way", "code": 403, "reason": "Forbidden" });
            }
            response["warnings"] = json!(["looked at"]);
            response["auditAnnotations"] = json!({ "checked": "yes" });
        }
        "/slow" => std::future::pending().await,
        _ => return StatusCode::IM_A_TEAPOT.into_response(),
    }
    Json(json!({ "apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response }))
        .into_response()
}

/// Registers a webhook that is asked about everything that is written of some resources.
async fn register(
    client: &Client,
    sort: &str,
    hooks: &Hooks,
    path: &str,
    more: Value,
) -> RawResponse {
    let name = path.trim_start_matches('/');
    let mut hook = json!({
        "name": format!("{name}.example.com"), "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": { "url": hooks.server.url(path), "caBundle": hooks.server.ca },
        "rules": [{ "operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps", "pods/*"] }],
    });
    for (field, value) in more.as_object().into_iter().flatten() {
        hook[field] = value.clone();
    }
    let kind = format!("{sort}WebhookConfiguration");
    let object = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind,
        "metadata": { "name": name }, "webhooks": [hook],
    });
    let to = format!("{GROUP}/{}s", kind.to_lowercase());
    raw::json(client, "POST", &to, &object).await
}

async fn unregister(client: &Client, sort: &str, name: &str) {
    let path = format!(
        "{GROUP}/{}webhookconfigurations/{name}",
        sort.to_lowercase()
    );
    let gone = raw::send(client, "DELETE", &path, "", "").await;
    assert_eq!(gone.status, 200, "{gone:?}");
}

fn map(name: &str, data: Value) -> Value {
    let mut map = sample("ConfigMap", name);
    map["data"] = data;
    map
}

#[track_caller]
fn check(answer: &RawResponse, status: u16, says: &str) {
    assert_eq!(answer.status.as_u16(), status, "{answer:?}");
    assert!(answer.message().contains(says), "{says}: {answer:?}");
}

#[tokio::test]
async fn webhooks_refuse_and_warn() {
    let (plane, hooks) = (ControlPlane::start().await, hooks().await);
    let client = &plane.client;
    let old = raw::json(client, "POST", MAPS, &map("old", json!({ "no": "way" }))).await;
    check(&old, 201, "");
    let made = register(client, "Validating", &hooks, "/judge", json!({})).await;
    check(&made, 201, "");

    let refusal = "admission webhook \"judge.example.com\" denied the request: no way";
    let refused = raw::json(client, "POST", MAPS, &map("new", json!({ "no": "way" }))).await;
    check(&refused, 403, refusal);
    assert_eq!(refused.reason(), "Forbidden");
    let fine = raw::json(client, "POST", MAPS, &map("new", json!({ "yes": "way" }))).await;
    check(&fine, 201, "");
    assert_eq!(fine.header("warning"), "299 - \"looked at\"");
    let to = format!("{MAPS}/new");
    let changed = raw::json(client, "PATCH", &to, &json!({ "data": { "no": "way" } })).await;
    check(&changed, 403, refusal);
    let deleted = raw::send(client, "DELETE", &format!("{MAPS}/old"), "", "").await;
    check(&deleted, 403, refusal);
    let exec = format!("{PODS}/p/exec?command=sh&stdin=true");
    check(&raw::get(client, &exec).await, 403, refusal);
    let eviction =
        json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "p" } });
    let to = format!("{PODS}/p/eviction");
    check(
        &raw::json(client, "POST", &to, &eviction).await,
        404,
        "not found",
    );

    let mut seen = hooks.seen.lock().await;
    let (_, evicted) = seen.pop().unwrap();
    assert_eq!(evicted["operation"], "CREATE");
    assert_eq!(
        (&evicted["subResource"], &evicted["object"]),
        (&json!("eviction"), &eviction)
    );
    let (_, asked) = seen.last().unwrap();
    let wanted =
        json!({ "apiVersion": "v1", "kind": "PodExecOptions", "stdin": true, "command": ["sh"] });
    assert_eq!(asked["object"], wanted);
    assert_eq!(asked["userInfo"]["groups"][0], "system:masters", "{asked}");
    let (_, deletion) = &seen[seen.len() - 2];
    assert_eq!(deletion["operation"], "DELETE");
    assert_eq!(
        (&deletion["name"], &deletion["namespace"]),
        (&json!("old"), &json!("default"))
    );
    assert_eq!(deletion["object"], Value::Null);
    drop(seen);

    unregister(client, "Validating", "judge").await;
    let free = raw::send(client, "DELETE", &format!("{MAPS}/old"), "", "").await;
    check(&free, 200, "");
}

#[tokio::test]
async fn webhooks_change_what_is_written() {
    let (plane, hooks) = (ControlPlane::start().await, hooks().await);
    let client = &plane.client;
    // Behind a Service that leads out of the cluster: the certificate is for the Service.
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "hooks" },
        "spec": { "type": "ExternalName", "externalName": "localhost" },
    });
    let services = MAPS.replace("configmaps", "services");
    check(
        &raw::json(client, "POST", &services, &service).await,
        201,
        "",
    );
    let to = json!({ "name": "hooks", "namespace": "default", "port": hooks.server.port, "path": "/label" });
    let place = json!({
        "clientConfig": { "caBundle": hooks.server.ca, "service": to },
        "matchConditions": [{ "name": "not-mine", "expression": "object.metadata.name != 'mine'" }],
    });
    let made = register(client, "Mutating", &hooks, "/label", place).await;
    check(&made, 201, "");
    for (name, label) in [("theirs", json!("hook")), ("mine", Value::Null)] {
        let made = raw::json(client, "POST", MAPS, &map(name, json!({}))).await;
        check(&made, 201, "");
        assert_eq!(made.body["metadata"]["labels"]["by"], label, "{made:?}");
    }

    // What was added gets its defaults like everything else.
    let pods = json!({ "rules": [{ "operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"] }] });
    let made = register(client, "Mutating", &hooks, "/container", pods).await;
    check(&made, 201, "");
    let pod = raw::json(client, "POST", PODS, &sample("Pod", "p")).await;
    check(&pod, 201, "");
    let beside = &pod.body["spec"]["containers"][1];
    assert_eq!(beside["name"], "beside", "{pod:?}");
    assert_eq!(beside["terminationMessagePolicy"], "File", "{pod:?}");
}

#[tokio::test]
async fn a_webhook_that_cannot_be_asked_is_as_good_as_its_policy() {
    let (plane, hooks) = (ControlPlane::start().await, hooks().await);
    let client = &plane.client;
    let quick = json!({ "timeoutSeconds": 1 });
    let lenient = json!({ "failurePolicy": "Ignore" });
    let foreign = json!({ "clientConfig": { "url": hooks.server.url("/x") } });
    for (path, more, status, says) in [
        (
            "/slow",
            quick,
            500,
            "?timeout=1s\": context deadline exceeded",
        ),
        (
            "/broken",
            json!({}),
            500,
            "failed calling webhook \"broken.example.com\": failed to call webhook: Post \"https://",
        ),
        ("/lenient", lenient, 201, ""),
        // No public authority has signed its certificate.
        ("/foreign", foreign, 500, "certificate"),
    ] {
        let made = register(client, "Validating", &hooks, path, more).await;
        check(&made, 201, "");
        let name = path.trim_start_matches('/');
        let got = raw::json(client, "POST", MAPS, &map(name, json!({}))).await;
        check(&got, status, says);
        unregister(client, "Validating", name).await;
    }
    let unclear = json!({ "matchConditions": [{ "name": "x", "expression": "object.metadata." }] });
    for sort in ["Validating", "Mutating"] {
        let made = register(client, sort, &hooks, "/unclear", unclear.clone()).await;
        check(
            &made,
            422,
            "webhooks[0].matchConditions[0].expression: Invalid value",
        );
        check(&made, 422, "compilation failed");
    }
    // A webhook cannot block changes to webhooks, so that an administrator cannot be locked out.
    let all = json!({ "rules": [{ "operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"] }] });
    check(
        &register(client, "Validating", &hooks, "/all", all).await,
        201,
        "",
    );
    unregister(client, "Validating", "all").await;
}

#[tokio::test]
async fn a_webhook_sees_objects_in_the_version_that_it_names() {
    let (plane, hooks) = (ControlPlane::start().await, hooks().await);
    let client = &plane.client;
    let rule = |version: &str| {
        json!({ "rules": [{
            "operations": ["CREATE"], "apiGroups": ["autoscaling"], "apiVersions": [version], "resources": ["horizontalpodautoscalers"],
        }] })
    };
    check(
        &register(client, "Mutating", &hooks, "/label", rule("v2")).await,
        201,
        "",
    );
    check(
        &register(client, "Validating", &hooks, "/judge", rule("v1")).await,
        201,
        "",
    );
    let scaler = json!({
        "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": { "name": "a" },
        "spec": {
            "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": "a" },
            "maxReplicas": 3, "targetCPUUtilizationPercentage": 50,
        },
    });
    let to = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
    let made = raw::json(client, "POST", to, &scaler).await;
    check(&made, 201, "");
    assert_eq!(made.body["apiVersion"], "autoscaling/v1");
    assert_eq!(made.body["metadata"]["labels"]["by"], "hook", "{made:?}");
    assert_eq!(made.body["spec"]["targetCPUUtilizationPercentage"], 50);
    let seen = hooks.seen.lock().await;
    for ((_, asked), version, field) in [
        (&seen[0], "v2", "metrics"),
        (&seen[1], "v1", "targetCPUUtilizationPercentage"),
    ] {
        assert_eq!(asked["kind"]["version"], version, "{asked}");
        assert_eq!(asked["resource"]["version"], version, "{asked}");
        assert_eq!(asked["requestKind"]["version"], "v1", "{asked}");
        let object = &asked["object"];
        assert_eq!(object["apiVersion"], format!("autoscaling/{version}"));
        assert!(object["spec"].get(field).is_some(), "{asked}");
    }
}

#[tokio::test]
async fn the_audit_log_has_annotations_of_webhooks_and_requests_cancelled_during_one() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let policy = Policy::parse(Policy::DEFAULT.as_bytes()).unwrap();
    let mut options = Options::default();
    options.audit = Some(AuditLog::open(&log, Rotation::default(), policy).unwrap());
    let (plane, hooks) = (ControlPlane::start_with(None, options).await, hooks().await);
    let client = &plane.client;
    register(client, "Validating", &hooks, "/judge", json!({})).await;
    raw::json(client, "POST", MAPS, &map("a", json!({}))).await;
    register(
        client,
        "Mutating",
        &hooks,
        "/slow",
        json!({ "timeoutSeconds": 30 }),
    )
    .await;
    let called = euston_tests::wait::until("the webhook is called", async || {
        let seen = hooks.seen.lock().await;
        seen.iter()
            .any(|(path, _)| path == "/slow")
            .then_some(())
            .ok_or_else(String::new)
    });
    let second = map("b", json!({}));
    tokio::select! {
        answer = raw::json(client, "POST", MAPS, &second) => panic!("{answer:?}"),
        () = called => {}
    }
    plane.api.flush_audit_log().await;
    let text = std::fs::read_to_string(&log).unwrap();
    let events: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let [_, created, _, cancelled] = &events[..] else {
        panic!("{text}");
    };
    assert_eq!(created["annotations"]["judge.example.com/checked"], "yes");
    assert_eq!(cancelled["objectRef"]["name"], "b");
    assert_eq!(cancelled["responseStatus"]["code"], 504);
}
