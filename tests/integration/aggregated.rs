//! Aggregated API servers, as clients see them through this server.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use euston_apiserver::FrontProxy;
use euston_tests::control_plane::ControlPlane;
use euston_tests::wait::until;
use euston_tls::PeerIdentity;
use http::StatusCode;
use kube::Client;
use kube::discovery::Discovery;
use serde_json::{Value, json};

use crate::callee::Callee;
use crate::raw;

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const METRICS: &str = "/apis/custom.metrics.k8s.io/v1beta2";

/// A metrics adapter that reports the identity of its caller.
async fn answer(request: Request) -> Response {
    let header = |name: &str| {
        let values = request.headers().get_all(name).iter();
        values
            .map(|v| v.to_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let proxy = request.extensions().get::<PeerIdentity>();
    let proxy = proxy.map(|peer| peer.common_name.clone());
    match request.uri().path() {
        METRICS => Json(json!({
            "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "custom.metrics.k8s.io/v1beta2",
            "resources": [{
                "name": "pods/requests", "singularName": "", "namespaced": true, "kind": "MetricValueList", "verbs": ["get"],
            }],
        }))
        .into_response(),
        path if path.starts_with(METRICS) => Json(json!({
            "path": request.uri().path_and_query().unwrap().as_str(), "method": request.method().as_str(), "proxy": proxy,
            "user": header("x-remote-user"), "groups": header("x-remote-group"), "token": header("authorization"),
        }))
        .into_response(),
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Registers the Service `hooks`, which leads out of the cluster, as the server of a metrics API.
async fn register(client: &Client, server: &Callee) {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "hooks" },
        "spec": { "type": "ExternalName", "externalName": "localhost" },
    });
    let made = raw::json(
        client,
        "POST",
        "/api/v1/namespaces/default/services",
        &service,
    )
    .await;
    assert_eq!(made.status, 201, "{made:?}");
    let served = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": { "name": "v1beta2.custom.metrics.k8s.io" },
        "spec": {
            "group": "custom.metrics.k8s.io", "version": "v1beta2", "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": { "name": "hooks", "namespace": "default", "port": server.port }, "caBundle": server.ca,
        },
    });
    let made = raw::json(client, "POST", SERVICES, &served).await;
    assert_eq!(made.status, 201, "{made:?}");
}

async fn condition(client: &Client, name: &str) -> Value {
    let service = raw::get(client, &format!("{SERVICES}/{name}")).await;
    service.body["status"]["conditions"][0].clone()
}

#[tokio::test]
async fn whoever_serves_a_group_is_asked_and_told_who_asks() {
    let server = Callee::start(Router::new().fallback(answer)).await;
    let front_proxy = FrontProxy {
        identity: server
            .authority
            .issue_client(FrontProxy::NAME, &[])
            .unwrap(),
        ca_pem: server.authority.ca_pem().to_owned(),
    };
    let plane = ControlPlane::start_as(Some(front_proxy)).await;
    let client = &plane.client;
    let map = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let map = raw::get(client, map).await;
    assert_eq!(
        map.body["data"]["requestheader-username-headers"], "[\"X-Remote-User\"]",
        "{map:?}"
    );
    assert_eq!(
        map.body["data"]["requestheader-allowed-names"],
        "[\"front-proxy-client\"]"
    );

    register(client, &server).await;
    until("it is available", || async {
        let condition = condition(client, "v1beta2.custom.metrics.k8s.io").await;
        let passed = condition["status"] == "True" && condition["reason"] == "Passed";
        passed.then_some(()).ok_or_else(|| condition.to_string())
    })
    .await;
    let path = format!("{METRICS}/namespaces/default/pods/*/requests?labelSelector=a%3Db");
    let answer = raw::get(client, &path).await;
    assert_eq!(answer.body["path"], path, "{answer:?}");
    assert_eq!(answer.body["user"], json!(["test-admin"]));
    assert_eq!(
        answer.body["groups"],
        json!(["system:masters", "system:authenticated"])
    );
    assert_eq!(answer.body["proxy"], "front-proxy-client");
    assert_eq!(answer.body["token"], json!([]));
    let nobody = plane.api.client("bob", &[]);
    // Neither an unusual method nor a malformed path bypasses authorization.
    for (method, below, expect) in [
        ("GET", "/namespaces/default/pods/*/requests", 403),
        ("GET", "/namespaces/default/pods/a/requests/b/c", 403),
        ("GET", "/namespaces%2Fdefault%2Fpods%2Fa%2Frequests", 403),
        ("GET", "//namespaces/default/pods/a/requests", 404),
        ("PUT", "/namespaces/default/pods", 403),
        ("OPTIONS", "/namespaces/default/pods/a/requests", 403),
    ] {
        let path = format!("{METRICS}{below}");
        let answer = raw::json(&nobody, method, &path, &json!({})).await;
        assert_eq!(answer.status, expect, "{method} {path}: {answer:?}");
    }

    until("discovery tells of it", || async {
        let found = Discovery::new(client.clone())
            .run_aggregated()
            .await
            .unwrap();
        let found = found
            .groups()
            .any(|group| group.name() == "custom.metrics.k8s.io");
        found
            .then_some(())
            .ok_or_else(|| "the group is missing".to_owned())
    })
    .await;
    let groups = raw::get(client, "/apis").await.body["groups"].to_string();
    assert!(groups.contains("custom.metrics.k8s.io/v1beta2"), "{groups}");

    drop(server);
    until("its end is noticed", || async {
        let answer = raw::get(client, &path).await;
        (answer.status == 503)
            .then_some(())
            .ok_or_else(|| format!("{answer:?}"))
    })
    .await;
}

#[tokio::test]
async fn what_this_server_serves_nobody_takes_away() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let of = |name: &str, group: &str| {
        json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": { "name": name },
            "spec": {
                "group": group, "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
                "insecureSkipTLSVerify": true, "service": { "name": "nobody", "namespace": "default" },
            },
        })
    };
    // As a chart for a metrics server does: it replaces the APIService that is there.
    let path = format!("{SERVICES}/v1beta1.metrics.k8s.io");
    let mut mine = of("v1beta1.metrics.k8s.io", "metrics.k8s.io");
    let there = raw::get(client, &path).await;
    mine["metadata"]["resourceVersion"] = there.body["metadata"]["resourceVersion"].clone();
    let replaced = raw::json(client, "PUT", &path, &mine).await;
    assert_eq!(replaced.status, 200, "{replaced:?}");
    let other = of("v1beta1.example.com", "example.com");
    let made = raw::json(client, "POST", SERVICES, &other).await;
    assert_eq!(made.status, 201, "{made:?}");
    for (name, status, reason) in [
        ("v1beta1.metrics.k8s.io", "True", "Local"),
        ("v1beta1.example.com", "False", "ServiceNotFound"),
    ] {
        until(name, || async {
            let condition = condition(client, name).await;
            let told = condition["status"] == status && condition["reason"] == reason;
            told.then_some(()).ok_or_else(|| condition.to_string())
        })
        .await;
    }
    let usage = raw::get(client, "/apis/metrics.k8s.io/v1beta1/nodes").await;
    assert_eq!(usage.status, 200, "{usage:?}");
    let missing = raw::get(client, "/apis/example.com/v1beta1/things").await;
    assert_eq!(
        missing.outcome(),
        (503, "ServiceUnavailable"),
        "{missing:?}"
    );
}
