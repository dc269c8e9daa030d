//! `euston event` and its routes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::IntoResponse;
use euston_tests::wait::until;
use http::StatusCode;
use serde_json::Value;

use crate::harness::cluster::Cluster;
use crate::harness::events::{Sink, apply_ready, broker, event_command as expect, trigger};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_are_sent_and_dead_letters_are_listed_replayed_and_deleted() {
    let cluster = Cluster::start(&[]);
    let (client, config) = (cluster.client().await, cluster.kubeconfig());
    let is_repaired = Arc::new(AtomicBool::new(false));
    let repaired = is_repaired.clone();
    let sink = Sink::responding(&client, "default", "sink", move |_| {
        std::future::ready(match repaired.load(Ordering::SeqCst) {
            true => StatusCode::ACCEPTED.into_response(),
            false => (StatusCode::BAD_REQUEST, "no \u{1b}[2J stock").into_response(),
        })
    })
    .await;
    apply_ready(&client, broker("default", "default")).await;
    apply_ready(&client, trigger("default", "orders", "sink")).await;

    let file = cluster.dir.join("data.bin");
    std::fs::write(&file, b"\xff\x00").unwrap();
    let sends = [
        "--id a --data {\"n\":1} --subject é --extension shelf=3".to_owned(),
        format!("--id b --data @{}", file.display()),
        "--id c".to_owned(),
    ];
    for (count, flags) in (1..).zip(sends) {
        expect(&config, &format!("send --type order {flags}"), true, "Sent");
        // One at a time, so that their order is known.
        until("it is a dead letter", || async {
            let list = expect(&config, "dead-letters list orders -o json", true, "[");
            let listed = serde_json::from_str::<Vec<Value>>(&list).unwrap().len();
            (listed == count).then_some(()).ok_or(list)
        })
        .await;
    }
    let first = sink.wait_for_id("a").await;
    let fields = ["content-type", "ce-subject", "ce-shelf"].map(|name| first.header(name));
    assert_eq!(fields, ["application/json", "%C3%A9", "3"]);
    assert_eq!(sink.wait_for_id("b").await.body, &b"\xff\x00"[..]);
    expect(
        &config,
        "dead-letters list orders",
        true,
        "400 no \\u{1b}[2J stock",
    );

    is_repaired.store(true, Ordering::SeqCst);
    let replay = "dead-letters replay trigger/orders --limit 1";
    expect(&config, replay, true, "Replayed 1 dead letter.");
    let replayed = &sink.wait_for(4).await[3];
    assert_eq!((replayed.id(), &replayed.body), ("a", &first.body));
    expect(
        &config,
        "dead-letters delete orders -o json",
        true,
        "\"count\": 2",
    );
    expect(&config, "dead-letters list orders", true, "no dead letters");

    std::fs::write(&file, vec![b'x'; 300 << 10]).unwrap();
    let large = format!("send --type order --data @{}", file.display());
    for (line, error) in [
        (large.as_str(), "262144"),
        ("send --type order --broker other", "Broker default/other"),
        ("send --type order --delay 8d", "retention time"),
        ("pause other", "not found"),
        ("purge other", "does not exist"),
        ("tail --broker other", "Broker default/other"),
        (
            "dead-letters replay pingsource/orders",
            "PingSource default/orders",
        ),
    ] {
        expect(&config, line, false, error);
    }

    expect(&config, "pause orders", true, "Paused the Trigger");
    for flags in ["--id waiting", "--id delayed --delay 7d"] {
        expect(&config, &format!("send --type order {flags}"), true, "Sent");
    }
    expect(&config, "purge orders", true, "Deleted 2 events.");
    expect(&config, "send --type order --id d --delay 1s", true, "Sent");
    expect(&config, "resume orders", true, "Resumed the Trigger");
    sink.wait_for_id("d").await;
    assert_eq!(sink.ids(), ["a", "b", "c", "a", "d"]);
}
