//! Webhooks, aggregated servers, probes and the proxy reach a pod's socket over TLS.
//!
//! The pods relay their connections to TLS servers of the test, which describe each request in their response.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_tests::wait::until;
use euston_tls::{Authority, ClientAuth, PeerIdentity, ServeLimits, serve, server_config};
use futures::future::join_all;
use http::{Method, StatusCode};
use kube::Client;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;

const TEAM: &str = "/api/v1/namespaces/team";
const GROUP: &str = "/apis/cookies.example.com/v1";

async fn describe(
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    request: Request,
) -> (StatusCode, String) {
    let path = request.uri().path();
    let has_certificate = request.extensions().get::<PeerIdentity>().is_some();
    let text = format!(
        "{:?} {path} certificate={has_certificate} from={from};",
        request.version()
    );
    match path {
        GROUP => {
            let list = json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "cookies.example.com/v1", "resources": []});
            (StatusCode::OK, list.to_string())
        }
        // The API server quotes the body of a failure.
        "/review" => (StatusCode::IM_A_TEAPOT, text),
        _ => (StatusCode::OK, text),
    }
}

/// Starts a server that trusts the clients of `client_ca`, and returns the container of a pod that relays to it.
async fn relay_to_tls(authority: &Authority, name: &str, client_ca: &str, protocol: &str) -> Value {
    let identity = authority.issue_server(name, &[], &[format!("{name}.team.svc")]);
    let config = server_config(client_ca, &identity.unwrap(), ClientAuth::Optional);
    let mut config = Arc::unwrap_or_clone(config.unwrap());
    config.alpn_protocols = vec![protocol.into(), b"http/1.1".to_vec()];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = format!(
        "host.euston.internal:{}",
        listener.local_addr().unwrap().port()
    );
    let (router, limits) = (Router::new().fallback(describe), ServeLimits::default());
    tokio::spawn(serve(
        listener,
        config.into(),
        router,
        limits,
        CancellationToken::new(),
    ));
    json!({"image": "wires:v1", "args": ["relay", "9443", to]})
}

/// The status and the body.
async fn call(client: &Client, method: Method, path: &str, body: &Value) -> String {
    let kind = if method == Method::PATCH {
        "apply-patch+yaml"
    } else {
        "json"
    };
    let request = http::Request::builder().method(method).uri(path);
    let request = request.header("content-type", format!("application/{kind}"));
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let response = client
        .send(request.body(body.into_bytes().into()).unwrap())
        .await
        .unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect_bytes().await.unwrap();
    format!("{status} {}", String::from_utf8_lossy(&body))
}

async fn apply(client: &Client, collection: &str, object: Value) {
    let name = object["metadata"]["name"].as_str().unwrap();
    let path = format!("{collection}/{name}?fieldManager=test");
    let answer = call(client, Method::PATCH, &path, &object).await;
    assert!(answer.starts_with("20"), "{answer}");
}

/// Repeats a call until its response has the text.
async fn expect(client: &Client, method: Method, path: &str, body: Value, text: &str) -> String {
    until(text, || async {
        let answer = call(client, method.clone(), path, &body).await;
        if answer.contains(text) {
            Ok(answer)
        } else {
            Err(answer)
        }
    })
    .await
}

async fn get(client: &Client, path: &str, text: &str) {
    expect(client, Method::GET, path, Value::Null, text).await;
}

async fn create_map(client: &Client, text: &str) -> String {
    let path = format!("{TEAM}/configmaps?dryRun=All");
    expect(
        client,
        Method::POST,
        &path,
        json!({"metadata": {"name": "a"}}),
        text,
    )
    .await
}

/// Points the webhook at a Service, and waits until its call has this result.
async fn review(client: &Client, service: &str, bundle: &str, text: &str) {
    let service = json!({"namespace": "team", "name": service, "path": "/review"});
    let hook = json!({
        "name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": service, "caBundle": STANDARD.encode(bundle)},
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
    });
    let object = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "a"}, "webhooks": [hook]});
    let collection = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    apply(client, collection, object).await;
    create_map(client, text).await;
}

