//! Lost nodes, and a node that only appears to be lost.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Instant;

use euston_tests::wait::until;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, PostParams};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::{Machine, Site, available, deployment};
use crate::cluster::guest;

/// Its one pod prints a line each millisecond.
pub(super) fn once() -> StatefulSet {
    let labels = json!({ "app": "once" });
    serde_json::from_value(json!({
        "metadata": { "name": "once" },
        "spec": {
            "serviceName": "once",
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{
                    "name": "counter", "image": "counter:v1", "args": ["1000000000", "1"],
                }] },
            },
        },
    }))
    .unwrap()
}

pub(super) fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|c| c.type_ == "Ready" && c.status == "True")
}

pub(super) fn place(pod: &Pod) -> &str {
    let spec = pod.spec.as_ref();
    spec.and_then(|s| s.node_name.as_deref())
        .unwrap_or_default()
}

/// The ready pod `once-0`, if it is another one than `before`.
async fn successor(client: &kube::Client, before: &str) -> Pod {
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    until("once-0 runs anew", || async {
        let pod = pods.get("once-0").await.map_err(|e| e.to_string())?;
        let other = pod.metadata.uid.as_deref() != Some(before);
        match other && is_ready(&pod) {
            true => Ok(pod),
            false => Err(format!("{:?} {:?}", pod.metadata.uid, pod.status)),
        }
    })
    .await
}

/// Waits until so many pods of a Deployment are ready on other nodes than `lost`.
pub(super) async fn elsewhere(client: &kube::Client, app: &str, count: usize, lost: &str) {
    let pods: Api<Pod> = Api::namespaced(client.clone(), "default");
    let select = ListParams::default().labels(&format!("app={app}"));
    until("its pods are ready elsewhere", || async {
        let pods = pods.list(&select).await.map_err(|e| e.to_string())?;
        let ready = pods
            .iter()
            .filter(|pod| is_ready(pod) && place(pod) != lost);
        match ready.count() == count {
            true => Ok(()),
            false => Err(format!(
                "{:?}",
                pods.iter()
                    .map(|p| (place(p), is_ready(p)))
                    .collect::<Vec<_>>()
            )),
        }
    })
    .await;
}

/// Opens the log of a pod, below the directory of its node.
fn open_log(dir: &Path, uid: &str) -> Option<File> {
    for entry in std::fs::read_dir(dir).ok()?.flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let within = path.to_string_lossy().contains(uid);
        if within && name.to_string_lossy().ends_with(".log") {
            return File::open(path).ok();
        }
        if path.is_dir()
            && !path.is_symlink()
            && let Some(found) = open_log(&path, uid)
        {
            return Some(found);
        }
    }
    None
}

/// Signals all processes of a machine.
pub(super) fn signal(machine: &Machine, signal: Signal) {
    for node in machine.node_processes() {
        kill_process(node, signal).unwrap();
    }
    kill_process(Pid::from_child(&machine.child), signal).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_of_lost_nodes_run_elsewhere_and_none_runs_twice() {
    let site = Site::new();
    // A single server: each leader change restarts the wait for a hung node, and a busy machine has
    // many.
    let server = site.server(1, None, &["--no-agent"]);
    let mut agents = [site.agent(1), site.agent(2), site.agent(3)];
    let client = server.client().await;
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    site.ask(
        "s1",
        &["image", "push", &guest("counter.wasm"), "counter:v1"],
    );
    let create = PostParams::default();
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "default");
    let web = deployment("web", 6);
    deployments.create(&create, &web).await.unwrap();
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), "default");
    sets.create(&create, &once()).await.unwrap();
    available(&client, "web", 6).await;
    let first = successor(&client, "").await;
    let first_uid = first.metadata.uid.clone().unwrap();

    // A node is suspended without noticing it, and its pod is replaced.
    let stopped = place(&first).to_owned();
    let at = |name: &str| usize::from(name.as_bytes()[1] - b'1');
    let mut log = until("the pod has a log", || async {
        open_log(&site.data(&stopped), &first_uid).ok_or("no log yet".to_owned())
    })
    .await;
    signal(&agents[at(&stopped)], Signal::STOP);
    let begun = Instant::now();
    let second = successor(&client, &first_uid).await;
    eprintln!(
        "a StatefulSet's pod is replaced after {:?}",
        begun.elapsed()
    );
    assert_ne!(place(&second), stopped);
    elsewhere(&client, "web", 6, &stopped).await;

    // It resumes, and learns of that before its pod runs again.
    let woken = Timestamp::now();
    signal(&agents[at(&stopped)], Signal::CONT);
    let nodes: Api<Node> = Api::all(client.clone());
    until("the node is back", || async {
        let node = nodes.get(&stopped).await.map_err(|e| e.to_string())?;
        let taints = node.spec.and_then(|s| s.taints).unwrap_or_default();
        match taints.is_empty() {
            true => Ok(()),
            false => Err(format!("{taints:?}")),
        }
    })
    .await;
    until("the old pod is cleared away", || async {
        match open_log(&site.data(&stopped), &first_uid) {
            None => Ok(()),
            Some(_) => Err("its log is there".to_owned()),
        }
    })
    .await;
    let mut text = String::new();
    log.read_to_string(&mut text).unwrap();
    let times = text.lines().filter_map(|line| line.split(' ').next());
    let times: Vec<Timestamp> = times.filter_map(|time| time.parse().ok()).collect();
    assert!(!times.is_empty(), "{text:?}");
    // It may have been suspended during a time slice of one millisecond, which it finishes.
    let late = times.iter().filter(|time| **time > woken).count();
    assert!(late <= 1, "{late} lines are from after it was replaced");

    // A node dies.
    let (lost, uid) = (place(&second).to_owned(), second.metadata.uid.unwrap());
    agents[at(&lost)].kill();
    let begun = Instant::now();
    elsewhere(&client, "web", 6, &lost).await;
    eprintln!(
        "pods of a killed node run elsewhere after {:?}",
        begun.elapsed()
    );
    let third = successor(&client, &uid).await;
    assert_ne!(place(&third), lost);
}
