//! Clusters of several servers, each a process with an address of its own: membership, failures and recovery.

mod backup;
mod balancer;
mod certificates;
mod clocks;
mod cloud;
mod code;
mod comeback;
mod compat;
mod convergence;
mod databases;
mod disk;
mod encrypted_backup;
mod encryption;
mod event_routes;
mod events;
mod failure;
mod last_copy;
mod limits;
mod machine_faults;
mod members;
mod messaging;
mod node_process;
mod outage;
mod partition;
mod proxy;
mod repair;
mod runbook;
mod settings;
mod traffic;
mod volumes;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use euston_tests::wait::{PATIENCE, until};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::{Value, json};

use crate::cluster::{binary, guest};
use crate::harness::site::{
    EVICTION, Machine, Site, available, client, config_map, deployment, leader,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_server_is_removed_and_another_takes_its_place() {
    let site = Site::new();
    let mut servers = vec![site.server(1, None, &["--no-agent"])];
    for number in [2, 3] {
        servers.push(site.server(number, Some(1), &["--no-agent"]));
    }
    site.voters("s1", 3).await;
    servers[2].kill();
    std::fs::remove_dir_all(site.data("s3")).unwrap();

    // It cannot rejoin under its old name, because it has lost its Raft state.
    let (data, token) = (site.data("s3"), site.token("server"));
    let refused = Command::new(binary())
        .args([
            "server",
            "--name",
            "s3",
            "--address",
            &site.address(3),
            "--no-agent",
        ])
        .args(["--join", &site.url(1), "--data-dir"])
        .arg(&data)
        .arg("--token")
        .arg(&token)
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && error.contains("euston member remove"),
        "{error}"
    );

    site.ask("s1", &["member", "remove", "s3"]);
    servers[2] = site.server(3, Some(1), &["--no-agent"]);
    site.voters("s3", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_saved_or_is_left_begins_a_new_cluster() {
    let site = Site::new();
    let mut servers = vec![site.server(1, None, &["--no-agent"])];
    servers.push(site.server(2, Some(1), &["--no-agent"]));
    site.voters("s1", 2).await;
    let maps = |client: kube::Client| Api::<ConfigMap>::namespaced(client, "default");
    let write = async |server: &Machine, name: &str| {
        let maps = maps(server.client().await);
        maps.create(&PostParams::default(), &config_map(name))
            .await
            .unwrap();
    };
    write(&servers[0], "saved").await;
    let saved = site.dir.path().join("saved.db");
    let saved = saved.to_str().unwrap();
    site.ask("s2", &["snapshot", "save", saved]);
    let again = site.euston("s2", &["snapshot", "save", saved]);
    assert!(!again.status.success(), "it does not write over a file");
    write(&servers[1], "later").await;

    // Losing one of two servers loses the quorum. The other continues alone, with all data.
    servers[1].kill();
    servers[0].kill();
    let left = site.data("s1");
    let forced = site.ask(
        "s1",
        &[
            "snapshot",
            "force-new",
            "--data-dir",
            left.to_str().unwrap(),
        ],
    );
    servers[0] = site.server(1, None, &["--no-agent"]);
    let alone = site.voters("s1", 1).await;
    assert_eq!(alone["clusterId"], forced["clusterId"]);
    let left = maps(servers[0].client().await);
    left.get("later").await.unwrap();
    write(&servers[0], "alone").await;
    servers[0].kill();

    // A new one from the file, with the old one's certificates.
    let new = site.data("s3");
    std::fs::create_dir_all(new.join("pki")).unwrap();
    for file in ["ca.crt", "ca.key"] {
        let from = site.data("s1").join("pki").join(file);
        std::fs::copy(from, new.join("pki").join(file)).unwrap();
    }
    let status = site.ask("s1", &["snapshot", "status", saved]);
    let members = status["members"].as_array().unwrap();
    assert!(
        members.len() == 2 && members.contains(&json!("s2")),
        "{status}"
    );
    let new = new.to_str().unwrap();
    let restore = [
        "snapshot",
        "restore",
        saved,
        "--name",
        "s3",
        "--data-dir",
        new,
    ];
    site.ask("s1", &restore);
    let twice = site.euston("s1", &restore);
    assert!(!twice.status.success(), "it does not write over a member");
    let restored = site.server(3, None, &["--no-agent"]);
    let maps = maps(restored.client().await);
    maps.get("saved").await.unwrap();
    let later = maps.get_opt("later").await.unwrap();
    assert!(later.is_none(), "written after the snapshot: {later:?}");
    // Existing join tokens still work.
    let _joined = site.server(4, Some(3), &["--no-agent"]);
    site.voters("s4", 2).await;
}
