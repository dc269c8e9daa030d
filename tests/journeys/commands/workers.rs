//! `[[workers]]`

use euston_tests::wait::until;
use serde_json::{Value, json};

use super::{DEPLOYMENTS, SERVER, no_command_remains, with_input, write_project};
use crate::deploy::{euston, stdout};
use crate::harness::cluster::Cluster;
use crate::harness::events::{get, try_apply, until_object};
use crate::harness::site::assert_fails;

#[tokio::test]
async fn a_worker_follows_the_releases_of_its_application() {
    let cluster = Cluster::start(&[]);
    let (client, path) = (cluster.client().await, format!("{DEPLOYMENTS}/shop-mail"));
    let write = |workers: &str| {
        write_project(
            &cluster,
            "wires.wasm",
            &[SERVER, "secrets.KEY = 'shop'", workers],
        )
    };
    let spec = async || get(&client, &path).await["spec"].take();
    write("workers = [{ name = 'mail', command = 'deaf 81', replicas = 2 }]");
    with_input(&cluster, "secret set KEY", b"one");
    stdout(&cluster, "deploy hello.wasm --name shop-mail");
    assert_fails(&euston(&cluster, "deploy"), "is not a worker of shop");
    stdout(&cluster, "app delete shop-mail --yes");
    stdout(&cluster, "deploy");
    let status = stdout(&cluster, "app status");
    assert!(status.contains("shop-mail   Ready    2/2"), "{status}");
    for (label, is_accepted) in [("euston.dev/deploy", false), ("app", true)] {
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"namespace": "default", "name": "shop"},
            "spec": {"podSelector": {"matchLabels": {label: "shop"}}, "policyTypes": ["Egress"]},
        });
        let applied = try_apply(&client, policy).await;
        assert_eq!(applied.is_ok(), is_accepted, "{applied:?}");
    }
    let first = spec().await;
    let container = &first["template"]["spec"]["containers"][0];
    assert!(
        container["ports"].is_null() && container["env"][0]["name"] == "PORT",
        "{container}"
    );

    assert_fails(
        &euston(&cluster, "deploy -e NAME=broken -- unknown"),
        "exit code 1",
    );
    assert_eq!(spec().await, first);
    write("workers = [{ name = 'mail', command = 'unknown' }]");
    assert_fails(
        &euston(&cluster, "deploy"),
        "one of its workers does not: shop-mail failed",
    );
    until("the failure in both statuses", || async {
        let [own, all] = ["app status", "status"].map(|line| euston(&cluster, line));
        let text = String::from_utf8_lossy(&[own.stdout, all.stdout].concat()).into_owned();
        let is_shown = text
            .contains("Failing: its worker shop-mail fails, and its previous release still runs")
            && text.matches("[WorkerFailing]").count() == 2;
        (is_shown && !all.status.success())
            .then_some(())
            .ok_or(text)
    })
    .await;
    until("the worker's output", || async {
        let logs = stdout(&cluster, "app logs");
        logs.contains("[shop-mail-").then_some(()).ok_or(logs)
    })
    .await;
    write("");
    assert!(stdout(&cluster, "deploy -o json").contains("removed the worker mail"));
    no_command_remains(&client).await;
    stdout(&cluster, "app rollback --to 1");
    assert_eq!(spec().await, first);

    stdout(&cluster, "app scale 0");
    with_input(&cluster, "secret set KEY", b"two");
    until_object(&client, &path, |now: &Value| {
        now["spec"]["template"] != first["template"]
    })
    .await;
    assert!(stdout(&cluster, "app delete --yes").contains("deployment/shop-mail"));
    no_command_remains(&client).await;
}

#[test]
fn a_failed_start_shows_more_output_than_the_status_of_its_pod_has() {
    let cluster = Cluster::start(&[]);
    // The guest repeats its arguments in its error.
    let args = format!(
        r#"args = ["cat", "/missing", "first{}"]"#,
        r"\n  a frame of a long stack trace".repeat(120)
    );
    write_project(&cluster, "toolbox.wasm", &["worker = true", &args]);
    assert_fails(&euston(&cluster, "deploy"), "/missing first\n  a frame");
}

#[tokio::test]
async fn the_serving_release_gets_a_secret_that_changes_after_a_failed_one() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    let workers = "workers = [{ name = 'mail', command = 'deaf 81' }]";
    write_project(
        &cluster,
        "wires.wasm",
        &[SERVER, "secrets.KEY = 'shop'", workers],
    );
    with_input(&cluster, "secret set KEY", b"one");
    stdout(&cluster, "deploy");
    assert_fails(&euston(&cluster, "deploy -- unknown"), "exit code 1");
    let said = with_input(&cluster, "secret set KEY", b"two").stderr;
    assert!(String::from_utf8_lossy(&said).contains("returns to the one that serves"));
    // A worker is restarted after its application.
    let has_restarted = |now: &Value| now["spec"].to_string().contains("config-changed-at");
    until_object(&client, &format!("{DEPLOYMENTS}/shop-mail"), has_restarted).await;
    let restored = get(&client, &format!("{DEPLOYMENTS}/shop")).await;
    assert!(
        has_restarted(&restored) && !restored["spec"].to_string().contains("unknown"),
        "{restored}"
    );

    // `kubectl rollout undo` and the rollout check restore the template as it was.
    let path = format!("{DEPLOYMENTS}/shop");
    let changed_at = |template: &Value| {
        template["metadata"]["annotations"]["euston.dev/config-changed-at"].clone()
    };
    let working = get(&client, &path).await["spec"]["template"].take();
    let has_restarted = |now: &Value| changed_at(&now["spec"]["template"]) != changed_at(&working);
    assert_fails(&euston(&cluster, "deploy -- unknown"), "exit code 1");
    with_input(&cluster, "secret set KEY", b"three");
    until_object(&client, &path, |now| {
        has_restarted(now) && now["status"]["observedGeneration"] == now["metadata"]["generation"]
    })
    .await;
    let undo = json!([{"op": "replace", "path": "/spec/template", "value": working}]);
    let undo = http::Request::patch(&path)
        .header("content-type", "application/json-patch+json")
        .body(undo.to_string().into_bytes());
    assert!(!has_restarted(
        &client.request(undo.unwrap()).await.unwrap()
    ));
    until_object(&client, &format!("{path}-mail"), has_restarted).await;
}
