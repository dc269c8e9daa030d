//! Hollow nodes, and pods that select a scheduler profile to be placed on them.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::cluster::{Cluster, binary, finish};

const NODES: usize = 12;

const SCHEDULERS: &str = "
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
profiles:
- schedulerName: default-scheduler
- schedulerName: packing
  plugins: {score: {disabled: [{name: '*'}], enabled: [{name: NodeResourcesFit}]}}
  pluginConfig:
  - name: NodeResourcesFit
    args: {scoringStrategy: {type: MostAllocated}}
";

/// A running `euston agent --hollow`, which goes away with its handle.
struct Hollow(Option<Child>);

impl Hollow {
    fn start(cluster: &Cluster) -> Self {
        let mut child = Command::new(binary())
            .args([
                "agent",
                "--hollow",
                &NODES.to_string(),
                "-o",
                "json",
                "--kubeconfig",
            ])
            .arg(cluster.kubeconfig())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || out.lines().for_each(drop));
        Hollow(Some(child))
    }

    /// Asks it to stop and waits until it has.
    fn stop(mut self) {
        let child = self.0.take().unwrap();
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        assert!(finish(child, "euston agent --hollow").status.success());
    }
}

impl Drop for Hollow {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn deployment(name: &str, scheduler: &str, replicas: usize) -> Deployment {
    let template: Value = json!({
        "metadata": {"labels": {"app": name}},
        "spec": {
            "schedulerName": scheduler,
            "nodeSelector": {"euston.dev/hollow": "true"},
            "tolerations": [{"key": "euston.dev/hollow", "operator": "Exists"}],
            "containers": [{"name": "c", "image": "none:v1", "resources": {"requests": {"cpu": "100m"}}}],
        },
    });
    serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template},
    }))
    .unwrap()
}

/// The hollow nodes that take pods.
async fn open(nodes: &Api<Node>) -> usize {
    let hollow = ListParams::default().labels("euston.dev/hollow");
    let listed = nodes.list(&hollow).await.unwrap();
    let taints = |node: &Node| {
        node.spec
            .as_ref()
            .and_then(|s| s.taints.as_ref())
            .map_or(0, Vec::len)
    };
    // Each hollow node has one taint, which keeps other pods away.
    listed.items.iter().filter(|node| taints(node) == 1).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn hollow_nodes_run_pods_where_the_scheduler_of_their_choice_puts_them() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("schedulers.yaml");
    std::fs::write(&file, SCHEDULERS).unwrap();
    let cluster = Cluster::start(&["--scheduler-config", file.to_str().unwrap()]);
    let hollow = Hollow::start(&cluster);
    let client = cluster.client().await;
    let nodes: Api<Node> = Api::all(client.clone());
    until("all hollow nodes take pods", || async {
        let open = open(&nodes).await;
        if open == NODES {
            Ok(())
        } else {
            Err(format!("{open} do"))
        }
    })
    .await;

    // As the control plane does when a node's lease was not renewed in time.
    let silent = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    nodes
        .patch_status(
            "hollow-3",
            &PatchParams::default(),
            &Patch::Strategic(silent),
        )
        .await
        .unwrap();
    until("a node that was given up speaks for itself", || async {
        let node = nodes.get("hollow-3").await.unwrap();
        let conditions = node.status.unwrap().conditions.unwrap_or_default();
        let ready = conditions.into_iter().find(|one| one.type_ == "Ready");
        match ready.unwrap().status.as_str() {
            "True" => Ok(()),
            other => Err(other.to_owned()),
        }
    })
    .await;

    for amount in [json!("4"), Value::Null] {
        let patch = Patch::Merge(json!({"status": {"capacity": {"example.com/dongle": amount}}}));
        nodes
            .patch_status("hollow-5", &PatchParams::default(), &patch)
            .await
            .unwrap();
        until("an extended resource is allocatable", || async {
            let status = json!(nodes.get("hollow-5").await.unwrap().status);
            let found = &status["allocatable"]["example.com/dongle"];
            (*found == amount).then_some(()).ok_or(found.to_string())
        })
        .await;
    }

    let deployments: Api<Deployment> = Api::default_namespaced(client.clone());
    let pods: Api<Pod> = Api::default_namespaced(client);
    for (name, scheduler, replicas, expect) in [
        ("packed", "packing", 10, 1),
        ("spread", "default-scheduler", 2 * NODES, NODES),
    ] {
        let deployment = deployment(name, scheduler, replicas);
        deployments
            .create(&PostParams::default(), &deployment)
            .await
            .unwrap();
        until("all replicas are available", || async {
            let status = deployments
                .get(name)
                .await
                .unwrap()
                .status
                .unwrap_or_default();
            let available = status.available_replicas.unwrap_or(0);
            if available as usize == replicas {
                Ok(())
            } else {
                Err(format!("{name}: {status:?}"))
            }
        })
        .await;
        let listed = pods
            .list(&ListParams::default().labels(&format!("app={name}")))
            .await
            .unwrap();
        let on = |pod: &Pod| pod.spec.as_ref().and_then(|s| s.node_name.clone());
        let on: BTreeSet<_> = listed.items.iter().map(on).collect();
        assert_eq!(on.len(), expect, "{name}: {on:?}");
    }

    deployments
        .delete("spread", &DeleteParams::default())
        .await
        .unwrap();
    until("pods that are deleted are gone", || async {
        let left = pods
            .list(&ListParams::default().labels("app=spread"))
            .await
            .unwrap()
            .items
            .len();
        if left == 0 {
            Ok(())
        } else {
            Err(format!("{left} are left"))
        }
    })
    .await;
    hollow.stop();
    assert_eq!(
        nodes
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
            .len(),
        1,
        "the real one is left"
    );
}