/// The number of connections that some concurrent reviews, and as many later ones, have used.
async fn connections(client: &Client) -> usize {
    let mut answers = join_all((0..4).map(|_| create_map(client, "from="))).await;
    for _ in 0..4 {
        answers.push(create_map(client, "from=").await);
    }
    let sources = answers
        .iter()
        .filter_map(|text| text.split_once("from=")?.1.split(';').next());
    BTreeSet::from_iter(sources).len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_that_serves_tls_is_verified_and_others_keep_http() {
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["wires", "hello"]);
    let mut config = cluster.config().await;
    // Some of the expected responses are 503.
    config.default_retry = false;
    let client = &Client::try_from(config).unwrap();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
    apply(client, "/api/v1/namespaces", namespace).await;
    let published = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let published = expect(client, Method::GET, published, Value::Null, "requestheader").await;
    let published: Value = serde_json::from_str(&published[4..]).unwrap();
    let client_ca = published["data"]["requestheader-client-ca-file"]
        .as_str()
        .unwrap();

    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [own, other] = dirs
        .each_ref()
        .map(|dir| Authority::load_or_create(dir.path()).unwrap());
    let variables = [("PORT", "9443"), ("NAME", "plain text")]
        .map(|(name, value)| json!({"name": name, "value": value}));
    for (name, mut container) in [
        ("two", relay_to_tls(&own, "two", client_ca, "h2").await),
        (
            "one",
            relay_to_tls(&own, "one", client_ca, "http/1.1").await,
        ),
        ("misnamed", relay_to_tls(&own, "two", client_ca, "h2").await),
        (
            "plain",
            json!({"image": "wires:v1", "args": ["web", "0.0.0.0"], "env": variables}),
        ),
        ("handler", json!({"image": "hello:v1"})),
    ] {
        container["name"] = json!("main");
        container["ports"] = json!([{"containerPort": 9443}]);
        container["readinessProbe"] = json!({"httpGet": {"port": 9443, "scheme": "HTTPS"}, "periodSeconds": 1, "timeoutSeconds": 30});
        let metadata = json!({"name": name, "labels": {"app": name}});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}});
        apply(client, &format!("{TEAM}/pods"), pod).await;
        let spec = json!({"selector": {"app": name}, "ports": [{"port": 443, "targetPort": 9443}]});
        let service =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        apply(client, &format!("{TEAM}/services"), service).await;
    }

    let (own, other) = (own.ca_pem(), other.ca_pem());
    review(client, "two", own, "HTTP/2.0 /review certificate=false").await;
    assert_eq!(connections(client).await, 1);
    review(client, "two", other, "invalid peer certificate").await;
    review(client, "one", own, "HTTP/1.1 /review certificate=false").await;
    assert!(connections(client).await <= 5);
    review(
        client,
        "misnamed",
        own,
        "subjectAltName=DNS:misnamed.team.svc",
    )
    .await;
    review(client, "two", "\n", "unable to load root certificates").await;
    review(client, "two", "", "without a caBundle").await;
    // These respond, but not with a review.
    for (service, bundle, text) in [
        ("plain", own, "invalid webhook response"),
        ("handler", own, "no such path: /review"),
        ("plain", "\n", "invalid webhook response"),
    ] {
        review(client, service, bundle, text).await;
    }

    for (target, text) in [
        ("pods/https:two:9443", "200 HTTP/1.1 /a certificate=false"),
        ("services/https:one:443", "200 HTTP/1.1 /a"),
        ("pods/https:plain:9443", "does not serve TLS"),
        ("pods/https:handler:9443", "does not serve TLS"),
        ("pods/https:two:1", "nothing listens there"),
        ("pods/plain:9443", "200 plain text"),
    ] {
        get(client, &format!("{TEAM}/{target}/proxy/a"), text).await;
    }

    let services = "/apis/apiregistration.k8s.io/v1/apiservices";
    let (name, jars) = ("v1.cookies.example.com", format!("{GROUP}/jars"));
    for (trust, path, text) in [
        (
            json!({"caBundle": STANDARD.encode(own)}),
            &jars,
            "jars certificate=true",
        ),
        (
            json!({"caBundle": STANDARD.encode(other)}),
            &format!("{services}/{name}"),
            "invalid peer certificate",
        ),
        (
            json!({"insecureSkipTLSVerify": true}),
            &jars,
            "jars certificate=true",
        ),
    ] {
        let mut spec = json!({"group": "cookies.example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": {"namespace": "team", "name": "two"}});
        spec.as_object_mut()
            .unwrap()
            .extend(trust.as_object().unwrap().clone());
        let object = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": name}, "spec": spec});
        apply(client, services, object).await;
        get(client, path, text).await;
    }

    // The guest has no handler for SIGTERM, so it stops when its connections have closed.
    review(client, "one", own, "HTTP/1.1 /review").await;
    let pod = format!("{TEAM}/pods/one");
    let options = json!({"gracePeriodSeconds": 3600});
    expect(client, Method::DELETE, &pod, options, "deletionTimestamp").await;
    get(client, &pod, "NotFound").await;

    // A policy also ends the connection that is kept.
    review(client, "two", own, "HTTP/2.0 /review").await;
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "closed"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}});
    apply(
        client,
        "/apis/networking.k8s.io/v1/namespaces/team/networkpolicies",
        policy,
    )
    .await;
    create_map(client, "is not allowed").await;
}
