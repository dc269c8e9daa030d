//! Operating the members of the store: health, metrics, address changes, the quota, and a full disk.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use euston_tests::wait::until;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::{Value, json};

use super::{Machine, Site, available, config_map, deployment, leader};
use crate::cluster::guest;

fn member<'a>(list: &'a Value, name: &str) -> &'a Value {
    let members = list["members"].as_array().unwrap();
    members.iter().find(|m| m["name"] == name).unwrap()
}

/// Waits until `member list` on a server satisfies a condition.
async fn listed(site: &Site, server: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until(what, || async {
        let list = site.ask(server, &["member", "list"]);
        if holds(&list) {
            Ok(list)
        } else {
            Err(list.to_string())
        }
    })
    .await
}

async fn metric(client: &kube::Client, series: &str) -> f64 {
    let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
    let text = client.request_text(request).await.unwrap();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value
        .unwrap_or_else(|| panic!("no {series} in {text}"))
        .parse()
        .unwrap()
}

/// Restarts the server `name` at another address.
fn moved(site: &Site, name: &str, number: u8) -> Machine {
    let (address, data) = (site.address(number), site.data(name));
    let data = data.to_str().unwrap();
    Machine::start(&[
        "server",
        "--name",
        name,
        "--address",
        &address,
        "--data-dir",
        data,
    ])
}

async fn has_moved(site: &Site, name: &str, number: u8, client: &kube::Client) {
    let address = site.address(number);
    listed(site, name, "the new address is recorded", |list| {
        member(list, name)["peerUrls"] == json!([format!("https://{address}:2380")])
            && member(list, name)["clientUrls"] == json!([site.url(number)])
    })
    .await;
    let nodes: Api<Node> = Api::all(client.clone());
    until("the node has its new address", || async {
        let status = nodes.get(name).await.map_err(|e| e.to_string())?.status;
        let addresses = status
            .and_then(|status| status.addresses)
            .unwrap_or_default();
        let found = addresses.iter().any(|found| found.address == address);
        found.then_some(()).ok_or(format!("{addresses:?}"))
    })
    .await;
}

