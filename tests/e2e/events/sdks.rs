//! The official CloudEvents SDKs for Python and JavaScript. `tests/fetch-clients.sh` fetches them.

use std::collections::BTreeMap;
use std::process::Command;

use serde_json::{Value, json};

use crate::clients::{fetched, here, run};
use crate::cluster::Cluster;
use crate::harness::events::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_sdk_sends_in_both_modes_and_decodes_what_both_have_sent() {
    let tool = |path| fetched(path, "fetch-clients.sh");
    let (Some(python), Some(node)) = (tool("clients/python/bin/python"), tool("clients/node/node"))
    else {
        return;
    };
    let sdks = [
        vec![python, here("clients/events.py")],
        vec![
            node.clone(),
            here("clients/events.mjs"),
            node.parent().unwrap().into(),
        ],
    ];
    let run_each = |args: [&str; 2]| {
        sdks.each_ref().map(|sdk| {
            let (success, text) = run(Command::new(&sdk[0]).args(&sdk[1..]).args(args));
            assert!(success, "{sdk:?}: {text}");
            text
        })
    };
    let cluster = Cluster::start(&[]);
    cluster.push_guests(&["relay"]);
    let client = cluster.client().await;
    let sink = Sink::start(&client, "default", "sink").await;
    apply_ready(&client, broker("default", "default")).await;
    apply_ready(&client, trigger("default", "all", "sink")).await;
    let structured = Sink::start(&client, "default", "structured").await;
    let mut as_json = trigger("default", "json", "structured");
    as_json["spec"]["delivery"] = json!({"format": "json", "retry": 5});
    apply_ready(&client, as_json).await;
    let producer = Producer::start(&client, "default", "127.0.0.1").await;
    let url = format!(
        "{}/send?to={}",
        producer.url,
        broker_url("default", "default")
    );
    run_each(["send", &url]);

    let mut expected = BTreeMap::new();
    for (sdk, subject) in [("python", "crème brûlée"), ("javascript", "100% cookies")] {
        for mode in ["binary", "structured"] {
            for (kind, data) in [
                ("json", json!({"flavor": "crème", "count": 2})),
                ("text", json!("crème")),
                ("bytes", json!([0, 255])),
            ] {
                let id = format!("{sdk}-{mode}-{kind}");
                let event = json!({"id": id, "source": "https://shop.example/orders?a=b", "type": "shop.order",
                    "subject": subject, "priority": "7", "data": data});
                expected.insert(id, event);
            }
        }
    }
    let (mut received, mut requests) = (Vec::new(), Vec::new());
    for id in expected.keys() {
        received.push(sink.wait_for_id(id).await);
    }
    let mut bodies = structured.wait_for(expected.len()).await;
    bodies.sort_by_key(|one| serde_json::from_slice::<Value>(&one.body).unwrap()["id"].to_string());
    for request in received.into_iter().chain(bodies) {
        let names = request.headers.keys().map(|name| name.as_str());
        let headers = BTreeMap::from_iter(names.map(|name| (name, request.header(name))));
        let body = String::from_iter(request.body.iter().map(|byte| format!("{byte:02x}")));
        requests.push(json!({"headers": headers, "body": body}));
    }
    let file = cluster.dir.join("requests.json");
    std::fs::write(&file, json!(requests).to_string()).unwrap();
    for text in run_each(["decode", file.to_str().unwrap()]) {
        let lines = text.lines().filter(|line| line.starts_with('{'));
        let decoded = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
        assert_eq!(
            Vec::from_iter(decoded),
            Vec::from_iter(expected.values().chain(expected.values()).cloned())
        );
    }
}
