//! Data that released versions stored. `tests/compat/make-fixture.sh` writes the fixtures; format 1 is that of commit
//! 2145b01f, format 2 that of bf12ffce, format 3 that of f6a9dad3, format 4 that of 695dacbb, and format 5 that of e3f501fe.

mod fixture;
mod format_4;
mod format_5;

use std::fs::{self, File};
use std::path::Path;

use euston_tests::wait::until;
use http_body_util::{BodyExt, Empty};
use serde_json::Value;

use super::{Machine, Site};
use crate::cluster::guest;
use crate::web;

pub(super) fn unpack(site: &Site) {
    unpack_format(site, 1);
}

fn unpack_format(site: &Site, format: u8) {
    let archive = format!("../tests/compat/format-{format}.tar.gz");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
    let archive = flate2::read::GzDecoder::new(File::open(archive).unwrap());
    tar::Archive::new(archive).unpack(site.dir.path()).unwrap();
}

pub(super) async fn serves_everything(site: &Site) -> Machine {
    let server = site.server(1, None, &["--ingress-http", "8080"]);
    let (client, address) = (server.client().await, site.address(1));
    let oven = http::Request::get("/apis/example.com/v1/namespaces/default/ovens/big");
    let oven: Value = client
        .request(oven.body(Vec::new()).unwrap())
        .await
        .unwrap();
    assert_eq!(oven["spec"]["degrees"], 180);
    let mut kv = std::process::Command::new(crate::cluster::binary());
    kv.args(["kv", "get", "cookies", "--kubeconfig"])
        .arg(site.kubeconfig("s1"));
    assert_eq!(kv.output().unwrap().stdout, b"41");

    let url = format!("http://{address}:30080/");
    let greeting = until("the Deployment responds", || web::get_once(&url)).await;
    assert!(greeting.contains("cardamom"), "{greeting}");
    until("the Knative Service responds", async || {
        let request = http::Request::get(format!("http://{address}:8080/"))
            .header("host", "hello.default.localhost");
        let response = web::client()
            .request(request.body(Empty::new()).unwrap())
            .await;
        let body = response.map_err(|e| e.to_string())?.collect().await;
        let text = format!("{:?}", body.map_err(|e| e.to_string())?.to_bytes());
        text.contains("knative").then_some(()).ok_or(text)
    })
    .await;
    server
}

async fn serves_the_volume(site: &Site) {
    let url = format!("http://{}:30081/file?path=/data/note", site.address(1));
    assert_eq!(
        until("the volume is read", || web::get_once(&url)).await,
        "kept"
    );
}

