//! Custom resources in versions that only a webhook can turn into each other.

use std::pin::pin;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use euston_tests::control_plane::ControlPlane;
use euston_tests::wait::until;
use futures::TryStreamExt;
use http::Uri;
use kube::Client;
use kube::api::{Api, WatchEvent, WatchParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::callee::Callee;
use crate::raw::{self, RawResponse};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The number of objects in each conversion request.
type BatchSizes = Arc<Mutex<Vec<usize>>>;

/// Doors that have `address` in v1, and `host` and `port` in v2.
async fn convert(State(asked): State<BatchSizes>, uri: Uri, Json(review): Json<Value>) -> Response {
    let request = &review["request"];
    let objects = request["objects"].as_array().unwrap();
    asked.lock().await.push(objects.len());
    let into = &request["desiredAPIVersion"];
    let convert = |object: &Value| {
        let mut object = object.clone();
        assert_ne!(object["apiVersion"], *into);
        object["apiVersion"] = into.clone();
        let spec = &object["spec"];
        object["spec"] = if into == "example.org/v2" {
            let (host, port) = spec["address"].as_str().unwrap().split_once(':').unwrap();
            json!({ "host": host, "port": port })
        } else {
            let text = |field: &str| spec[field].as_str().unwrap().to_owned();
            json!({ "address": format!("{}:{}", text("host"), text("port")) })
        };
        object
    };
    let response = match uri.path() {
        "/convert" => json!({
            "uid": request["uid"], "result": { "status": "Success" },
            "convertedObjects": objects.iter().map(convert).collect::<Vec<_>>(),
        }),
        _ => {
            json!({ "uid": request["uid"], "result": { "status": "Failure", "message": "no way" } })
        }
    };
    Json(json!({ "apiVersion": review["apiVersion"], "kind": "ConversionReview", "response": response }))
        .into_response()
}

fn definition(server: &Callee, path: &str) -> Value {
    let version = |name: &str, storage: bool, fields: &[&str]| {
        let fields = fields
            .iter()
            .map(|field| ((*field).to_owned(), json!({ "type": "string" })));
        let spec =
            json!({ "type": "object", "properties": fields.collect::<serde_json::Map<_, _>>() });
        json!({
            "name": name, "served": true, "storage": storage,
            "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } },
        })
    };
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "doors.example.org" },
        "spec": {
            "group": "example.org", "scope": "Namespaced", "names": { "plural": "doors", "kind": "Door" },
            "versions": [version("v1", true, &["address"]), version("v2", false, &["host", "port"])],
            "conversion": { "strategy": "Webhook", "webhook": {
                "clientConfig": { "url": server.url(path), "caBundle": server.ca }, "conversionReviewVersions": ["v1"],
            } },
        },
    })
}

async fn define(client: &Client, definition: &Value) {
    let made = raw::json(client, "POST", DEFINITIONS, definition).await;
    assert_eq!(made.status, 201, "{made:?}");
    until("the objects are served", || async {
        let answer = raw::get(client, &doors("v1", "")).await;
        answer
            .status
            .is_success()
            .then_some(())
            .ok_or_else(|| answer.status.to_string())
    })
    .await;
}

fn doors(version: &str, rest: &str) -> String {
    format!("/apis/example.org/{version}/namespaces/default/doors{rest}")
}

async fn post(client: &Client, version: &str, name: &str, spec: Value) -> RawResponse {
    let door = json!({
        "apiVersion": format!("example.org/{version}"), "kind": "Door", "metadata": { "name": name }, "spec": spec,
    });
    raw::json(client, "POST", &doors(version, ""), &door).await
}

#[track_caller]
fn check(answer: &RawResponse, version: &str, spec: Value) {
    assert!(answer.status.is_success(), "{answer:?}");
    let expect = (json!(format!("example.org/{version}")), spec);
    let got = (
        answer.body["apiVersion"].clone(),
        answer.body["spec"].clone(),
    );
    assert_eq!(got, expect, "{answer:?}");
}

