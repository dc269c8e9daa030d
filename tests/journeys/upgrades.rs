//! Upgraded connections, such as WebSockets, to a resident server.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use euston_tests::wait::{PATIENCE, until};
use serde_json::json;
use test_support::loopback::free_node_port;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::deploy::stdout;
use crate::harness::cluster::{Cluster, guest};
use crate::harness::events::{apply, get, until_object};
use crate::harness::web;

const HOST: &str = "chat.localhost";
const UPGRADE: &str = "connection: upgrade\r\nupgrade: echo\r\n";
const FORGED: &str = "euston-peer: 192.0.2.1\r\neuston_peer: 192.0.2.1\r\neuston-scheme: https\r\n";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn write_project(cluster: &Cluster, keys: &str) {
    let source = guest("upgrader.wasm");
    let text = format!("edition = 2\nname = 'chat'\nsource = '{source}'\n{keys}");
    fs::write(cluster.dir.join("euston.toml"), text).unwrap();
}

/// Reads up to an empty line.
async fn part(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        let byte = tokio::time::timeout(PATIENCE, stream.read_u8()).await;
        text.push(byte.expect(&text).expect(&text).into());
    }
    text
}

/// Sends a request, and returns its status.
async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), path: &str, headers: &str) -> u16 {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {HOST}\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    part(stream).await[9..12].parse().unwrap()
}

/// Upgrades a connection, checks its echo, and returns the head that the worker got.
async fn upgrade(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), headers: &str) -> String {
    let headers = format!("{UPGRADE}{headers}");
    assert_eq!(ask(stream, "/room?a=1", &headers).await, 101);
    let head = part(stream).await;
    assert!(head.contains("GET /room?a=1 HTTP/1.1\r\n"), "{head}");
    assert!(head.contains(&format!("\nhost: {HOST}\r\n")), "{head}");
    assert!(!head.contains("192.0.2.1"), "{head}");
    check_echo(stream).await;
    head
}

async fn check_echo(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) {
    stream.write_all(b"hello\r\n\r\n").await.unwrap();
    assert_eq!(part(stream).await, "hello\r\n\r\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_wake_and_keep_a_pod_and_delay_no_rollout() {
    let cluster = Cluster::start(&[]);
    let (client, port) = (cluster.client().await, free_node_port());
    write_project(
        &cluster,
        &format!(
            "node-port = {port}\nsandbox.workers = 2\nscaling = {{ to-zero = '2s', max = 1 }}\n\
             limits = {{ request-timeout = '5s', grace-period = '20m' }}"
        ),
    );
    stdout(&cluster, "deploy");
    let connect = async || TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let until_zero = || until_object(&client, PODS, |pods| pods["items"][0].is_null());
    until_zero().await;

    let (mut first, mut second) = (connect().await, connect().await);
    let heads = [
        upgrade(&mut first, FORGED).await,
        upgrade(&mut second, "").await,
    ];
    for head in &heads {
        assert!(head.contains("euston-peer: 127.0.0.1\r\n"), "{head}");
        assert!(head.contains("euston-scheme: http\r\n"), "{head}");
    }
    assert_ne!(heads[0].lines().next(), heads[1].lines().next());

    let mut other = connect().await;
    let refused = UPGRADE.replace("echo", "refused");
    assert_eq!(ask(&mut other, "/", &refused).await, 426);
    assert_eq!(part(&mut other).await, "no\r\n\r\n");
    let headers = format!("{FORGED}connection: close\r\n");
    assert_eq!(ask(&mut other, "/", &headers).await, 200);
    let mut seen = String::new();
    other.read_to_string(&mut seen).await.unwrap();
    assert!(seen.contains(HOST) && !seen.contains("euston"), "{seen}");

    // Longer than the request timeout and the idle time together.
    tokio::time::sleep(Duration::from_secs(9)).await;
    check_echo(&mut first).await;
    stdout(&cluster, "deploy -e RELEASE=2");
    for stream in [&mut first, &mut second] {
        assert_eq!(part(stream).await, "going away\r\n\r\n");
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    }
    upgrade(&mut connect().await, "").await;
    drop((first, second));
    until_zero().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_passes_the_protections_and_its_socket_has_no_other_route() {
    let cluster = Cluster::start(&["--nodes", "2"]);
    let client = cluster.client().await;
    let dir = tempfile::tempdir().unwrap();
    let authority = euston_tls::Authority::load_or_create(dir.path()).unwrap();
    let issued = authority.issue_server("chat", &[], &[HOST.to_owned()]);
    let issued = issued.unwrap();
    let metadata = json!({"namespace": "default", "name": "front"});
    let data = json!({"username": "a", "password": "b", "tls.crt": issued.cert_pem, "tls.key": issued.key_pem});
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
    apply(&client, secret).await;
    write_project(
        &cluster,
        "protect-event-paths = true\nevents.subscriptions = [{ name = 'orders', path = '/orders' }]",
    );
    stdout(&cluster, "deploy");
    let backend = json!({"service": {"name": "chat", "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    let mut ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata,
        "spec": {"tls": [{"hosts": [HOST], "secretName": "front"}], "rules": [{"host": HOST, "http": {"paths": paths}}]},
    });
    ingress["metadata"]["annotations"] = json!({"euston.dev/basic-auth-secret": "front"});
    apply(&client, ingress).await;

    let tls = euston_tls::client_config(authority.ca_pem(), None).unwrap();
    let tls = TlsConnector::from(Arc::new(tls));
    let password = "authorization: Basic YTpi\r\n";
    // One of the gateways is on another node than the pod.
    for node in ["node-1", "node-2"] {
        let (_, https) = web::gateway(&client, node).await;
        let mut stream = until("the route serves", || async {
            let stream = TcpStream::connect(https).await.map_err(|e| e.to_string())?;
            let stream = tls.connect(HOST.try_into().unwrap(), stream).await;
            let mut stream = stream.map_err(|error| error.to_string())?;
            let headers = format!("{}{password}", UPGRADE.replace("echo", "refused"));
            let status = ask(&mut stream, "/", &headers).await;
            (status == 426).then_some(stream).ok_or(status.to_string())
        })
        .await;
        part(&mut stream).await;
        let head = upgrade(&mut stream, &format!("{FORGED}{password}")).await;
        assert!(head.contains("euston-peer: 127."), "{head}");
        assert!(head.contains("euston-scheme: https\r\n"), "{head}");
        for (path, password, status) in [("/", "", 401), ("/orders", password, 403)] {
            let stream = TcpStream::connect(https).await.unwrap();
            let mut stream = tls.connect(HOST.try_into().unwrap(), stream).await.unwrap();
            let headers = format!("{UPGRADE}{password}");
            assert_eq!(ask(&mut stream, path, &headers).await, status);
        }
    }

    // Requests, unlike connections, reach other loopback sockets.
    let pods = get(&client, PODS).await;
    let ip = pods["items"][0]["status"]["podIP"].as_str().unwrap();
    for (port, expect) in [(80, "expected value"), (8100, "refused")] {
        let node_port = free_node_port();
        let flags =
            format!("--name p{port} --node-port {node_port} -e BACKEND_URL=http://{ip}:{port}");
        stdout(&cluster, &format!("deploy frontend.wasm {flags}"));
        let error = web::get_once(&format!("http://127.0.0.1:{node_port}/")).await;
        let error = error.unwrap_err().to_lowercase();
        assert!(error.contains(expect), "{error}");
    }
}
