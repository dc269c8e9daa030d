//! What the serving release keeps when the next one fails.

use euston_tests::wait::until;
use serde_json::Value;

use super::{DEPLOYMENTS, PODS, SERVER, SLEEPER, with_input, write_project};
use crate::deploy::{euston, stdout};
use crate::harness::cluster::Cluster;
use crate::harness::events::{get, until_object};
use crate::harness::site::assert_fails;

#[tokio::test]
async fn a_secret_file_reaches_the_serving_release_although_the_failed_one_lacks_it() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    write_project(
        &cluster,
        "toolbox.wasm",
        &[SLEEPER, "secret-files.'/etc/shop.cfg' = 'shop'"],
    );
    assert_fails(
        &euston(&cluster, "deploy"),
        "euston secret set shop shop.cfg --from-file",
    );
    with_input(&cluster, "secret set shop shop.cfg", b"one");
    stdout(&cluster, "deploy");
    assert_eq!(
        stdout(&cluster, "app run -- cat /etc/shop.cfg").trim(),
        "one"
    );
    let selected = format!("{PODS}?labelSelector=euston.dev/deploy,!euston.dev/command");
    let first = get(&client, &selected).await["items"][0]["metadata"]["uid"].take();

    write_project(
        &cluster,
        "toolbox.wasm",
        &["worker = true\nargs = ['exit', '3']"],
    );
    assert_fails(&euston(&cluster, "deploy"), "exit code 3");
    with_input(&cluster, "secret set shop shop.cfg", b"two");
    until_object(&client, &selected, |pods| {
        let (pod, other) = (&pods["items"][0], &pods["items"][1]);
        other.is_null()
            && pod["metadata"]["uid"] != first
            && pod["spec"]["containers"][0]["args"][0] == "sleep"
    })
    .await;
    assert_eq!(
        stdout(&cluster, "app run -- cat /etc/shop.cfg").trim(),
        "two"
    );
}

#[tokio::test]
async fn a_failed_release_keeps_the_scaling_and_its_command_shows_in_both_statuses() {
    let cluster = Cluster::start(&[]);
    let (client, path) = (cluster.client().await, format!("{DEPLOYMENTS}/shop"));
    let scaling = async || {
        let now = get(&client, &path).await;
        let annotation = |key: &str| now["metadata"]["annotations"][key].clone();
        [
            now["spec"]["replicas"].clone(),
            annotation("euston.dev/scale-to-zero"),
            annotation("euston.dev/replicas-max"),
        ]
    };
    write_project(
        &cluster,
        "wires.wasm",
        &[
            SERVER,
            "scaling = { replicas = 2, min = 2, max = 4, to-zero = '1h' }",
        ],
    );
    stdout(&cluster, "deploy");
    let before = scaling().await;
    assert!(!before.contains(&Value::Null), "{before:?}");
    write_project(&cluster, "wires.wasm", &[SERVER, "scaling.replicas = 1"]);
    for _ in 0..2 {
        assert_fails(
            &euston(&cluster, "deploy -- unknown"),
            "keeps its previous scaling",
        );
        assert_eq!(scaling().await, before);
    }

    write_project(
        &cluster,
        "wires.wasm",
        &[SERVER, "release.command = 'unknown'"],
    );
    assert_fails(&euston(&cluster, "deploy"), "nothing was deployed");
    let statuses = || {
        ["app status", "status"]
            .map(|line| stdout(&cluster, line))
            .concat()
    };
    until("the warning", || async {
        let text = statuses();
        let is_shown = text.matches("[ReleaseIncomplete]").count() == 2;
        (is_shown && !text.contains("Nothing is broken"))
            .then_some(())
            .ok_or(text)
    })
    .await;
    write_project(&cluster, "wires.wasm", &[SERVER]);
    assert!(!stdout(&cluster, "deploy -o json").contains("release-command"));
    until("the end of the warning", || async {
        let text = statuses();
        (!text.contains("[ReleaseIncomplete]"))
            .then_some(())
            .ok_or(text)
    })
    .await;
}
