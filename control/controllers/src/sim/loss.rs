//! Simulates node crashes, partitions and recoveries together with leader failures. Pods must move
//! to other nodes quickly, and a StatefulSet replica must never run twice.
//!
//! Agents are modelled by their contract: they send heartbeats, and run nothing after their lease
//! expires.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use euston_heartbeat::{EVERY, HEARTBEAT_ANNOTATION};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::api::{State, at, text};
use super::cluster::{Cluster, HeartbeatState};
use super::random::Random;
use super::serve::{FaultRates, Server};
use super::story::{create, seeds, target, template};

const NODES: u64 = 5;
/// The initial wait. A newly started server assumes that nodes it has not heard from may still be
/// starting.
const AGED: Duration = Duration::from_secs(20);
/// The time allowed for pods to move after the last fault. It covers a leader change and the
/// back-off of controllers whose requests failed.
const SOON: Duration = Duration::from_secs(30);

/// Whether a node can reach the servers.
type Link = Arc<Mutex<bool>>;

/// Sends heartbeats while the node can reach a server, and stops everything when the lease is over.
async fn agent(
    server: Server,
    hearing: HeartbeatState,
    name: String,
    link: Link,
    offset: Duration,
) {
    sleep(offset).await;
    let mut until = Instant::now();
    loop {
        let sent = Instant::now();
        let is_up = *link.lock();
        let granted = match is_up {
            true => hearing.heartbeats.hear(name.clone()).await.ok().flatten(),
            false => None,
        };
        if let Some(granted) = granted {
            until = sent + Duration::from_millis(granted.lease_millis);
            if server.0.halted.lock().remove(&name) {
                server.0.changed.notify_waiters();
            }
            say_ready(&server, &name);
        }
        if until < sent + EVERY {
            sleep_until(until).await;
            server.0.halted.lock().insert(name.clone());
            server.0.changed.notify_waiters();
        }
        sleep_until(sent + EVERY).await;
    }
}

fn say_ready(server: &Server, name: &str) {
    let target = target("nodes", name);
    server.with(|state| {
        let change = |node: &mut Value| {
            if text(node, "/status/conditions/0/status") != "True" {
                node["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            }
        };
        state.update(&target, &Value::Null, change).unwrap();
    });
}

fn set_up(server: &Server, random: &mut Random) {
    for n in 0..NODES {
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"annotations": {(HEARTBEAT_ANNOTATION): "true"}},
        });
        create(server, "nodes", node, &format!("n{n}"));
    }
    let web = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "spec": {
            "replicas": 4, "selector": {"matchLabels": {"app": "web"}}, "template": template("web"),
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}},
        },
    });
    create(server, "deployments", web, "web");
    let once = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "spec": {
            "replicas": 3, "serviceName": "once", "selector": {"matchLabels": {"app": "once"}},
            "template": template("once"), "podManagementPolicy": random.pick(&["OrderedReady", "Parallel"]),
        },
    });
    create(server, "statefulsets", once, "once");
}

/// The number of an app's ready pods on live nodes.
fn serving(state: &State, app: &str, halted: &BTreeSet<String>) -> usize {
    let pods = state.list("pods").filter(|pod| {
        text(pod, "/metadata/labels/app") == app
            && at(pod, "/metadata/deletionTimestamp").is_none()
            && text(pod, "/status/conditions/0/status") == "True"
            && !halted.contains(text(pod, "/spec/nodeName"))
    });
    pods.count()
}

/// Whether all replicas serve.
fn is_well(server: &Server) -> Result<(), String> {
    let halted = server.0.halted.lock().clone();
    server.with(|state| {
        let (web, once) = (
            serving(state, "web", &halted),
            serving(state, "once", &halted),
        );
        if (web, once) == (4, 3) {
            return Ok(());
        }
        let pods = state.list("pods").map(|pod| {
            let (name, node) = (text(pod, "/metadata/name"), text(pod, "/spec/nodeName"));
            let ends = at(pod, "/metadata/deletionTimestamp").is_some();
            let phase = text(pod, "/status/phase");
            format!("{name} on {node}: {phase}, ends: {ends}")
        });
        let pods: Vec<String> = pods.collect();
        Err(format!(
            "{web} of 4 and {once} of 3 serve; halted: {halted:?}\n{}",
            pods.join("\n")
        ))
    })
}

async fn play(seed: u64, trouble: FaultRates) {
    let server = Server::new(seed);
    let mut random = Random::new(seed ^ 0xdead);
    set_up(&server, &mut random);
    let hearing = HeartbeatState::start();
    let mut agents = JoinSet::new();
    let links: Vec<Link> = (0..NODES).map(|_| Arc::new(Mutex::new(true))).collect();
    for (n, link) in links.iter().enumerate() {
        let offset = Duration::from_millis(random.below(500));
        let (server, hearing) = (server.clone(), hearing.clone());
        agents.spawn(agent(
            server,
            hearing,
            format!("n{n}"),
            link.clone(),
            offset,
        ));
    }
    let _cluster = Cluster::start(&server, Some(hearing));
    sleep(AGED).await;
    *server.0.trouble.lock() = trouble;
    let mut told = vec![format!("seed {seed}:")];
    let began = Instant::now();
    for _ in 0..6 {
        sleep(Duration::from_millis(random.below(4000))).await;
        if random.percent(40) {
            *server.0.writes_left.lock() = Some(1 + random.below(12));
        }
        // Lose at most two nodes, so that the servers do not suspect their own network.
        let lost = links.iter().filter(|link| !*link.lock()).count();
        let link = random.pick(&links);
        let mut is_up = link.lock();
        *is_up = !*is_up || lost >= 2;
        let n = links.iter().position(|other| Arc::ptr_eq(other, &link));
        let state = if *is_up { "is there" } else { "is cut off" };
        told.push(format!("{:?} {n:?} {state}", began.elapsed()));
    }
    *server.0.trouble.lock() = FaultRates::default();
    let end = Instant::now() + SOON;
    while let Err(why) = is_well(&server) {
        assert!(Instant::now() < end, "{}\n{why}", told.join("\n  "));
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn pods_of_lost_nodes_run_elsewhere_whoever_leads() {
    for seed in seeds() {
        let trouble = FaultRates {
            writes: seed % 3 * 4,
            watches: seed % 4 * 3,
            lag_ms: seed % 5 * 20,
        };
        play(seed, trouble).await;
    }
}
