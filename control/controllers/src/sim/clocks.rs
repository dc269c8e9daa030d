//! Deadlines, retention and schedules while the cluster time jumps.

use std::time::Duration;

use jiff::SignedDuration;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::serve::Server;
use super::story::{SKEW_HOURS, create, template};

const MINUTE: Duration = Duration::from_secs(60);

fn start() -> (Server, Cluster) {
    let server = Server::new(0);
    let node = json!({"apiVersion": "v1", "kind": "Node"});
    create(&server, "nodes", node, "n0");
    let cluster = Cluster::start(&server, None);
    (server, cluster)
}

fn job(name: &str, mut spec: Value) -> Value {
    spec["selector"] = json!({"matchLabels": {"app": name}});
    spec["template"] = template(name);
    spec["template"]["spec"]["restartPolicy"] = "Never".into();
    json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec})
}

#[tokio::test(start_paused = true)]
async fn deadlines_and_retention_of_jobs_count_elapsed_time() {
    for hours in SKEW_HOURS {
        let (server, _cluster) = start();
        // Each fails after 5 minutes, and is deleted after 10.
        let spec = json!({"completions": 1, "parallelism": 0, "activeDeadlineSeconds": 300, "ttlSecondsAfterFinished": 300});
        let state = |name| {
            server.with(|state| match state.get("jobs", "default", name) {
                Some(job) if job["status"]["conditions"].is_null() => "active",
                Some(job) if job["metadata"]["deletionTimestamp"].is_null() => "failed",
                _ => "deleted",
            })
        };
        for (skew, new, expect) in [
            (0, "a", ["active", "deleted"]),
            (hours, "b", ["failed", "active"]),
            (0, "c", ["deleted", "failed"]),
            (-hours, "d", ["deleted", "deleted"]),
        ] {
            server.0.time.set_skew(SignedDuration::from_hours(skew));
            // A new leader examines every Job.
            server.0.died.notify_one();
            create(&server, "jobs", job(new, spec.clone()), new);
            sleep(4 * MINUTE).await;
            assert_eq!(["a", "b"].map(state), expect, "{hours} h, after {new}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_follows_a_corrected_clock() {
    for hours in SKEW_HOURS {
        let (server, _cluster) = start();
        let idle = job("tick", json!({"completions": 1, "parallelism": 0}));
        let spec = json!({"schedule": "*/10 * * * *", "jobTemplate": {"spec": idle["spec"]}});
        let cron = json!({"apiVersion": "batch/v1", "kind": "CronJob", "spec": spec});
        create(&server, "cronjobs", cron, "tick");
        // The timer that is set by the wrong clock would end 5 minutes late.
        for skew in [0, hours * 60 + 5] {
            server.0.time.set_skew(SignedDuration::from_mins(skew));
            sleep(14 * MINUTE).await;
        }
        server.0.time.set_skew(SignedDuration::ZERO);
        sleep(3 * MINUTE).await;
        let name = format!("tick-{}", server.now().as_second() / 60 - 1);
        let has_run = server.with(|state| state.get("jobs", "default", &name).is_some());
        assert!(has_run, "{hours} h");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_on_a_node_that_is_ahead_becomes_available_in_time() {
    let (server, _cluster) = start();
    server.with(|state| state.node_skew = SignedDuration::from_hours(1));
    let spec = json!({"replicas": 1, "minReadySeconds": 90, "selector": {"matchLabels": {"app": "a"}}, "template": template("a")});
    let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "spec": spec});
    create(&server, "replicasets", set, "a");
    for expect in [false, true] {
        sleep(MINUTE).await;
        let is_available = server.with(|state| {
            state.get("replicasets", "default", "a").unwrap()["status"]["availableReplicas"] == 1
        });
        assert_eq!(is_available, expect);
    }
}
