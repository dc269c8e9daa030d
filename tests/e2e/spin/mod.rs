//! Applications written with the stock SDKs of Spin and wasmCloud, against real database servers.

mod old_guests;
mod services;
mod triggers;

use std::process::{Command, Stdio};

use euston_tests::wait::{PATIENCE, until};
use http_body_util::{BodyExt, Empty};
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{Api, ListParams, LogParams};
use serde_json::{Value, json};
use test_support::databases::Server;
use tokio::io::AsyncWriteExt;

use crate::cluster::{Cluster, binary, finish, guest};
use crate::web;

const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../wasm-examples/spin-shop");
const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/e2e/spin/probe.toml");
const CORE: &str = "/api/v1/namespaces/default";

/// Runs `euston deploy` and returns the URL without its final slash.
fn deploy(cluster: &Cluster, args: &[&str]) -> String {
    String::from_utf8_lossy(&run_deploy(cluster, args).stdout)
        .trim_end_matches(['/', '\n'])
        .to_owned()
}

fn run_deploy(cluster: &Cluster, args: &[&str]) -> std::process::Output {
    let child = Command::new(binary())
        .arg("deploy")
        .args(args)
        .env("KUBECONFIG", cluster.kubeconfig())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let output = finish(child.unwrap(), "euston deploy");
    assert!(output.status.success(), "{output:?}");
    output
}

pub(crate) async fn create(client: &kube::Client, path: &str, manifest: impl ToString) {
    let request = http::Request::post(path).header("content-type", "application/yaml");
    let request = request.body(manifest.to_string().into_bytes()).unwrap();
    client.request::<Value>(request).await.unwrap();
}

/// Gives a server on loopback a Service.
pub(crate) async fn expose(client: &kube::Client, name: &str, port: u16, server: &Server) {
    let slice = json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/service-name": name } },
        "addressType": "IPv4",
        "ports": [{ "name": "", "port": server.port }],
        "endpoints": [{ "addresses": ["127.0.0.1"] }],
    });
    let service = json!({ "metadata": { "name": name }, "spec": { "ports": [{ "port": port }] } });
    create(client, &format!("{CORE}/services"), service).await;
    create(
        client,
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
        slice,
    )
    .await;
}

/// The status and the body of the response.
async fn send(request: http::request::Builder) -> String {
    let response = web::client().request(request.body(Empty::new()).unwrap());
    let response = tokio::time::timeout(PATIENCE, response)
        .await
        .unwrap()
        .unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    format!("{status} {}", String::from_utf8_lossy(&body))
}

async fn expect(url: &str, path: &str, wanted: &str) {
    let response = send(http::Request::get(format!("{url}{path}"))).await;
    assert!(
        response.contains(wanted),
        "{path}: {wanted:?} is not in {response}"
    );
}

/// Waits until the logs of all pods together contain a text so many times.
async fn logged(client: &kube::Client, text: &str, times: usize) {
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    until(text, || async {
        let mut log = String::new();
        for pod in pods.list(&ListParams::default()).await.unwrap() {
            let name = pod.metadata.name.unwrap();
            let container = pod.spec.unwrap().containers.pop().map(|last| last.name);
            let params = LogParams {
                container,
                ..LogParams::default()
            };
            log += &pods
                .logs(&name, &params)
                .await
                .unwrap_or_else(|error| error.to_string());
        }
        (log.matches(text).count() >= times)
            .then_some(())
            .ok_or(log)
    })
    .await;
}