#[tokio::test]
async fn a_webhook_converts_what_is_read_written_and_watched() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let asked = BatchSizes::default();
    let router = Router::new().fallback(convert).with_state(asked.clone());
    let server = Callee::start(router).await;
    define(client, &definition(&server, "/convert")).await;

    let a = post(client, "v1", "a", json!({ "address": "x:1" })).await;
    check(&a, "v1", json!({ "address": "x:1" }));
    assert!(asked.lock().await.is_empty());
    let b = post(client, "v2", "b", json!({ "host": "y", "port": "2" })).await;
    check(&b, "v2", json!({ "host": "y", "port": "2" }));
    let b = raw::get(client, &doors("v1", "/b")).await;
    check(&b, "v1", json!({ "address": "y:2" }));
    assert_eq!(
        b.body["metadata"]["managedFields"][0]["apiVersion"],
        "example.org/v2"
    );

    // All objects that were not converted yet go in one request, and only once.
    asked.lock().await.clear();
    for _ in 0..2 {
        let all = raw::get(client, &doors("v2", "")).await;
        assert_eq!(all.names(), ["a", "b"], "{all:?}");
        assert_eq!(
            all.body["items"][0]["spec"],
            json!({ "host": "x", "port": "1" })
        );
        assert_eq!(*asked.lock().await, [2]);
    }
    let since =
        raw::get(client, &doors("v2", "")).await.body["metadata"]["resourceVersion"].clone();
    let changed = raw::json(
        client,
        "PATCH",
        &doors("v2", "/a"),
        &json!({ "spec": { "port": "3" } }),
    )
    .await;
    check(&changed, "v2", json!({ "host": "x", "port": "3" }));
    let a = raw::get(client, &doors("v1", "/a")).await;
    check(&a, "v1", json!({ "address": "x:3" }));

    let kind = ApiResource::from_gvk_with_plural(
        &GroupVersionKind::gvk("example.org", "v2", "Door"),
        "doors",
    );
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), "default", &kind);
    let watch = api
        .watch(&WatchParams::default(), since.as_str().unwrap())
        .await
        .unwrap();
    let mut watch = pin!(watch);
    match watch.try_next().await.unwrap() {
        Some(WatchEvent::Modified(door)) => assert_eq!(door.data["spec"]["port"], "3", "{door:?}"),
        other => panic!("{other:?}"),
    }

    // From now on they are stored in v2; each is rewritten with its next write, whatever that changes.
    store_in_v2(client).await;
    let old = raw::get(client, &doors("v1", "/a")).await;
    until("it is stored anew", || async {
        let again = raw::json(client, "PUT", &doors("v1", "/a"), &old.body).await;
        check(&again, "v1", json!({ "address": "x:3" }));
        let (old, new) = (&old.body["metadata"], &again.body["metadata"]);
        (old["resourceVersion"] != new["resourceVersion"])
            .then_some(())
            .ok_or_else(|| "nothing was written".to_owned())
    })
    .await;
}

#[tokio::test]
async fn what_cannot_be_converted_can_be_deleted() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let router = Router::new()
        .fallback(convert)
        .with_state(BatchSizes::default());
    let server = Callee::start(router).await;
    define(client, &definition(&server, "/refuse")).await;
    let made = post(client, "v1", "a", json!({ "address": "x:1" })).await;
    check(&made, "v1", json!({ "address": "x:1" }));

    let why = "conversion webhook for example.org/v1, Kind=Door failed: no way";
    for path in [
        doors("v2", "/a"),
        doors("v2", ""),
        doors("v2", "?fieldSelector=metadata.name%3Da"),
    ] {
        let refused = raw::get(client, &path).await;
        assert_eq!(refused.status, 500, "{refused:?}");
        assert!(refused.message().contains(why), "{refused:?}");
    }
    let refused = post(client, "v2", "b", json!({ "host": "y", "port": "2" })).await;
    assert!(
        refused.message().contains(&why.replace("v1", "v2")),
        "{refused:?}"
    );
    let accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    let metadata = raw::send_accepting(client, "GET", &doors("v2", ""), "", accept, "").await;
    assert_eq!(metadata.names(), ["a"], "{metadata:?}");
    let gone = raw::send(client, "DELETE", &doors("v2", "/a"), "", "").await;
    assert_eq!(gone.status, 200, "{gone:?}");
}

#[tokio::test]
async fn after_a_migration_nobody_has_to_convert() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    plane.spawn_controllers(stop);
    let router = Router::new()
        .fallback(convert)
        .with_state(BatchSizes::default());
    let server = Callee::start(router).await;
    define(client, &definition(&server, "/convert")).await;
    for name in ["a", "b"] {
        let made = post(client, "v1", name, json!({ "address": "x:1" })).await;
        check(&made, "v1", json!({ "address": "x:1" }));
    }
    store_in_v2(client).await;

    let migration = json!({
        "apiVersion": "storagemigration.k8s.io/v1", "kind": "StorageVersionMigration",
        "metadata": { "name": "doors" }, "spec": { "resource": { "group": "example.org", "resource": "doors" } },
    });
    let migrations = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    let made = raw::json(client, "POST", migrations, &migration).await;
    assert_eq!(made.status, 201, "{made:?}");
    until("it has succeeded", || async {
        let status = raw::get(client, &format!("{migrations}/doors")).await.body["status"].clone();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let done = conditions.any(|c| c["type"] == "Succeeded" && c["status"] == "True");
        done.then_some(()).ok_or_else(|| status.to_string())
    })
    .await;
    let definition = raw::get(client, &format!("{DEFINITIONS}/doors.example.org")).await;
    assert_eq!(
        definition.body["status"]["storedVersions"],
        json!(["v2"]),
        "{definition:?}"
    );
    drop(server);
    let all = raw::get(client, &doors("v2", "")).await;
    assert_eq!(
        all.body["items"][1]["spec"],
        json!({ "host": "x", "port": "1" }),
        "{all:?}"
    );
}

/// Has objects stored in v2 from now on.
async fn store_in_v2(client: &Client) {
    let path = format!("{DEFINITIONS}/doors.example.org");
    let mut new = raw::get(client, &path).await.body;
    new["spec"]["versions"][0]["storage"] = json!(false);
    new["spec"]["versions"][1]["storage"] = json!(true);
    let new = raw::json(client, "PUT", &path, &new).await;
    let stored = &new.body["status"]["storedVersions"];
    assert_eq!(*stored, json!(["v1", "v2"]), "{new:?}");
}
