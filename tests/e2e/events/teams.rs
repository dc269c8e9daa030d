//! Policies and traces on the way of an event, between two nodes.

use std::io::ErrorKind;
use std::net::TcpListener;

use axum::response::IntoResponse;
use euston_tests::wait::until;
use http::StatusCode;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::harness::events::*;
use crate::telemetry::collector::Collector;

/// Two nodes, and the namespaces `shop` and `other`, each with the Broker `default`.
async fn start(env: &[(&str, &str)]) -> (Cluster, kube::Client) {
    let cluster = Cluster::start_with_env(&["--nodes", "2"], env);
    cluster.push_guests(&["relay"]);
    let client = cluster.client().await;
    for name in ["shop", "other"] {
        apply(&client, namespace(name)).await;
        apply_ready(&client, broker(name, "default")).await;
    }
    (cluster, client)
}

/// A subscriber in `shop` that forwards to the Service `sink`.
async fn worker(client: &kube::Client, name: &str, node: &str) {
    let [mut deployment, service] = relay_objects("shop", name, Some("http://sink"));
    deployment["spec"]["template"]["spec"]["nodeSelector"] =
        json!({"kubernetes.io/hostname": node});
    apply(client, service).await;
    let deployment = path(&apply(client, deployment).await);
    until_object(client, &deployment, |found| {
        found["status"]["availableReplicas"] == 1
    })
    .await;
}

/// A Trigger for the type `name`. It retries for as long as a test runs.
async fn subscribe(client: &kube::Client, namespace: &str, name: &str, uri: &str) -> String {
    let mut trigger = trigger(namespace, name, "");
    trigger["spec"]["subscriber"] = json!({"uri": uri});
    trigger["spec"]["filter"] = json!({"attributes": {"type": name}});
    trigger["spec"]["delivery"] =
        json!({"retry": 1000, "backoffPolicy": "linear", "backoffDelay": "PT0.3S"});
    path(&apply_ready(client, trigger).await)
}

async fn until_error(client: &kube::Client, trigger: &str, part: &str) {
    until_object(client, trigger, |trigger| {
        let error = trigger["status"]["queue"]["lastError"].as_str();
        error.is_some_and(|error| error.contains(part))
    })
    .await;
}

/// Publishes to the Broker of `namespace` until the response contains `part`.
async fn until_response(producer: &Producer, namespace: &str, status: u16, part: &str) {
    until(&format!("the response is {status} {part}"), || async {
        let (url, fields) = (broker_url(namespace, "default"), event("probe", "probe"));
        let response = producer.post(&url, &fields, "").await;
        let is_expected = response.0 == status && response.1.contains(part);
        is_expected.then_some(()).ok_or(format!("{response:?}"))
    })
    .await;
}

fn policy(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"namespace": "shop", "name": name}, "spec": spec})
}

