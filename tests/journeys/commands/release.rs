//! `[release]`

use super::{
    DEPLOYMENTS, JOBS, PODS, SERVER, SLEEPER, expect_lines, no_command_remains, write_project,
};
use crate::deploy::{euston, spawn, stdout};
use crate::harness::cluster::{Cluster, finish};
use crate::harness::events::{delete, get, until_object};
use crate::harness::site::assert_fails;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

fn stderr(cluster: &Cluster, line: &str) -> String {
    let output = euston(cluster, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test]
async fn a_release_command_runs_once_with_the_new_settings_and_its_failure_changes_nothing() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    let write = |value: &str, release: &str| {
        std::fs::write(cluster.dir.join("vars"), format!("KEY={value}")).unwrap();
        write_project(
            &cluster,
            "toolbox.wasm",
            &[SLEEPER, "env-files = ['vars']\n[release]", release],
        );
    };
    let state = async || {
        [
            get(&client, DEPLOYMENTS).await["items"][0]["spec"].clone(),
            get(&client, SECRETS).await["items"].clone(),
        ]
    };
    for (value, failing, message) in [
        (
            "one",
            "command = 'exit 3'",
            "nothing was deployed: exit code 3",
        ),
        (
            "two",
            "command = 'sleep'\ntimeout = '1s'",
            "within release.timeout",
        ),
    ] {
        let before = state().await;
        write(value, failing);
        assert_fails(&euston(&cluster, "deploy"), message);
        assert_eq!(state().await, before);
        write(value, "command = 'env KEY'");
        let both = stderr(&cluster, "deploy") + &stderr(&cluster, "deploy");
        assert_eq!(
            both.matches(&format!("[release] {value}")).count(),
            1,
            "{both}"
        );
    }
    assert!(stderr(&cluster, "deploy --dry-run").contains("do not include the release command"));
    no_command_remains(&client).await;
}

#[tokio::test]
async fn release_commands_take_turns_and_precede_their_rollouts() {
    let cluster = Cluster::start(&[]);
    write_project(&cluster, "wires.wasm", &[SERVER]);
    stdout(&cluster, "deploy -e NAME=previous");
    write_project(
        &cluster,
        "daemon.wasm",
        &["worker = true\nrelease.command = 'idle'"],
    );
    let mut first = spawn(&cluster, "deploy");
    let of_first = expect_lines(first.stderr.take());
    of_first("[release] limit");
    write_project(
        &cluster,
        "wires.wasm",
        &[SERVER, "release.command = 'get shop:80'"],
    );
    let mut second = spawn(&cluster, "deploy -e NAME=next");
    let of_second = expect_lines(second.stderr.take());
    of_second("Waiting for the release command of another deployment");

    // The first command exits with 0 when it is stopped, which is no success.
    let client = cluster.client().await;
    let jobs = get(&client, JOBS).await;
    let name = jobs["items"][0]["metadata"]["name"].as_str().unwrap();
    delete(
        &client,
        &format!("{JOBS}/{name}?propagationPolicy=Background"),
    )
    .await;
    of_first("nothing was deployed");
    of_second("[release] previous");
    assert_eq!(
        [first, second].map(|child| finish(child, "deploy").status.success()),
        [false, true]
    );
}

#[tokio::test]
async fn a_release_command_does_not_run_again_after_a_restart_of_its_node() {
    let cluster = Cluster::start(&[]);
    write_project(
        &cluster,
        "daemon.wasm",
        &["worker = true\nrelease.command = 'idle'"],
    );
    let mut deploying = spawn(&cluster, "deploy");
    expect_lines(deploying.stderr.take())("[release] limit");
    deploying.kill().unwrap();
    deploying.wait().unwrap();
    let cluster = cluster.kill_and_restart();
    until_object(&cluster.client().await, PODS, |pods| {
        pods.to_string().contains("does not start again")
    })
    .await;
}
