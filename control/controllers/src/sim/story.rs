//! Random scenarios of user actions, and their expected results.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::api::{Target, merge, text};
use super::cluster::Cluster;
use super::invariants::settled;
use super::nodes::BROKEN;
use super::random::Random;
use super::serve::{FaultRates, Server};

/// The seeds of every test run, including those that have found a bug.
const SEEDS: Range<u64> = 0..12;
const FOUND: [u64; 2] = [104, 10_006];

/// How far a wrong clock is ahead.
pub(super) const SKEW_HOURS: [i64; 4] = [1, -1, 7200, -720];

/// The time within which the cluster must converge after faults stop.
const SETTLES_IN: Duration = Duration::from_secs(20 * 60);

/// How long a controller may take to observe an external change. It covers the back-off of a broken
/// watch and the wait for the controller's own writes.
const NEWS_TAKE: Duration = Duration::from_secs(60);

pub(super) fn target(resource: &str, name: &str) -> Target {
    let namespace = if resource == "nodes" { "" } else { "default" };
    Target {
        resource: resource.into(),
        namespace: namespace.into(),
        name: Some(name.into()),
        sub: None,
    }
}

pub(super) fn create(server: &Server, resource: &str, mut object: Value, name: &str) {
    object["metadata"]["name"] = name.into();
    let target = target(resource, name);
    server.with(|state| state.create(&target, object).unwrap());
}

fn patch(server: &Server, resource: &str, name: &str, patch: &Value) {
    let target = target(resource, name);
    server.with(|state| {
        let change = |object: &mut Value| merge(object, patch);
        state.update(&target, &Value::Null, change).unwrap();
    });
}

fn set_image(server: &Server, resource: &str, name: &str, image: &str) {
    let target = target(resource, name);
    server.with(|state| {
        let set = |object: &mut Value| {
            object["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
        };
        state.update(&target, &Value::Null, set).unwrap();
    });
}

pub(super) fn template(app: &str) -> Value {
    json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [{"name": "c", "image": "v1"}]}})
}

/// One workload of each kind, with bounds that the seed chooses.
fn set_up(server: &Server, random: &mut Random) {
    for n in 0..3 {
        create(
            server,
            "nodes",
            json!({"apiVersion": "v1", "kind": "Node"}),
            &format!("n{n}"),
        );
    }
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "1"}});
    create(server, "configmaps", config, "settings");
    let bounds = random.pick(&[(1, 0), (0, 1), (2, 1), (1, 2)]);
    let mut uses = template("web");
    uses["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "settings"}}]);
    let web = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"annotations": {"euston.dev/restart-on-config-change": "true"}},
        "spec": {
            "replicas": 4, "revisionHistoryLimit": 2, "progressDeadlineSeconds": 600,
            "selector": {"matchLabels": {"app": "web"}}, "template": uses,
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": bounds.0, "maxUnavailable": bounds.1}},
        },
    });
    create(server, "deployments", web, "web");
    let budget = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}},
    });
    create(server, "poddisruptionbudgets", budget, "web");
    let db = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "spec": {
            "replicas": 3, "revisionHistoryLimit": 2, "serviceName": "db",
            "selector": {"matchLabels": {"app": "db"}}, "template": template("db"),
            "podManagementPolicy": random.pick(&["OrderedReady", "Parallel"]),
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": random.pick(&[1, 2]), "partition": 0}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}],
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": random.pick(&["Retain", "Delete"])},
        },
    });
    create(server, "statefulsets", db, "db");
    let bounds = random.pick(&[(1, 0), (0, 1), (0, 2)]);
    let log = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet",
        "spec": {
            "revisionHistoryLimit": 2, "selector": {"matchLabels": {"app": "log"}}, "template": template("log"),
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": bounds.0, "maxUnavailable": bounds.1}},
        },
    });
    create(server, "daemonsets", log, "log");
    let old = json!({
        "apiVersion": "v1", "kind": "ReplicationController",
        "spec": {"replicas": 2, "selector": {"app": "old"}, "template": template("old")},
    });
    create(server, "replicationcontrollers", old, "old");
    let mut works = template("sum");
    works["spec"]["restartPolicy"] = "Never".into();
    let sum = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "spec": {
            "completions": 8, "parallelism": random.pick(&[1, 3, 8]), "backoffLimit": 1000,
            "selector": {"matchLabels": {"app": "sum"}}, "template": works,
        },
    });
    create(server, "jobs", sum, "sum");
}