fn pods(label: &str, value: &str) -> Value {
    json!({"matchLabels": {label: value}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_apply_to_publishing_and_to_deliveries() {
    let (_cluster, client) = start(&[]).await;
    let client = &client;
    let sink = Sink::start(client, "shop", "sink").await;
    let (shop, other, (), ()) = tokio::join!(
        Producer::start(client, "shop", "127.0.0.1"),
        Producer::start(client, "other", "127.0.0.1"),
        worker(client, "one", "node-1"),
        worker(client, "two", "node-2"),
    );
    until_response(&other, "shop", 403, "other").await;

    let role = |role| pods("eventing.knative.dev/brokerRole", role);
    let closed = json!({"podSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["one", "two"]}]}});
    apply(client, policy("workers", closed.clone())).await;
    let mut triggers = Vec::new();
    for name in ["one", "two"] {
        let uri = format!("http://{name}.shop");
        until("the policy is in force", || async {
            let (_, text) = other.post(&uri, &event("probe", "probe"), "").await;
            text.contains("Denied").then_some(()).ok_or(text)
        })
        .await;
        for (namespace, producer) in [("shop", &shop), ("other", &other)] {
            triggers.push(subscribe(client, namespace, name, &uri).await);
            producer
                .send(&format!("{namespace}-{name}"), name, "")
                .await;
        }
    }
    for trigger in &triggers {
        until_error(client, trigger, "ingress of pod shop/").await;
    }
    let mut open = closed;
    open["ingress"] = json!([{"from": [{"podSelector": role("filter")}]}]);
    apply(client, policy("workers", open)).await;
    sink.wait_for_id("shop-one").await;
    sink.wait_for_id("shop-two").await;

    let egress = |to: Value| json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": to});
    apply(client, policy("egress", egress(json!([])))).await;
    until_response(&shop, "shop", 502, "Denied").await;
    let to_brokers = json!([{"to": [{"podSelector": role("ingress")}], "ports": [{"port": 80}]}]);
    let egress = path(&apply(client, policy("egress", egress(to_brokers))).await);
    until_response(&shop, "shop", 202, "").await;
    shop.send("held", "one", "").await;
    until_error(client, &triggers[0], "egress of pod shop/trigger:one").await;
    delete(client, &egress).await;
    sink.wait_for_id("held").await;

    let mut limited = namespace("other");
    limited["metadata"]["annotations"] = json!({"euston.dev/capabilities": "outgoing-http,files"});
    apply(client, limited).await;
    until_response(&other, "other", 403, "does not allow events").await;
    until_error(client, &triggers[1], "does not allow events").await;
    assert!(!sink.ids().iter().any(|id| id.starts_with("other-")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trigger_reaches_only_what_a_pod_could_and_continues_the_trace() {
    let collector = Collector::start().await;
    let (_cluster, client) = start(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b"),
        ("OTEL_TRACES_SAMPLER", "parentbased_always_off"),
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
    ])
    .await;
    let client = &client;
    let sink = Sink::start(client, "shop", "sink").await;
    let (shop, ()) = tokio::join!(
        Producer::start(client, "shop", "127.0.0.1"),
        worker(client, "worker", "node-2")
    );

    let private = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = private.local_addr().unwrap().port();
    let location = [("location", format!("http://127.0.0.1:{port}/"))];
    let redirect = move |_| {
        std::future::ready((StatusCode::TEMPORARY_REDIRECT, location.clone()).into_response())
    };
    Sink::responding(client, "shop", "redirect", redirect).await;
    let alias = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "shop", "name": "alias"},
        "spec": {"type": "ExternalName", "externalName": "localhost"}});
    apply(client, alias).await;
    let mut failing = Vec::new();
    for (name, uri, error) in [
        ("loopback", format!("http://127.0.0.1:{port}"), "refused"),
        ("unspecified", format!("http://0.0.0.0:{port}"), "loopback"),
        ("alias", format!("http://alias:{port}"), "refused"),
        ("redirect", "http://redirect".into(), "307"),
        ("foreign", broker_url("other", "default"), "403"),
    ] {
        failing.push((subscribe(client, "shop", name, &uri).await, error));
        shop.send(name, name, "").await;
    }
    for (trigger, error) in failing {
        until_error(client, &trigger, error).await;
    }
    private.set_nonblocking(true).unwrap();
    assert_eq!(private.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    subscribe(client, "shop", "order", "http://worker").await;
    let trace = format!("{:032x}", 35);
    let mut fields = event("traced", "order");
    fields.push((
        "traceparent".into(),
        format!("00-{trace}-00000000000000ab-01"),
    ));
    let url = "http://broker-ingress.knative-eventing/shop/default";
    assert_eq!(shop.post(url, &fields, "").await.0, 202);
    let received = sink.wait_for_id("traced").await;
    assert!(received.header("ce-traceparent").contains(&trace));
    let mut span = collector
        .find(&[
            ("trace", &trace),
            ("service.name", "producer"),
            ("kind", "CLIENT"),
        ])
        .await;
    for (service, kind) in [
        ("default", "SERVER"),
        ("default", "CLIENT"),
        ("worker", "SERVER"),
    ] {
        span = collector
            .child(&span, &[("service.name", service), ("kind", kind)])
            .await;
    }

    let mut calls = Vec::new();
    for node in ["node-1", "node-2"] {
        let request = http::Request::get(format!("/api/v1/nodes/{node}/proxy/metrics"));
        let text = client
            .request_text(request.body(Vec::new()).unwrap())
            .await
            .unwrap();
        let lines = text
            .lines()
            .filter(|line| line.starts_with("euston_workload_calls_total"));
        calls.extend(lines.map(str::to_owned));
    }
    for labels in [
        [r#"source="producer""#, r#"workload_kind="Broker""#],
        [r#"source_kind="Broker""#, r#"workload="worker""#],
    ] {
        let has_both = |line: &String| labels.iter().all(|label| line.contains(label));
        assert!(calls.iter().any(has_both), "{labels:?} in {calls:#?}");
    }
}
