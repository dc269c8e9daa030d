//! Machines whose wall clocks are wrong.

use std::process::Command;

use euston_tests::wait::until;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use serde_json::Value;

use super::{Machine, Site, config_map};
use crate::cluster::binary;
use crate::harness::clock::MovableClock;

/// Runs a command against `s1`, and returns its text.
fn run(site: &Site, clock: &MovableClock, line: &str) -> String {
    let mut command = Command::new(binary());
    clock.apply(command.args(line.split(' ')));
    let output = command.env("KUBECONFIG", site.kubeconfig("s1")).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

async fn status_reports(site: &Site, expect: &[&str]) {
    until(&format!("the status reports {expect:?}"), || async {
        let report: Value = serde_json::from_slice(&site.euston("s1", &["status"]).stdout).unwrap();
        let problems = report["problems"].as_array().unwrap().iter();
        let found = problems
            .filter(|one| one["reason"] == "ClockSkew")
            .map(|one| {
                ["name", "message"]
                    .map(|field| one[field].as_str().unwrap())
                    .join(": ")
            });
        let is_right = report["cluster"].is_object() && Vec::from_iter(found) == expect;
        is_right.then_some(()).ok_or(report.to_string())
    })
    .await;
}

fn put(site: &Site, bucket: &str, ttl: &str) {
    site.ask("s1", &["kv", "ttl", ttl, "-b", bucket]);
    site.ask("s1", &["kv", "put", "key", "value", "-b", bucket]);
}

fn has(site: &Site, bucket: &str) -> bool {
    let output = site.euston("s1", &["kv", "get", "key", "-b", bucket]);
    output.status.success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_wrong_clock_is_named_and_follows_the_majority() {
    let site = Site::new();
    let clocks = ["s1-clock", "w1-clock"].map(|file| MovableClock::new(site.data(file)));
    let [Some(leader), Some(agent)] = clocks else {
        return;
    };
    let s1 = Machine::spawn(leader.apply(site.command("server", "s1", 1).arg("--no-agent")));
    let _others = [2, 3].map(|number| site.server(number, Some(1), &["--no-agent"]));
    let mut join = site.command("agent", "w1", 101);
    join.args(["--server", &site.url(1), "--token"]);
    let _w1 = Machine::spawn(agent.apply(join.arg(site.token("agent"))));
    site.voters("s1", 3).await;
    put(&site, "long", "1h");
    // It outlasts a check for certificates that are due.
    put(&site, "short", "8s");

    leader.set("+300d");
    agent.set("-4m");
    until("the short entry expires", || async {
        (!has(&site, "short")).then_some(()).ok_or(String::new())
    })
    .await;
    let expect = [
        "s1: its clock is 300 days ahead of the other machines",
        "w1: its clock is 4 min behind the other machines",
    ];
    status_reports(&site, &expect).await;
    assert!(has(&site, "long"));
    let maps: Api<ConfigMap> = Api::default_namespaced(s1.client().await);
    let map = maps.create(&PostParams::default(), &config_map("a")).await;
    let created = map.unwrap().metadata.creation_timestamp.unwrap().0;
    assert_eq!(created.duration_since(Timestamp::now()).as_hours(), 0);

    leader.set("+0");
    agent.set("+0");
    status_reports(&site, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_server_that_starts_with_a_wrong_clock_erases_nothing() {
    let site = Site::new();
    let Some(clock) = MovableClock::new(site.data("clock")) else {
        return;
    };
    let start = || Machine::spawn(clock.apply(site.command("server", "s1", 1).arg("--no-agent")));
    // Its CA and first certificates come from a wrong clock too.
    clock.set("+300d");
    let mut server = start();
    run(&site, &clock, "kv ttl 1h -b first");
    run(&site, &clock, "kv put key value -b first");
    server.kill();
    clock.set("+0");
    server = start();
    put(&site, "long", "1h");

    server.kill();
    clock.set("+30d");
    server = start();
    let expect = [
        "s1: its clock is 270 days behind the time before a recent jump",
        ": this computer's clock is 30 days behind the cluster time",
    ];
    status_reports(&site, &expect).await;
    assert!(has(&site, "first") && has(&site, "long"));

    // After a reboot, there is no monotonic clock to compare with.
    server.kill();
    let file = site.data("s1").join("clock.json");
    let mut saved: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    saved["bootId"] = "earlier".into();
    std::fs::write(file, saved.to_string()).unwrap();
    clock.set("+60d");
    let _server = start();
    assert!(has(&site, "first") && has(&site, "long"));

    put(&site, "short", "6s");
    clock.set("+0");
    until("an entry from the wrong clock expires", || async {
        (!has(&site, "short")).then_some(()).ok_or(String::new())
    })
    .await;
    assert!(has(&site, "first") && has(&site, "long"));
}
