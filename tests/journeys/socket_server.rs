//! `euston deploy` for commands that keep running.

use std::fs;

use euston_tests::wait::until;
use test_support::loopback::free_node_port;

use crate::deploy::{euston, stdout};
use crate::harness::cluster::{Cluster, guest};
use crate::harness::events::until_object;
use crate::harness::site::assert_fails;
use crate::harness::traffic::Traffic;
use crate::harness::web::get_once;

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/web";
const SERVICES: &str = "/api/v1/namespaces/default/services";

fn write_project(cluster: &Cluster, keys: &str) {
    let text = format!(
        "edition = 2\nname = 'web'\nsource = '{}'\n{keys}",
        guest("wires.wasm")
    );
    fs::write(cluster.dir.join("euston.toml"), text).unwrap();
}

fn write_server(cluster: &Cluster, keys: &str) {
    let image = "image = { cmd = ['./wires', 'web', '0.0.0.0'], env.NAME = 'image' }";
    let port = free_node_port();
    write_project(
        cluster,
        &format!("port = 3000\nprotocol = 'http'\nnode-port = {port}\n{image}\n{keys}"),
    );
}

async fn logs_contain(cluster: &Cluster, name: &str, part: &str) {
    until(part, || async {
        let logs = stdout(cluster, &format!("app logs {name}"));
        logs.contains(part).then_some(()).ok_or(logs)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_http_server_is_managed_like_a_handler() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    write_server(&cluster, "");
    let url = stdout(&cluster, "deploy");
    assert_eq!(get_once(&url).await.unwrap(), "image");
    for (name, port) in [("alias", 80), ("own", 3000)] {
        stdout(
            &cluster,
            &format!("deploy wires.wasm --name {name} -- get web:{port}"),
        );
        logs_contain(&cluster, name, "200 OK").await;
    }

    let bytes = stdout(&cluster, "deploy --protocol tcp -e NAME=bytes");
    assert_eq!(bytes, url.replace("http", "tcp"));
    assert!(stdout(&cluster, "app status web").contains(&bytes));
    stdout(&cluster, "app rollback web");
    assert_eq!(get_once(&url).await.unwrap(), "image");
    let status = stdout(&cluster, "app status web");
    assert!(
        status.contains(&url) && status.matches("http://").count() == 1,
        "{status}"
    );
    stdout(&cluster, "app scale web 2");

    let traffic = Traffic::begin(std::slice::from_ref(&url));
    traffic.went_on("two replicas").await;
    assert_fails(
        &euston(&cluster, "deploy -e STATUS=500"),
        "the rollout of web failed",
    );
    drop(traffic);

    // As in Kubernetes, arguments replace the whole of `cmd`.
    stdout(
        &cluster,
        "deploy --scale-to-zero 2s -e NAME=again -- /wires web 0.0.0.0",
    );
    until_object(&client, DEPLOYMENT, |found| {
        found["spec"]["replicas"] == 0 && found["status"]["replicas"].as_u64().unwrap_or(0) == 0
    })
    .await;
    assert_eq!(get_once(&url).await.unwrap(), "again");
    stdout(&cluster, "app delete web --yes");
    until_object(&client, SERVICES, |all| {
        !all.to_string().contains("\"web\"")
    })
    .await;
}

#[tokio::test]
async fn a_server_on_a_wrong_address_does_not_replace_the_previous_release() {
    let cluster = Cluster::start(&[]);
    write_server(
        &cluster,
        "events.schedules = [{ name = 'tick', schedule = '* * * * * *', path = '/tick' }]",
    );
    let url = stdout(&cluster, "deploy");
    logs_contain(&cluster, "web", "POST /tick").await;
    for (flags, message) in [
        (
            "-- web 127.0.0.1",
            "listens on 127.0.0.1:3000, which only its own pod",
        ),
        (
            "-e PORT=4000",
            "listens on 0.0.0.0:4000, and not on port 3000",
        ),
    ] {
        assert_fails(
            &euston(&cluster, &format!("deploy -e NAME=wrong {flags}")),
            message,
        );
        assert_eq!(get_once(&url).await.unwrap(), "image");
    }
}

#[test]
fn a_command_without_a_port_is_a_job_unless_it_is_a_worker() {
    let cluster = Cluster::start(&[]);
    write_project(&cluster, "");
    let job = String::from_utf8(euston(&cluster, "deploy -- deaf 81").stderr).unwrap();
    assert!(job.contains("job/web") && job.contains("--port"), "{job}");
    write_project(&cluster, "worker = true");
    let worker = stdout(&cluster, "deploy -o json -- deaf 81");
    assert!(worker.contains(r#""kind":"Deployment""#), "{worker}");
    assert_fails(&euston(&cluster, "deploy -- unknown"), "exit code 1");
}
