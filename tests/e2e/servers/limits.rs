//! Applications and other processes cannot take what a server needs.

use std::process::Command;
use std::time::Duration;

use euston_tests::wait::until;
use kube::api::{Api, PostParams};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpStream;

use super::{Machine, Site, config_map};
use crate::cluster::{binary, guest};
use crate::web;

/// Opens up to 1,050 connections and sends nothing. Those that find the backlog full are left out.
async fn idle_connections(address: &str) -> Vec<TcpStream> {
    let mut connections = Vec::new();
    while connections.len() < 1050 {
        match tokio::time::timeout(Duration::from_secs(2), TcpStream::connect(address)).await {
            Ok(connected) => connections.push(connected.unwrap()),
            Err(_) => break,
        }
    }
    connections
}

#[tokio::test]
async fn idle_connections_leave_descriptors_for_the_store_and_the_api() {
    let mut own = getrlimit(Resource::Nofile);
    own.current = own.maximum;
    setrlimit(Resource::Nofile, own).unwrap();
    let site = Site::new();
    let mut limited = Command::new("sh");
    limited
        .args(["-c", r#"ulimit -n 1024 && exec "$0" "$@""#])
        .arg(binary());
    limited.args(site.command("server", "s1", 1).get_args());
    let server = Machine::spawn(limited.args(["--ingress-http", "8080"]));
    let url = site.serve_guest(&server.client().await, "hello.wasm").await;

    let node_port = idle_connections(&format!("{}:30080", site.address(1))).await;
    let gateway = idle_connections(&format!("{}:8080", site.address(1))).await;
    assert!(node_port.len() > 256, "{} connections", node_port.len());
    // Checked now, because idle connections time out while a starved request waits.
    let node = server.node_processes()[0].as_raw_pid();
    let open = std::fs::read_dir(format!("/proc/{node}/fd"));
    let open = open.unwrap().count();
    assert!(open < 768, "{open} of 1024 descriptors are in use");
    // Each of these needs a new connection, and the last two need new files.
    let maps = Api::default_namespaced(server.client().await);
    let (params, map) = (PostParams::default(), config_map("under-pressure"));
    let write = tokio::time::timeout(euston_tests::wait::PATIENCE, maps.create(&params, &map));
    write.await.unwrap().unwrap();
    site.ask(
        "s1",
        &["image", "push", &guest("counter.wasm"), "counter:v1"],
    );
    let snapshot = site.data("snapshot.db");
    site.ask("s1", &["snapshot", "save", snapshot.to_str().unwrap()]);

    drop((node_port, gateway));
    until("the application responds again", || web::get_once(&url)).await;
}

#[test]
fn a_data_directory_has_one_user_at_a_time() {
    let site = Site::new();
    let _server = site.server(1, None, &["--no-agent"]);
    let mut agent = site.agent(1);
    let mut second = site.command("agent", "w1", 102);
    second
        .args(["--server", &site.url(1)])
        .stderr(std::process::Stdio::piped());
    let output = crate::cluster::finish(second.spawn().unwrap(), "the second agent");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("in use by another Euston process"),
        "{error}"
    );
    agent.kill();
    site.agent(1);
}
