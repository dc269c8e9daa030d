//! Subscribers that are deployed again and rolled back.

use std::fs;

use axum::response::IntoResponse;
use euston_tests::wait::until;
use http::StatusCode;
use serde_json::{Value, json};

use crate::cluster::{Cluster, guest};
use crate::harness::events::{Producer, Received, Sink, euston, event, until_object};

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_return_with_their_release_and_take_only_deliveries() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    let (client, kubeconfig) = (cluster.client().await, cluster.kubeconfig());
    cluster.push_guests(&["relay"]);
    let respond = |request: Received| async move {
        match request.path.as_str() {
            "/broken" => StatusCode::NOT_FOUND.into_response(),
            _ => StatusCode::ACCEPTED.into_response(),
        }
    };
    let sink = Sink::responding(&client, "default", "sink", respond).await;
    let producer = Producer::start(&client, "default", "127.0.0.1").await;
    let project = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let (succeeded, text) = euston(&kubeconfig, &Vec::from_iter(line.split(' ')));
        assert!(succeeded, "{text}");
        text
    };
    let deploy = |name: &str, path: &str| {
        let file = format!(
            "name = 'shop'\nsource = {}\nenv.TARGET = 'http://sink'\nrollout-check = true\nprotect-event-paths = true\n\
             [[events.subscriptions]]\nname = '{name}'\npath = '{path}'",
            json!(guest("relay.wasm"))
        );
        fs::write(project.path().join("euston.toml"), file).unwrap();
        run(&format!("deploy {}", project.path().display()))
    };
    let arrival = async |id: &str, path: &str| {
        let found = || {
            sink.received()
                .into_iter()
                .find(|one| one.id() == id && one.path == path)
        };
        until(id, || async {
            found().ok_or(format!("{:?}", sink.received()))
        })
        .await
    };
    let queues = async |expect: Value| {
        until("the status has the queues", || async {
            let text = run("app status shop -o json");
            // Warnings may follow.
            let status: Value = serde_json::Deserializer::from_str(&text)
                .into_iter()
                .next()
                .unwrap()
                .unwrap();
            let all = status["events"].as_array().unwrap().iter();
            let all =
                Value::from_iter(all.map(|one| json!([one["name"], one["state"], one["backlog"]])));
            (all == expect).then_some(()).ok_or(text)
        })
        .await;
    };

    // The first traffic of a bad release comes when no command is waiting.
    deploy("orders", "/v1");
    let text = deploy("orders", "/broken");
    assert!(text.contains("had no traffic"), "{text}");
    for id in ["1", "2", "3"] {
        producer.send(id, "order", "").await;
    }
    for id in ["1", "2", "3"] {
        let delivery = arrival(id, "/v1").await;
        assert_eq!(
            delivery.header("euston-delivery"),
            "trigger/default/shop-orders"
        );
    }
    let trigger = "/apis/eventing.knative.dev/v1/namespaces/default/triggers/shop-orders";
    until_object(&client, trigger, |one| {
        one["spec"]["subscriber"]["uri"] == "/v1"
    })
    .await;

    run("event pause shop-orders");
    until_object(&client, trigger, |one| {
        one["status"]["queue"]["state"] == "Paused"
    })
    .await;
    producer.send("before", "order", "").await;
    deploy("renamed", "/v2");
    queues(json!([
        ["shop-orders", "paused", 1],
        ["shop-renamed", "paused", 0]
    ]))
    .await;
    run("event resume shop-renamed");
    run("event resume shop-orders");
    arrival("before", "/v2").await;
    queues(json!([["shop-renamed", "active", 0]])).await;

    run("app rollback shop");
    producer.send("after", "order", "").await;
    arrival("after", "/v1").await;
    queues(json!([["shop-orders", "active", 0]])).await;

    let mut forged = event("forged", "order");
    assert_eq!(producer.post("http://shop/V1/", &forged, "").await.0, 403);
    forged.push((
        "euston-delivery".into(),
        "trigger/default/shop-orders".into(),
    ));
    assert_eq!(producer.post("http://sink/other", &forged, "").await.0, 202);
    assert_eq!(
        arrival("forged", "/other").await.header("euston-delivery"),
        ""
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_events_of_a_rolled_back_type_wait_for_its_next_release() {
    let cluster = Cluster::start(&[]);
    let (client, kubeconfig) = (cluster.client().await, cluster.kubeconfig());
    let sink = Sink::start(&client, "default", "sink").await;
    let project = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let (succeeded, text) = euston(&kubeconfig, &Vec::from_iter(line.split(' ')));
        assert!(succeeded, "{text}");
        text
    };
    let deploy = |type_: &str| {
        let file = format!(
            "name = 'shop'\nsource = {}\nenv.TARGET = 'http://sink'\n\
             [[events.subscriptions]]\nname = 'orders'\ntype = '{type_}'\npath = '/{type_}'",
            json!(guest("relay.wasm"))
        );
        fs::write(project.path().join("euston.toml"), file).unwrap();
        run(&format!("deploy {}", project.path().display()));
    };
    let trigger = "/apis/eventing.knative.dev/v1/namespaces/default/triggers/shop-orders";
    let queue_has = async |field: &str, value: Value| {
        until_object(&client, trigger, |one| {
            one["status"]["queue"][field] == value
        })
        .await;
    };
    deploy("old");
    deploy("new");
    run("event pause shop-orders");
    queue_has("state", json!("Paused")).await;
    run("event send --type new --id kept");
    let text = run("app rollback shop");
    assert!(
        text.contains(r#"former filters [{"type":"new"}]"#),
        "{text}"
    );
    run("event send --type old --id other");
    run("event resume shop-orders");
    assert_eq!(sink.wait_for_id("other").await.path, "/old");
    queue_has("delayed", json!(1)).await;
    assert_eq!(sink.ids(), ["other"]);

    deploy("new");
    assert_eq!(sink.wait_for_id("kept").await.path, "/new");
    queue_has("backlog", json!(0)).await;
}