/// Creates ConfigMaps of 100 kB until one is rejected. Returns how many were created, and the error.
pub(super) async fn fill(maps: &Api<ConfigMap>) -> (usize, String) {
    for count in 0..200 {
        let mut map = config_map(&format!("large-{count}"));
        map.data = Some([("a".to_owned(), "x".repeat(100_000))].into());
        match maps.create(&PostParams::default(), &map).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.code == 507 => return (count, status.message),
            Err(error) => panic!("{error}"),
        }
    }
    panic!("20 MB were accepted");
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_change_their_address_and_report_health_without_quorum() {
    let site = Site::new();
    drop(site.server(1, None, &[]));
    let s1 = moved(&site, "s1", 11);
    let client = s1.client().await;
    has_moved(&site, "s1", 11, &client).await;

    let mut s2 = site.server(2, Some(11), &[]);
    let s3 = site.server(3, Some(11), &[]);
    site.voters("s1", 3).await;
    drop(s3);
    let list = listed(&site, "s1", "s3 is unreachable", |list| {
        member(list, "s3")["health"] == "unreachable"
    })
    .await;
    assert_eq!(member(&list, "s3")["reachable"], false);
    let refused = site.euston("s1", &["member", "lead", "s3"]).stderr;
    let refused = String::from_utf8_lossy(&refused);
    assert!(refused.contains("that server is unreachable"), "{refused}");
    let mut s3 = moved(&site, "s3", 13);
    has_moved(&site, "s3", 13, &client).await;
    let list = listed(&site, "s1", "all are healthy and up to date", |list| {
        let mut members = list["members"].as_array().unwrap().iter();
        list["quorum"] == true && members.all(|m| m["health"] == "healthy" && m["lag"] == 0)
    })
    .await;
    assert_eq!(member(&list, "s3")["version"], env!("CARGO_PKG_VERSION"));

    let id = |name| member(&list, name)["id"].as_str().unwrap();
    let active = format!(
        r#"etcd_network_active_peers{{Local="{}",Remote="{}"}}"#,
        id("s1"),
        id("s2")
    );
    let round_trips = format!(
        r#"etcd_network_peer_round_trip_time_seconds_count{{To="{}"}}"#,
        id("s2")
    );
    for series in [
        "etcd_server_has_leader",
        "etcd_server_leader_changes_seen_total",
        "etcd_disk_wal_fsync_duration_seconds_count",
        "etcd_mvcc_db_total_size_in_bytes",
        &active,
        &round_trips,
    ] {
        assert!(
            metric(&client, series).await >= 1.0,
            "{series}, led by {}",
            leader(&list)
        );
    }

    s2.kill();
    s3.kill();
    let list = listed(&site, "s1", "the loss of quorum is reported", |list| {
        let is_down = |name| member(list, name)["health"] == "unreachable";
        list["quorum"] == false && is_down("s2") && is_down("s3")
    })
    .await;
    assert_eq!(list["leader"], Value::Null);
    assert_eq!(metric(&client, "etcd_server_has_leader").await, 0.0);
    assert_eq!(metric(&client, &active).await, 0.0);

    let removal = site.euston("s1", &["member", "remove", "s3"]);
    crate::harness::site::assert_fails(&removal, "the store has no quorum");
    let kubectl = site.kubectl("s1");
    let export = euston_backup::volume_transfer::claim_path("default", "data");
    std::thread::scope(|scope| {
        for request in [
            format!("get --raw {export}/files"),
            "create -f - --raw /euston/v1/encryption/rotate".to_owned(),
        ] {
            let kubectl = &kubectl;
            scope.spawn(move || {
                let error = kubectl.run(&format!("{request} -v=6"), "").unwrap_err();
                assert!(error.contains("503 Service Unavailable"), "{error}");
            });
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_alarm_is_listed_and_cleared() {
    let site = Site::new();
    let start = |quota| site.server(1, None, &["--no-agent", "--quota-backend-bytes", quota]);
    let server = start("3000000");
    let maps: Api<ConfigMap> = Api::default_namespaced(server.client().await);
    let (count, error) = fill(&maps).await;
    assert!(error.contains("euston member alarm disarm"), "{error}");

    // A server starts with the alarm on.
    drop(server);
    let _server = start("1500000");
    let alarms = site.ask("s1", &["member", "alarm", "list"]);
    assert_eq!(alarms["quotaBytes"], 1_500_000);
    assert_eq!(alarms["alarms"][0]["alarm"], "NOSPACE");
    assert_eq!(alarms["alarms"][0]["name"], "s1");
    let refused = site.euston("s1", &["member", "alarm", "disarm"]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && error.contains("--quota-backend-bytes"),
        "{error}"
    );

    for nth in 0..count {
        let name = format!("large-{nth}");
        maps.delete(&name, &DeleteParams::default()).await.unwrap();
    }
    let alarms = site.ask("s1", &["member", "alarm", "disarm"]);
    assert_eq!(alarms["alarms"], json!([]));
    maps.create(&PostParams::default(), &config_map("after"))
        .await
        .unwrap();
}

/// A small file system that is mounted as long as this lives.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(at: PathBuf) -> Option<Self> {
        fs::create_dir_all(&at).unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=40m", "none"])
            .arg(&at)
            .output();
        if !mounted.as_ref().is_ok_and(|out| out.status.success()) {
            test_support::missing(&format!("root, to mount a tmpfs: {mounted:?}"));
            return None;
        }
        Some(Self(at))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_store_disk_makes_the_server_read_only_and_keeps_its_pods() {
    let site = Site::new();
    let Some(disk) = SmallDisk::mount(site.data("s1").join("store")) else {
        return;
    };
    let server = site.server(1, None, &[]);
    let client = server.client().await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    let web = deployment("web", 1);
    let deployments = Api::default_namespaced(client.clone());
    deployments
        .create(&PostParams::default(), &web)
        .await
        .unwrap();
    available(&client, "web", 1).await;
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    let pod = pods
        .list(&ListParams::default())
        .await
        .unwrap()
        .items
        .remove(0);
    let pod = pod.metadata.name.unwrap();

    let filler = disk.0.join("filler");
    let mut file = File::create(&filler).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    drop(file);
    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    let (count, error) = fill(&maps).await;
    assert!(
        error.contains("read-only because the disk of s1 is full"),
        "{error}"
    );
    listed(&site, "s1", "the full disk is reported", |list| {
        member(list, "s1")["health"] == "disk-full"
    })
    .await;
    let proxy = format!("/api/v1/namespaces/default/pods/{pod}/proxy/");
    let request = http::Request::get(proxy).body(Vec::new()).unwrap();
    assert!(!client.request_text(request).await.unwrap().is_empty());

    // Acknowledged writes survive a crash, and the server starts on the full disk.
    drop(server);
    let _server = site.server(1, None, &["--no-agent"]);
    for nth in 0..count {
        maps.get(&format!("large-{nth}")).await.unwrap();
    }
    fs::remove_file(filler).unwrap();
    until("writes resume", || async {
        let created = maps
            .create(&PostParams::default(), &config_map("after"))
            .await;
        created.map_err(|error| error.to_string())
    })
    .await;
}