#[tokio::test]
async fn the_shop_runs_through_deploy_and_as_a_spinapp_on_three_nodes() {
    let Some(postgres) = Server::postgres() else {
        return;
    };
    let cluster = Cluster::start(&["--nodes", "3"]);
    let client = cluster.client().await;
    expose(&client, "db", 5432, &postgres).await;
    let database = postgres.url("db", 5432);
    let order =
        |url: &str, cookie: &str| send(http::Request::post(format!("{url}/api/orders/{cookie}")));

    let variable = format!("--variable=database_url={database}");
    let url = deploy(
        &cluster,
        &[SHOP, &variable, "--replicas=3", "--node-port=31401"],
    );
    expect(&url, "/", "<h1>Cookie shop</h1>").await;
    expect(&url, "/style.css", "200 body").await;
    expect(&url, "/api/shop", "Cookie shop. Last order: none").await;
    assert_eq!(order(&url, "oat").await, "200 Order 1: oat\n");

    assert!(cluster.push(SHOP, "spin-shop:v1").status.success());
    let secret =
        json!({ "metadata": { "name": "spin-shop" }, "stringData": { "database-url": database } });
    create(&client, &format!("{CORE}/secrets"), secret).await;
    let apps = "/apis/core.spinkube.dev/v1alpha1/namespaces/default/spinapps";
    create(
        &client,
        apps,
        std::fs::read_to_string(format!("{SHOP}/spinapp.yaml")).unwrap(),
    )
    .await;
    let selector = json!({ "core.spinkube.dev/app-name": "shop" });
    let spec = json!({ "type": "NodePort", "selector": selector, "ports": [{ "port": 80, "nodePort": 31402 }] });
    create(
        &client,
        &format!("{CORE}/services"),
        json!({ "metadata": { "name": "public" }, "spec": spec }),
    )
    .await;
    until("three replicas are ready", || async {
        let request = http::Request::get(format!("{apps}/shop")).body(Vec::new());
        let app: Value = client.request(request.unwrap()).await.unwrap();
        (app["status"]["readyReplicas"] == 3)
            .then_some(())
            .ok_or_else(|| app["status"].to_string())
    })
    .await;
    for (node, last, next) in [
        (1, "oat", "ginger"),
        (2, "ginger", "lemon"),
        (3, "lemon", "rye"),
    ] {
        let url = format!("http://127.0.0.{node}:31402");
        until("the node port is open", || web::get_once(&url)).await;
        expect(
            &url,
            "/api/shop",
            &format!("Station bakery. Last order: {last}"),
        )
        .await;
        assert_eq!(
            order(&url, next).await,
            format!("200 Order {}: {next}\n", node + 1)
        );
        expect(
            &url,
            "/var/run/secrets/kubernetes.io/serviceaccount/token",
            "404 ",
        )
        .await;
    }

    // It also applies to connections that are pooled already.
    let policy = json!({ "metadata": { "name": "deny" }, "spec": { "podSelector": {}, "policyTypes": ["Egress"] } });
    create(
        &client,
        "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies",
        policy,
    )
    .await;
    until("a NetworkPolicy cuts off the database", || async {
        let response = order(&url, "oat").await;
        response.starts_with("500 ").then_some(()).ok_or(response)
    })
    .await;
}

