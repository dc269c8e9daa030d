//! What format 5 adds; see `tests/compat/format-5/fill.sh`.

use std::fs;

use euston_tests::wait::until;
use serde_json::{Value, json};

use super::fixture::{Fixture, LOGIN};

async fn has_events_and_their_keys(fixture: &Fixture) {
    // The server must store only the second event. Each has a key, so a retry adds none.
    for (id, key) in [("repeated", "order-44"), ("new", "order-45")] {
        let line = format!(
            r#"event send --type shop.order --data {{"cookie":"oat"}} --id {id} --idempotency-key {key}"#
        );
        let args = Vec::from_iter(line.split(' '));
        until(&line, || async { fixture.run(&args) }).await;
    }
    let queues = json!({"packer-orders": [5, 0, 0], "late": [0, 0, 0]});
    fixture.has_queues(queues).await;
    fixture.ask("event resume packer-orders");
    let ids = ["default-1", "default-2", "default-3", "keyed", "new"];
    fixture.delivers(&ids).await;
    let queues = json!({"packer-orders": [0, 0, 0], "late": [0, 0, 0]});
    fixture.has_queues(queues).await;
    let log = fixture.delivers(&ids).await;
    assert!(!log.contains("repeated"), "{log}");
}

async fn has_the_outbox(fixture: &Fixture) {
    // A deployment creates the missing Broker. The cluster has already compiled this guest.
    let settings = "name = 'late'\nsource = 'packer.wasm'\nevents.broker = 'late'";
    fs::write(fixture.site.data("dist/euston.toml"), settings).unwrap();
    fixture.ask("deploy dist");
    fixture.delivers(&["late-1", "late-2", "late-3"]).await;
}

async fn has_a_squash_and_compact_history(fixture: &Fixture) {
    let times = fixture.times("times");
    let latest = times.last().unwrap().1;
    assert_eq!(fixture.rows("ledger", "total").await, json!([[latest]]));
    let applied = fixture.ask("db migrations apply ledger --dir migrations");
    assert_eq!(applied["applied"], json!([]));

    for (time, total) in times {
        fixture.ask(&format!("db restore ledger --yes --to {time}"));
        let rows = fixture.rows("ledger", "total").await;
        assert_eq!(rows, json!([[total]]), "at {time}");
    }
}

async fn has_coarse_history(fixture: &Fixture) {
    let all = fixture.ask("db list");
    assert_eq!(all[0]["name"], "coarse.default");
    let exact_since = all[0]["historyExactSince"].as_str().unwrap();
    let exact_since: jiff::Timestamp = exact_since.parse().unwrap();
    let times = fixture.times("coarse-times");
    let between = times[0].0 + 1..times[1].0;
    assert!(between.contains(&exact_since.as_second()), "{all}");

    // A restore in place would add to the full history, and remove further points.
    for (time, total) in times {
        let copy = format!("coarse.at-{time}");
        fixture.ask(&format!("db restore coarse --to {time} --as {copy}"));
        let rows = fixture.rows(&copy, "total").await;
        assert_eq!(rows, json!([[total]]), "at {time}");
    }
}

async fn serves_applications(fixture: &Fixture) {
    let get = async |target: &str, expect: &str| fixture.responds("GET", target, &[], expect).await;
    get("30080/", "200 Hello, cardamom").await;
    get("30081/file?path=/data/note", "200 kept").await;

    let headers = get("30084/", "200 <h1>Cookies</h1>").await;
    assert_eq!(headers["x-frame-options"], "DENY");
    let headers = get("30084/recipes/oat", "302 ").await;
    assert_eq!(headers["location"], "/menu/oat");
    get("30084/assets/app-B7xq2LkD.js", "200 // app-B7xq2LkD.js").await;

    // The request is repeated, and only a sandbox that outlives its requests counts to 3.
    get("30086/count", "200 3").await;
}

/// Waits until `shop` asks for its password, responds with `name`, and has these workers with their ready pods.
async fn shop_runs(fixture: &Fixture, name: &str, workers: Value) {
    let (host, body) = (("host", "shop.example.com"), format!("200 {name}"));
    fixture
        .responds("GET", "8080/", &[host, LOGIN], &body)
        .await;
    fixture.responds("GET", "8080/", &[host], "401 ").await;
    until(&format!("the workers are {workers}"), || async {
        let status = fixture.ask("app status shop");
        let mut found = json!({});
        for worker in status["workers"].as_array().unwrap() {
            found[worker["name"].as_str().unwrap()] = worker["ready"].clone();
        }
        (found == workers).then_some(()).ok_or(status.to_string())
    })
    .await;
}

async fn has_releases(fixture: &Fixture) {
    // The third release has failed, so the second serves before and after the first rollback.
    for _ in 0..2 {
        shop_runs(fixture, "two", json!({"shop-mail": 1})).await;
        fixture.ask("app rollback shop");
    }
    shop_runs(fixture, "one", json!({})).await;
}

async fn has_everything(fixture: &Fixture) {
    let _server = fixture.start();
    // This is first, because an idempotency key expires after 10 minutes of the cluster's running time.
    has_events_and_their_keys(fixture).await;
    serves_applications(fixture).await;
    assert_eq!(fixture.run(&["kv", "get", "cookies"]).unwrap(), "41");
    has_a_squash_and_compact_history(fixture).await;
    has_coarse_history(fixture).await;
    has_releases(fixture).await;
    has_the_outbox(fixture).await;
}

#[tokio::test]
async fn a_data_directory_opens_whole() {
    let Some(fixture) = Fixture::unpack(5) else {
        return;
    };
    fs::rename(fixture.site.data("data"), fixture.site.data("s1")).unwrap();
    has_everything(&fixture).await;
}

#[tokio::test]
async fn a_backup_restores_whole() {
    let Some(fixture) = Fixture::unpack(5) else {
        return;
    };
    fixture.ask("backup restore backup.tar --name s1 --data-dir s1");
    has_everything(&fixture).await;
}
