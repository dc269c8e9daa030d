//! Metrics and the JSON log across a leader change.

use euston_tests::wait::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::site::Site;

/// There are no nodes, so neither can be scheduled.
const PODS: &str = "
{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{name: a, image: a}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: b}, spec: {containers: [{name: b, image: b}], schedulingGates: [{name: g}]}}
";
const METRICS: &str = "get --raw /metrics";
const DEPTH: &str = "workqueue_depth{name=\"deployment\"}";

fn has_pending(metrics: &str, count: u8) -> bool {
    let line = |queue| format!("scheduler_pending_pods{{queue=\"{queue}\"}} {count}\n");
    metrics.contains(&line("unschedulable")) && metrics.contains(&line("gated"))
}

/// The one of these servers that runs the scheduler and the controllers.
async fn leader(site: &Site, among: &[usize]) -> usize {
    until("a server reports the pending pods", || async {
        let leads = |number: &usize| {
            let metrics = site.kubectl(*number, METRICS, "");
            metrics.is_ok_and(|text| has_pending(&text, 1) && text.contains(DEPTH))
        };
        among.iter().copied().find(leads).ok_or(String::new())
    })
    .await
}

/// Waits for a log record whose fields satisfy a condition.
async fn logs(site: &Site, number: usize, holds: impl Fn(&str, &Value) -> bool) {
    until("the log has the record", || async {
        let log = std::fs::read_to_string(site.data(number).with_extension("log")).unwrap();
        let complete = log
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        let records: Vec<Value> = complete
            .map(|line| serde_json::from_str(line).expect(line))
            .collect();
        let mut fields = records.iter().map(|record| &record["fields"]);
        let found = fields.any(|fields| holds(fields["message"].as_str().unwrap(), fields));
        found.then_some(()).ok_or(log)
    })
    .await;
}

#[tokio::test]
async fn gauges_move_with_the_leader_and_the_log_names_members() {
    let Some(mut site) = Site::start(3, "no-agent: true\nlog-format: json").await else {
        return;
    };
    site.shows(1, "get serviceaccount default", |_| true).await;
    site.kubectl(1, "create -f -", PODS).unwrap();
    let old = leader(&site, &[1, 2, 3]).await;
    let pid = site.servers[old - 1].id().unwrap().try_into().unwrap();
    let pid = Pid::from_raw(pid).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    let others: Vec<usize> = (1..=3).filter(|number| *number != old).collect();
    let new = leader(&site, &others).await;
    kill_process(pid, Signal::CONT).unwrap();

    let metrics = site
        .shows(old, METRICS, |text| {
            has_pending(text, 0) && !text.contains(DEPTH)
        })
        .await;
    let attempts = "scheduler_schedule_attempts_total{profile=\"default-scheduler\",result=\"unschedulable\"} ";
    let attempts = metrics.lines().find_map(|line| line.strip_prefix(attempts));
    assert_ne!(attempts.unwrap(), "0", "counters outlive the leadership");

    site.servers[old - 1].kill().await.unwrap();
    logs(&site, new, |message, _| {
        message == format!("s{new} is the leader")
    })
    .await;
    logs(&site, new, |message, fields| {
        message.starts_with("cannot reach another member") && fields["member"] == format!("s{old}")
    })
    .await;
}