/// What format 3 adds: a replicated database, one on a claim, a blob and five waiting events.
async fn serves_databases_blobs_and_events(site: &Site) {
    // The events are past their retention, so the server reads them from the backlog and makes them dead letters.
    until("the events are dead letters", async || {
        let output = site.euston("s1", &["event", "dead-letters", "list", "orders"]);
        let count = String::from_utf8_lossy(&output.stdout)
            .matches("shop.order")
            .count();
        (count == 5).then_some(()).ok_or(format!("{output:?}"))
    })
    .await;
    site.ask("s1", &["deploy", &guest("packer.wasm")]);
    site.ask("s1", &["event", "dead-letters", "replay", "orders"]);
    let kubectl = site.kubectl("s1");
    for number in 1..=5 {
        let line = format!(r#"packed order "{number}": "batch {number}""#);
        kubectl.shows("logs deployment/packer", &line).await;
    }

    for (port, transfer) in [(30082, "replicated"), (30083, "local")] {
        let url = format!("http://{}:{port}/transfers", site.address(1));
        let transfers = until("the database is read", || web::get_once(&url)).await;
        assert_eq!(transfers.trim(), transfer);
    }
    let since = until("its history begins", || async {
        let all = site.ask("s1", &["db", "list"]);
        let found = all
            .as_array()
            .unwrap()
            .iter()
            .find(|one| one["name"] == "replicated.default");
        found.unwrap()["historySince"]
            .as_str()
            .map(str::to_owned)
            .ok_or(all.to_string())
    })
    .await;
    let delete = ["db", "execute", "replicated", "DELETE FROM transfers"];
    site.ask("s1", &delete);
    site.ask(
        "s1",
        &["db", "restore", "replicated", "--yes", "--to", &since],
    );
    assert_eq!(site.ask("s1", &delete)["changes"], 1);
    site.pass_on_blob("s1", "s1", "second").await;
}

async fn opens_whole(site: &Site, format: u8) -> Machine {
    unpack_format(site, format);
    fs::rename(site.data("data"), site.data("s1")).unwrap();
    let server = serves_everything(site).await;
    serves_the_volume(site).await;
    assert_eq!(site.back_up()["volumes"][0]["state"], "saved");
    server
}

fn restore_backup(site: &Site, format: u8) {
    unpack_format(site, format);
    let mut restore = std::process::Command::new(crate::cluster::binary());
    restore
        .args(["backup", "restore", "--name", "s1"])
        .arg(site.data("backup.tar"));
    let restored = restore
        .arg("--data-dir")
        .arg(site.data("s1"))
        .output()
        .unwrap();
    assert!(restored.status.success(), "{restored:?}");
}

#[tokio::test]
async fn a_data_directory_of_format_1_opens_whole() {
    opens_whole(&Site::new(), 1).await;
}

#[tokio::test]
async fn a_data_directory_of_format_2_opens_whole() {
    opens_whole(&Site::new(), 2).await;
}

#[tokio::test]
async fn a_data_directory_of_format_3_opens_whole() {
    let site = Site::new();
    let _server = opens_whole(&site, 3).await;
    serves_databases_blobs_and_events(&site).await;
}

#[tokio::test]
async fn a_backup_of_format_3_restores_whole() {
    let site = Site::new();
    restore_backup(&site, 3);
    let _server = serves_everything(&site).await;
    serves_the_volume(&site).await;
    serves_databases_blobs_and_events(&site).await;
}

#[tokio::test]
async fn a_backup_of_format_2_restores_whole_and_its_volume_does_not_start_empty() {
    let site = Site::new();
    restore_backup(&site, 2);
    let _server = serves_everything(&site).await;
    let events = "get events --field-selector reason=FailedMount";
    site.kubectl("s1").shows(events, "is missing").await;
}

#[tokio::test]
async fn a_knative_service_of_format_1_is_pinned_and_can_be_updated() {
    let site = Site::new();
    unpack(&site);
    fs::rename(site.data("data"), site.data("s1")).unwrap();
    let server = serves_everything(&site).await;
    let client = server.client().await;
    let shows = async |path: &str, pointer: &str, prefix: &str| {
        let request = http::Request::get(path).body(Vec::new()).unwrap();
        let object: Value = client.request(request).await.map_err(|e| e.to_string())?;
        let value = object.pointer(pointer).and_then(Value::as_str);
        let found = value.is_some_and(|value| value.starts_with(prefix));
        found.then_some(()).ok_or_else(|| object.to_string())
    };
    let deployment = "/apis/apps/v1/namespaces/default/deployments/hello-00001-deployment";
    let image = "/spec/template/spec/containers/0/image";
    until("the image is pinned", || {
        shows(deployment, image, "hello@sha256:")
    })
    .await;

    let service = "/apis/serving.knative.dev/v1/namespaces/default/services/hello";
    let patch = br#"{"spec": {"template": {"metadata": {"labels": {"app": "shop"}}}}}"#;
    let request =
        http::Request::patch(service).header("content-type", "application/merge-patch+json");
    let patched = client.request::<Value>(request.body(patch.to_vec()).unwrap());
    patched.await.unwrap();
    let target = "/status/traffic/0/revisionName";
    until("the new revision has the traffic", || {
        shows(service, target, "hello-00002")
    })
    .await;
}

#[tokio::test]
async fn a_snapshot_of_format_1_restores_whole() {
    let site = Site::new();
    unpack(&site);
    let mut restore = std::process::Command::new(crate::cluster::binary());
    restore
        .args(["snapshot", "restore", "--name", "s1"])
        .arg(site.data("snapshot.db"));
    let restored = restore
        .arg("--data-dir")
        .arg(site.data("s1"))
        .output()
        .unwrap();
    assert!(restored.status.success(), "{restored:?}");
    fs::rename(site.data("data/images"), site.data("s1/images")).unwrap();
    serves_everything(&site).await;
}
