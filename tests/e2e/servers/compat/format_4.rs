//! What format 4 adds; see `tests/compat/format-4/fill.sh`.

use std::fs::{self, File};
use std::io::read_to_string;

use serde_json::json;

use super::fixture::{Fixture, HOUR_SECONDS, LOGIN};
use super::{Site, opens_whole};

async fn has_migrations_and_history(fixture: &Fixture) {
    assert_eq!(fixture.rows("shop", "prices").await, json!([[750]]));
    let migrations = fixture.ask("db migrations list shop --dir migrations");
    assert_eq!(migrations[0]["state"], "applied");
    assert_eq!(migrations[1]["state"], "applied");
    let applied = fixture.ask("db migrations apply shop --dir migrations");
    assert_eq!(applied["applied"], json!([]));

    for (time, amount) in fixture.times("times") {
        fixture.ask(&format!("db restore shop --yes --to {time}"));
        let rows = fixture.rows("shop", "prices").await;
        assert_eq!(rows, json!([[amount]]), "at {time}");
    }
}

async fn has_blobs_and_deleted_data(fixture: &Fixture) {
    fixture.ask("db undelete gone");
    assert_eq!(fixture.rows("gone", "notes").await, json!([["kept"]]));
    fixture.ask("db undelete gone.wasi.blobstore");
    for store in ["files", "gone"] {
        let file = format!("{store}.tar");
        fixture.ask(&format!("db export {store}.wasi.blobstore {file}"));
        let mut archive = tar::Archive::new(File::open(fixture.site.data(&file)).unwrap());
        let mut entries = archive.entries().unwrap().map(Result::unwrap);
        let note = entries.find(|entry| entry.path().unwrap().ends_with("jar/note"));
        assert_eq!(read_to_string(note.unwrap()).unwrap(), "kept", "{store}");
    }
}

async fn serves_sites_and_routes(fixture: &Fixture) {
    let page = "200 <h1>Cookies</h1>";
    let host = ("host", "site.example.com");
    for (target, headers, expect) in [
        ("30080/", vec![], "200 Hello, cardamom"),
        ("30084/", vec![], page),
        ("8088/shop", vec![("host", "route.example.com")], page),
        ("8080/", vec![host], "401 "),
        (
            "8080/menu",
            vec![host, LOGIN, ("accept", "text/html")],
            page,
        ),
        (
            "8080/file?path=/templates/note",
            vec![host, LOGIN],
            "200 kept",
        ),
        ("8080/file?path=/data/note", vec![host, LOGIN], "200 kept"),
    ] {
        fixture.responds("GET", target, &headers, expect).await;
    }
    let refusal = "403 this path takes only event deliveries";
    fixture.responds("POST", "30085/orders", &[], refusal).await;
}

async fn has_events_and_releases(fixture: &Fixture) {
    let queues = json!({"packer-orders": [1, 1, 1], "packer-restock": [0, 0, 0], "paused": [3, 0, 0], "retries": [3, 3, 0]});
    fixture.has_queues(queues).await;
    fixture.ask("event resume paused");
    let log = fixture
        .delivers(&["paused-1", "paused-2", "paused-3"])
        .await;
    assert!(
        !log.contains("delayed") && !log.contains("retried"),
        "{log}"
    );
    let dead = fixture.ask("event dead-letters list packer-orders");
    assert_eq!(dead[0]["id"], "dead");
    assert_eq!(dead[0]["data"], json!({"cake": "carrot"}));

    fixture.ask("app rollback packer");
    let queues = json!({"packer-orders": [1, 1, 1], "paused": [0, 0, 0], "retries": [3, 3, 0]});
    fixture.has_queues(queues).await;
}

async fn has_everything(mut fixture: Fixture) {
    let server = fixture.start();
    serves_sites_and_routes(&fixture).await;
    assert_eq!(fixture.run(&["kv", "get", "cookies"]).unwrap(), "41");
    has_migrations_and_history(&fixture).await;
    has_blobs_and_deleted_data(&fixture).await;
    has_events_and_releases(&fixture).await;

    drop(server);
    fixture.offset_seconds += 48 * HOUR_SECONDS;
    let _server = fixture.start();
    let due = ["delayed", "retried-1", "retried-2", "retried-3"];
    fixture.delivers(&due).await;
}

#[tokio::test]
async fn a_data_directory_opens_whole() {
    let Some(fixture) = Fixture::unpack(4) else {
        return;
    };
    fs::rename(fixture.site.data("data"), fixture.site.data("s1")).unwrap();
    has_everything(fixture).await;
}

#[tokio::test]
async fn an_encrypted_backup_restores_whole() {
    let Some(fixture) = Fixture::unpack(4) else {
        return;
    };
    fixture
        .ask("backup restore backup.tar.age --age-identity backup-key.txt --name s1 --data-dir s1");
    has_everything(fixture).await;
}

#[tokio::test]
async fn data_without_an_expiry_opens_on_the_real_clock() {
    opens_whole(&Site::new(), 4).await;
}
