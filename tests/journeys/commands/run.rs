//! `euston app run`

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::{SERVER, SLEEPER, expect_lines, no_command_remains, with_input, write_project};
use crate::deploy::{euston, spawn, stdout};
use crate::harness::cluster::{Cluster, finish};
use crate::harness::events::{apply, get};
use crate::harness::site::assert_fails;
use crate::harness::web::get_once;

#[tokio::test]
async fn a_command_has_the_streams_and_the_exit_code_of_a_local_process() {
    let cluster = Cluster::start(&[]);
    write_project(&cluster, "toolbox.wasm", &[SLEEPER, "secrets.KEY = 'shop'"]);
    with_input(&cluster, "secret set KEY", b"hidden");
    stdout(&cluster, "deploy");
    stdout(&cluster, "app scale 0");
    // Far more than the node's buffers.
    let bytes = Vec::from_iter((0..3_000_000_u32).map(|index| (index % 251) as u8));
    for (args, code, out, err) in [
        ("env KEY", 0, &b"hidden\n"[..], ""),
        ("echo $(KEY) $$", 0, b"$(KEY) $$\n", ""),
        ("warn careful", 0, b"", "careful\n"),
        ("tty", 0, b"terminal in: false, out: false\n", ""),
        ("exit 7", 7, b"", ""),
        ("unknown", 2, b"", "usage: "),
        ("cat", 0, &bytes, ""),
        ("fill 3000000", 0, &vec![b'x'; bytes.len()], ""),
    ] {
        let output = with_input(&cluster, &format!("app run -- {args}"), &bytes);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args}: {stderr}");
        assert!(
            output.stdout == out && stderr.contains(err),
            "{args}: {} bytes, {stderr}",
            output.stdout.len()
        );
    }
    stdout(&cluster, "deploy hello.wasm");
    assert_fails(&euston(&cluster, "app run hello -- a"), "runs no commands");
    no_command_remains(&cluster.client().await).await;
}

#[tokio::test]
async fn a_command_gets_no_traffic_and_ends_with_its_client() {
    let cluster = Cluster::start(&[]);
    let client = cluster.client().await;
    write_project(
        &cluster,
        "daemon.wasm",
        &["port = 80\nprotocol = 'http'\nargs = ['serve']"],
    );
    stdout(&cluster, "deploy");
    for (signal, code) in [(Signal::INT, Some(130)), (Signal::KILL, None)] {
        let mut child = spawn(&cluster, "app run -- idle");
        let expect = expect_lines(child.stdout.take());
        expect("limit");
        assert!(!stdout(&cluster, "app list").contains("shop-run"));
        let slices = get(&client, "/apis/discovery.k8s.io/v1/endpointslices").await;
        assert!(!slices.to_string().contains("shop-run"), "{slices}");
        kill_process(Pid::from_child(&child), signal).unwrap();
        if signal == Signal::INT {
            expect("stopping");
        }
        assert_eq!(finish(child, "app run").status.code(), code);
        no_command_remains(&client).await;
    }
}

#[tokio::test]
async fn no_command_escapes_a_network_policy_of_its_application() {
    let cluster = Cluster::start(&[]);
    write_project(&cluster, "wires.wasm", &[SERVER]);
    stdout(&cluster, "deploy");
    let line = "app run -- get shop:80";
    assert!(stdout(&cluster, line).contains("200 OK"));
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "closed", "namespace": "default"},
        "spec": {"podSelector": {"matchLabels": {"euston.dev/deploy": "shop"}}, "policyTypes": ["Egress"]},
    });
    apply(&cluster.client().await, policy).await;
    write_project(
        &cluster,
        "wires.wasm",
        &[SERVER, "workers = [{ name = 'mail', command = 'deaf 81' }]"],
    );
    assert_fails(
        &euston(&cluster, "deploy"),
        "closed would not apply to the worker",
    );
    let output = euston(&cluster, line);
    assert!(
        !String::from_utf8_lossy(&output.stdout).contains("200 OK"),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_resident_guest_with_a_site_serves_and_runs_commands() {
    let cluster = Cluster::start(&[]);
    std::fs::create_dir(cluster.dir.join("public")).unwrap();
    std::fs::write(cluster.dir.join("public/index.html"), "page").unwrap();
    write_project(
        &cluster,
        "resident.wasm",
        &["static.directory = 'public'\nsandbox.workers = 2\nrelease.command = 'migrate'"],
    );
    assert_fails(
        &euston(&cluster, "deploy --sandbox-requests 2"),
        "no effect in process mode",
    );
    assert_eq!(get_once(&stdout(&cluster, "deploy")).await.unwrap(), "page");
    assert_eq!(
        stdout(&cluster, "app logs")
            .matches("listening on 80")
            .count(),
        2
    );
    assert_eq!(
        stdout(&cluster, "app run -- seed all"),
        r#"command ["seed", "all"]"#
    );
}