/// A path of the probe application, and a part of its response.
const PROBES: &[(&str, &str)] = &[
    ("/.well-known/spin/info", r#""name""#),
    ("/teapot", "418 short and stout"),
    ("/private/variable?cookie", "404 "),
    ("/open/a/header?spin-path-info", r#""/a/header""#),
    ("/open/header?spin-client-addr", "127.0.0.1:"),
    ("/open/variable?cookie", r#"Ok("oat cookie")"#),
    ("/open/config?cookie", r#"Ok(Some("oat cookie"))"#),
    ("/open/variable?redis", "Undefined"),
    ("/closed/variable?cookie", "Undefined"),
    ("/open/env", r#"("OVEN", "hot")"#),
    ("/open/write?/probe.toml", "false"),
    ("/open/store?default", "Some([7]) false acd"),
    ("/async/store?default", "Some([7]) false acd"),
    ("/open/store?user_data", "Some([7]) false acd"),
    ("/open/store?cache", "Some([7]) false acd"),
    ("/open/bucket?cache", "[true, false] 3 [Some([51]), None]"),
    ("/async/store?cache", "AccessDenied"),
    ("/closed/bucket?default", "AccessDenied"),
    ("/open/sqlite?default", "Ok(1)"),
    ("/open/sqlite?default", "Ok(2)"),
    ("/closed/sqlite?default", "AccessDenied"),
    ("/open/fetch?/teapot", "200 418 "),
    ("/async/fetch?/teapot", "200 418 "),
    ("/open/fetch?http://self.alt/teapot", "200 418 "),
    ("/open/fetch?http://probe/teapot", "200 418 "),
    ("/open/fetch?http://probe:81/", "Denied"),
    (
        "/open/fetch?http://private.spin.internal/variable?cookie",
        "secret recipe",
    ),
    (
        "/async/fetch?http://private.spin.internal/variable?cookie",
        "secret recipe",
    ),
    ("/open/fetch?http://closed.spin.internal/", "Denied"),
    ("/async/fetch?http://probe/", "Denied"),
    ("/closed/fetch?http://probe/", "Denied"),
    ("/closed/fetch?/teapot", "Denied"),
    ("/async/tcp?cache:6379", "Ok(())"),
    ("/async/tcp?probe:80", "PermissionDenied"),
    ("/async/udp?cache:6379", "PermissionDenied"),
];

#[tokio::test]
async fn each_component_gets_what_its_manifest_allows() {
    let Some(redis) = Server::redis() else { return };
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    expose(&client, "cache", 6379, &redis).await;
    let address = redis.url("cache", 6379);
    let config = cluster.dir.join("runtime-config.toml");
    std::fs::write(
        &config,
        format!("[key_value_store.cache]\ntype = 'redis'\nurl = '{address}'\n"),
    )
    .unwrap();
    let (variable, config) = (
        format!("--variable=redis={address}"),
        format!("--runtime-config-file={}", config.display()),
    );
    let url = deploy(&cluster, &[PROBE, &variable, &config, "--node-port=31403"]);
    for (path, wanted) in PROBES {
        expect(&url, path, wanted).await;
    }
    let forged = http::Request::get(format!("{url}/open/env")).header("host", "open.spin.internal");
    assert!(send(forged).await.starts_with("404 "));
    logged(
        &client,
        r#""closed" may not reach http://probe:80; add it to allowed_outbound_hosts"#,
        1,
    )
    .await;

    let mut publisher = tokio::net::TcpStream::connect(("127.0.0.1", redis.port))
        .await
        .unwrap();
    let password = address
        .rsplit_once('@')
        .and_then(|(user, _)| user.rsplit(':').next());
    publisher
        .write_all(format!("AUTH {}\r\n", password.unwrap_or_default()).as_bytes())
        .await
        .unwrap();
    // The second round follows a lost connection.
    for round in 1..=2 {
        logged(&client, "subscribed to the Redis channels", round).await;
        publisher
            .write_all(b"PUBLISH orders oat\r\n")
            .await
            .unwrap();
        logged(&client, "blocking handler got oat", round).await;
        logged(&client, "async handler got oat", round).await;
        publisher
            .write_all(b"CLIENT KILL TYPE pubsub\r\n")
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn single_files_get_variables_buckets_and_storage_without_set_up() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    let module = guest("spin-probe.wasip1.wasm");
    let url = deploy(
        &cluster,
        &[
            &module,
            "--name=module",
            "--env=SPIN_VARIABLE_COOKIE=rye",
            "--node-port=31404",
        ],
    );
    expect(&url, "/variable?cookie", r#"Ok("rye")"#).await;
    expect(&url, "/store?default", "Some([7]) false acd").await;
    expect(&url, "/sqlite?default", "Ok(1)").await;

    // The second container finds what the first has stored.
    cluster.push_guests(&["wasmcloud-probe"]);
    let container = |name: &str, bucket: &str| {
        let mounts = json!([{ "name": "data", "mountPath": "/blobstore" }]);
        json!([{ "name": name, "image": "wasmcloud-probe:v1", "args": [bucket], "volumeMounts": mounts }])
    };
    let spec = json!({
        "restartPolicy": "Never",
        "initContainers": container("first", "in_memory"),
        "containers": container("second", ""),
        "volumes": [{ "name": "data", "emptyDir": {} }],
    });
    create(
        &client,
        &format!("{CORE}/pods"),
        json!({ "metadata": { "name": "wasmcloud" }, "spec": spec }),
    )
    .await;
    for line in [
        "flavour is Ok(None)",
        "counter 4",
        "container existed true",
        "intact true",
    ] {
        logged(&client, line, 1).await;
    }
}

#[tokio::test]
async fn a_request_without_memory_gets_503_and_an_event() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    cluster.push_guests(&["hello"]);
    // Room for one sandbox.
    let main = json!({ "name": "main", "image": "hello:v1", "resources": { "limits": { "memory": "2Mi" } } });
    let pod = json!({ "metadata": { "name": "small", "labels": { "app": "small" } }, "spec": { "containers": [main] } });
    create(&client, &format!("{CORE}/pods"), pod).await;
    web::node_port(&client, "small", 31_405).await;
    until("it serves", || web::get_once("http://127.0.0.1:31405/")).await;

    let slow = || send(http::Request::get("http://127.0.0.1:31405/slow?ms=60000"));
    let rejected = tokio::select! { response = slow() => response, response = slow() => response };
    assert!(
        rejected.starts_with("503 ") && rejected.contains("memory limit"),
        "{rejected}"
    );
    let events: Api<Event> = Api::default_namespaced(client);
    until("an event reports it", || async {
        let found = events
            .list(&ListParams::default().fields("reason=InsufficientMemory"))
            .await
            .unwrap();
        found.items.first().map(drop).ok_or_else(String::new)
    })
    .await;
}

/// This builds and compiles a further copy of the interpreter.
mod nightly {
    use super::{Cluster, deploy, expect};

    #[tokio::test]
    async fn python_runs_although_it_imports_spins_whole_world() {
        let file = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../wasm-examples/dist/greet-spin_python.wasm"
        );
        if !std::path::Path::new(file).exists() {
            return test_support::missing(
                "its guest; run wasm-examples/languages/build.sh spin_python",
            );
        }
        let cluster = Cluster::start(&[]);
        let url = deploy(
            &cluster,
            &[
                file,
                "--name=python",
                "--env=SPIN_VARIABLE_NAME=Python",
                "--node-port=31406",
            ],
        );
        expect(&url, "/", "Hello, Python! Visit 1.").await;
        expect(&url, "/", "Visit 2.").await;
    }
}
