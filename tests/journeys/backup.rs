//! A backup is restored on another machine.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, Pod};
use kube::ResourceExt;
use kube::api::{Api, ListParams, PostParams};
use serde_json::{Value, json};

use crate::harness::cluster::guest;
use crate::harness::site::{Site, assert_fails, available, config_map, deployment};
use crate::harness::web::{get_once, node_port};

/// Waits until the pods of the namespace `default` are `count` ready ones on `nodes`.
async fn running(client: &kube::Client, count: usize, nodes: &[&str]) {
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    until(&format!("{count} pods run on {nodes:?}"), || async {
        let pods = pods.list(&ListParams::default()).await.unwrap().items;
        let state = |pod: &Pod| {
            let pod = serde_json::to_value(pod).unwrap();
            let ready = pod["status"]["containerStatuses"][0]["ready"] == true;
            let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
            (
                ready && nodes.contains(&node),
                format!("{} on {node}", pod["metadata"]["name"]),
            )
        };
        let states: Vec<_> = pods.iter().map(state).collect();
        let all = states.len() == count && states.iter().all(|state| state.0);
        all.then_some(()).ok_or(format!("{states:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_restores_the_applications_on_another_machine_without_the_old_nodes() {
    const PORT: u16 = 31_793;
    let site = Site::new();
    let old = [
        site.server(1, None, &["--no-agent"]),
        site.agent(1),
        site.agent(2),
    ];
    let client = old[0].client().await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    let create = PostParams::default();
    let deployments: Api<Deployment> = Api::default_namespaced(client.clone());
    deployments
        .create(&create, &deployment("web", 2))
        .await
        .unwrap();
    node_port(&client, "web", PORT).await;
    let spec = |mounts: Value| json!({"containers": [{"name": "main", "image": "hello:v1", "volumeMounts": mounts}]});
    let labels = json!({"app": "db"});
    let set = json!({"metadata": {"name": "db"}, "spec": {
        "serviceName": "db", "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": spec(json!([{"name": "data", "mountPath": "/data"}]))},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}},
        }}],
    }});
    let sets: Api<StatefulSet> = Api::default_namespaced(client.clone());
    sets.create(&create, &serde_json::from_value(set).unwrap())
        .await
        .unwrap();
    let bare = json!({"metadata": {"name": "bare"}, "spec": spec(json!([]))});
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    pods.create(&create, &serde_json::from_value(bare).unwrap())
        .await
        .unwrap();
    running(&client, 4, &["w1", "w2"]).await;

    let backups = format!("{}/", site.data("backups").display());
    let saved = site.ask("s1", &["backup", "save", &backups]);
    let archive = saved["archive"].as_str().unwrap();
    assert_eq!(
        std::fs::metadata(archive).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert_fails(
        &site.euston("s1", &["backup", "save", archive]),
        "it exists",
    );
    let listed = Command::new("tar").args(["-tf", archive]).output().unwrap();
    assert!(
        listed.status.success() && String::from_utf8_lossy(&listed.stdout).contains("pki/ca.key\n")
    );
    drop(old);

    let whole = std::fs::read(archive).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    let (bad, target) = (site.data("bad.tar"), site.data("s2"));
    let restore = |from: &Path, into: &Path| {
        let (from, into) = (from.to_str().unwrap(), into.to_str().unwrap());
        site.euston(
            "s1",
            &[
                "backup",
                "restore",
                from,
                "--name",
                "s2",
                "--data-dir",
                into,
            ],
        )
    };
    for (bytes, expect) in [
        (&changed[..], "damaged"),
        (&whole[..whole.len() - 600], "truncated"),
    ] {
        std::fs::write(&bad, bytes).unwrap();
        assert_fails(&restore(&bad, &target), expect);
        assert!(!target.exists());
    }
    assert_fails(&restore(archive.as_ref(), &site.data("s1")), "not empty");

    let flags = ["--restore-from", &backups, "--restore-node-grace", "1s"];
    let mut new = site.server(2, None, &flags);
    let client = new.client().await;
    running(&client, 4, &["s2"]).await;
    let url = format!("http://{}:{PORT}/", site.address(2));
    until("the Service responds", || get_once(&url)).await;
    let nodes = Api::<Node>::all(client.clone())
        .list(&ListParams::default())
        .await
        .unwrap();
    assert_eq!(nodes.iter().map(Node::name_any).collect::<Vec<_>>(), ["s2"]);
    let volumes = Api::<PersistentVolume>::all(client.clone())
        .list(&ListParams::default())
        .await
        .unwrap();
    let policy = |volume: PersistentVolume| {
        volume
            .spec
            .unwrap()
            .persistent_volume_reclaim_policy
            .unwrap()
    };
    let mut policies: Vec<_> = volumes.into_iter().map(policy).collect();
    policies.sort();
    assert_eq!(
        policies,
        ["Delete", "Retain"],
        "the lost node's volume is kept"
    );
    let ca = |name: &str| std::fs::read(site.data(name).join("pki/ca.crt")).unwrap();
    assert_eq!(ca("s1"), ca("s2"));

    // The same command line starts the restored server again, and does not restore a second time.
    let maps: Api<ConfigMap> = Api::default_namespaced(client.clone());
    maps.create(&create, &config_map("later")).await.unwrap();
    new.kill();
    let again = site.server(2, None, &flags);
    let client = again.client().await;
    Api::<ConfigMap>::default_namespaced(client.clone())
        .get("later")
        .await
        .unwrap();
    available(&client, "web", 2).await;
}
