//! `euston deploy` and `euston app`.

use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use euston_tests::wait::until;
use serde_json::Value;
use test_support::loopback::free_node_port;

use crate::harness::cluster::{Cluster, binary, finish, guest};
use crate::harness::events::{get, until_object};
use crate::harness::site::assert_fails;
use crate::harness::web::get_once;

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/hello";

/// Starts `euston LINE`, in which `NAME.wasm` is an example guest.
pub fn spawn(cluster: &Cluster, line: &str) -> Child {
    let resolve = |word: &str| match word.ends_with(".wasm") {
        true => guest(word),
        false => word.to_owned(),
    };
    let child = Command::new(binary())
        .args(line.split(' ').map(resolve))
        .current_dir(&cluster.dir)
        .env("KUBECONFIG", cluster.kubeconfig())
        .env("XDG_CACHE_HOME", &cluster.dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    child.unwrap()
}

pub fn euston(cluster: &Cluster, line: &str) -> Output {
    finish(spawn(cluster, line), line)
}

#[track_caller]
pub fn stdout(cluster: &Cluster, line: &str) -> String {
    let output = euston(cluster, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// No retry: the URL must serve the new version as soon as it is printed.
async fn serves(url: &str, text: &str) {
    let body = get_once(url).await.unwrap();
    assert!(body.contains(text), "{text} is not in {body}");
}

#[tokio::test]
async fn a_component_is_deployed_updated_and_scaled_to_zero() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    let (client, port) = (cluster.client().await, free_node_port());
    let deploy = |flags: &str| stdout(&cluster, &format!("deploy hello.wasm {flags}"));
    let url = deploy(&format!(
        "--replicas 2 --node-port {port} -e A=1 -e NAME=$(A)$$"
    ));
    serves(&url, "Hello, $(A)$$!").await;
    let result: Value = serde_json::from_str(&deploy("-o json")).unwrap();
    serves(&url, "Hello, world!").await;
    assert!(result["url"] == url && result["replicas"] == 2, "{result}");
    let deployment = get(&client, DEPLOYMENT).await;
    let image = &deployment["spec"]["template"]["spec"]["containers"][0]["image"];
    assert!(image.to_string().contains("hello@sha256:"), "{image}");

    let crash = "deploy crasher.wasm --name hello --port 80 -- exit 3";
    assert_fails(&euston(&cluster, crash), "exit code 3");
    serves(&url, "Hello, world!").await;

    deploy("--scale-to-zero 2s -e NAME=again");
    until_object(&client, DEPLOYMENT, |found| {
        let ready = found["status"]["readyReplicas"].as_u64().unwrap_or(0);
        found["spec"]["replicas"] == 0 && ready == 0
    })
    .await;
    serves(&url, "Hello, again!").await;
}

#[tokio::test]
async fn a_rollback_returns_to_the_previous_code_and_variables() {
    let cluster = Cluster::start(&[]);
    let first = format!(
        "deploy hello.wasm -e NAME=one --node-port {}",
        free_node_port()
    );
    let url = stdout(&cluster, &first);
    let rollback = "app rollback hello";
    assert_fails(&euston(&cluster, rollback), "no earlier working release");
    stdout(&cluster, "deploy streams.wasm --name hello --port 80");
    serves(&url, "of this sandbox").await;

    stdout(&cluster, rollback);
    until("the first release serves", || async {
        let body = get_once(&url).await?;
        body.contains("Hello, one!").then_some(()).ok_or(body)
    })
    .await;
}

#[tokio::test]
async fn a_deployment_fails_if_its_application_is_deleted_before_the_url_is_verified() {
    // Without a gateway, the command waits some seconds for the domain.
    let cluster = Cluster::start(&["--ingress-http", "off", "--ingress-https", "off"]);
    let (client, port) = (cluster.client().await, free_node_port());
    let line = format!("deploy hello.wasm --domain hello.localhost --node-port {port}");
    let deploying = spawn(&cluster, &line);
    let url = format!("http://127.0.0.1:{port}/");
    until("it serves", || get_once(&url)).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let delete = http::Request::delete(DEPLOYMENT).body(Vec::new()).unwrap();
    client.request_text(delete).await.unwrap();
    assert_fails(&finish(deploying, &line), "Deployment hello was deleted");
}