/// Performs one random user action or node event.
fn step(server: &Server, random: &mut Random) -> String {
    let workload = random.pick(&[
        ("deployments", "web"),
        ("statefulsets", "db"),
        ("daemonsets", "log"),
    ]);
    let (resource, name) = workload;
    let excuse = || {
        server.0.watchman.lock().excused_until = server.now() + NEWS_TAKE;
    };
    match random.below(10) {
        0..5 => {
            let image = random.pick(&["v1", "v2", "v3", "v4", BROKEN]);
            set_image(server, resource, name, image);
            format!("{name} is to run {image}")
        }
        5..7 => {
            excuse();
            let (resource, name) = random.pick(&[
                ("deployments", "web"),
                ("statefulsets", "db"),
                ("replicationcontrollers", "old"),
            ]);
            let replicas = random.below(6);
            patch(
                server,
                resource,
                name,
                &json!({"spec": {"replicas": replicas}}),
            );
            format!("{name} is scaled to {replicas}")
        }
        7 => {
            excuse();
            let pods = server.with(|state| {
                let names = state
                    .list("pods")
                    .map(|pod| text(pod, "/metadata/name").to_owned());
                names.collect::<Vec<_>>()
            });
            if pods.is_empty() {
                return "there is nothing to delete".into();
            }
            let name = random.pick(&pods);
            server.with(|state| state.delete(&target("pods", &name), &Value::Null).unwrap());
            format!("{name} is deleted")
        }
        8 => {
            excuse();
            let name = random.pick(&["n1", "n2", "n3"]);
            let there = server.with(|state| state.get("nodes", "", name).is_some());
            if there {
                server.with(|state| state.delete(&target("nodes", name), &Value::Null).unwrap());
                format!("node {name} goes")
            } else {
                create(
                    server,
                    "nodes",
                    json!({"apiVersion": "v1", "kind": "Node"}),
                    name,
                );
                format!("node {name} comes")
            }
        }
        _ => {
            let value = random.below(1000).to_string();
            patch(
                server,
                "configmaps",
                "settings",
                &json!({"data": {"a": value}}),
            );
            "the settings change".into()
        }
    }
}

/// Waits until the final state is reached and no more writes occur.
async fn settle(server: &Server, told: &dyn Fn() -> String) {
    let end = Instant::now() + SETTLES_IN;
    loop {
        let before = server.with(|state| state.revision());
        sleep(Duration::from_secs(30)).await;
        let (now, well) = server.with(|state| (state.revision(), settled(state)));
        if well.is_ok() && now == before {
            return;
        }
        if Instant::now() > end {
            let last: Vec<String> = server.with(|state| {
                let last = state.log.iter().rev().take(30).rev();
                last.map(|change| {
                    let name = text(&change.object, "/metadata/name");
                    format!(
                        "{} {} {} {name}",
                        change.revision, change.event, change.resource
                    )
                })
                .collect()
            });
            panic!(
                "{}\nis not settled after {SETTLES_IN:?}: {well:?}; {} writes in the last 30 s:\n{}",
                told(),
                now - before,
                last.join("\n")
            );
        }
    }
}

/// Runs one scenario with faults, then lets it converge without them. `dies_at` crashes the leader
/// at that write.
async fn play(seed: u64, trouble: FaultRates, dies_at: Option<u64>) {
    let server = Server::new(seed);
    let mut random = Random::new(seed ^ 0xbeef);
    *server.0.trouble.lock() = trouble;
    *server.0.writes_left.lock() = dies_at;
    set_up(&server, &mut random);
    let _cluster = Cluster::start(&server, None);
    let mut told = vec![format!("seed {seed}, leader dies at {dies_at:?}:")];
    let began = Instant::now();
    let mut clocks = Random::new(seed ^ 0xc10c);
    let set_clocks = |hours: [i64; 2]| {
        let [cluster, nodes] = hours.map(jiff::SignedDuration::from_hours);
        server.0.time.set_skew(cluster);
        server.with(|state| state.node_skew = nodes);
    };
    for _ in 0..6 {
        if seed % 2 == 1 {
            let hours = [(); 2].map(|()| clocks.pick(&SKEW_HOURS) * clocks.pick(&[0, 1]));
            told.push(format!("the cluster and the nodes are {hours:?} h ahead"));
            set_clocks(hours);
        }
        sleep(Duration::from_millis(random.below(4000))).await;
        if dies_at.is_none() && random.percent(30) {
            *server.0.writes_left.lock() = Some(1 + random.below(20));
        }
        told.push(format!(
            "{:?} {}",
            began.elapsed(),
            step(&server, &mut random)
        ));
    }
    set_clocks([0, 0]);
    *server.0.trouble.lock() = FaultRates::default();
    for (resource, name) in [
        ("deployments", "web"),
        ("statefulsets", "db"),
        ("daemonsets", "log"),
    ] {
        let image = random.pick(&["v1", "v2", "v5"]);
        set_image(&server, resource, name, image);
    }
    let told = || told.join("\n  ");
    settle(&server, &told).await;
    let broken = server.0.watchman.lock().broken.clone();
    assert!(broken.is_empty(), "{}\nbroke promises: {broken:#?}", told());
}

pub(super) fn seeds() -> Vec<u64> {
    let asked = std::env::var("EUSTON_CONTROLLERS_SEEDS").ok();
    let range = asked.and_then(|text| {
        let (from, to) = text.split_once("..")?;
        Some(from.parse().ok()?..to.parse().ok()?)
    });
    FOUND.into_iter().chain(range.unwrap_or(SEEDS)).collect()
}

#[tokio::test(start_paused = true)]
async fn every_workload_settles_whatever_goes_wrong() {
    for seed in seeds() {
        let trouble = FaultRates {
            writes: seed % 4 * 4,
            watches: seed % 3 * 5,
            lag_ms: seed % 5 * 100,
        };
        play(seed, trouble, None).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_may_die_at_any_write() {
    for write in (1..60).step_by(6) {
        play(write, FaultRates::default(), Some(write)).await;
    }
}
