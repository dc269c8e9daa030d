//! Faults around a server: a blocked log, a stuck disk, a deleted Node, and no server at all.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::process::Command;
use std::time::Duration;

use euston_tests::wait::{PATIENCE, until};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, DeleteParams, PostParams};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::failure::elsewhere;
use super::{EVICTION, Machine, Site, client, config_map};
use crate::cluster::{binary, guest};
use crate::harness::clock::MovableClock;

#[tokio::test]
async fn a_server_starts_serves_and_stops_while_its_output_is_blocked() {
    let site = Site::new();
    let (mut journal, _unread) = UnixStream::pair().unwrap();
    journal.set_nonblocking(true).unwrap();
    while journal.write(&[b'\n'; 512]).is_ok() {}
    journal.set_nonblocking(false).unwrap();
    let mut command = site.command("server", "s1", 1);
    command
        .args(["--eviction-hard", EVICTION])
        .env("RUST_LOG", "trace");
    command
        .stdout(OwnedFd::from(journal.try_clone().unwrap()))
        .stderr(OwnedFd::from(journal));
    let mut server = Machine {
        child: command.spawn().unwrap(),
        said: Value::Null,
    };
    site.voters("s1", 1).await;
    let client = client(&site.kubeconfig("s1")).await;
    site.serve_guest(&client, "hello.wasm").await;
    until("lines are dropped", || async {
        let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
        let metrics = client.request_text(request).await.unwrap();
        let count = metrics
            .lines()
            .find_map(|line| line.strip_prefix("euston_log_lines_dropped_total "));
        (count.unwrap() != "0").then_some(()).ok_or(String::new())
    })
    .await;
    kill_process(Pid::from_child(&server.child), Signal::TERM).unwrap();
    let exit = until("it exits", || {
        std::future::ready(server.child.try_wait().unwrap().ok_or(String::new()))
    })
    .await;
    assert!(exit.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watchdog_stops_for_a_stuck_disk_but_not_for_a_lost_quorum() {
    let site = Site::new();
    let (library, delay, socket) = (
        site.data("fsync.so"),
        site.data("delay"),
        site.data("notify"),
    );
    let source = crate::templates::in_repository("tests/soak/slow_fsync.c");
    assert!(
        Command::new("cc")
            .args(["-shared", "-fPIC", "-o"])
            .arg(&library)
            .arg(source)
            .status()
            .unwrap()
            .success()
    );
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(PATIENCE)).unwrap();
    let (sender, resets) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 256];
        while systemd.recv(&mut buffer).is_ok()
            && (!buffer.starts_with(b"WATCHDOG=1") || sender.send(()).is_ok())
        {}
    });
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"WATCHDOG_PID=$$ exec "$0" "$@""#])
        .arg(binary());
    command
        .args(site.command("server", "s1", 1).get_args())
        .arg("--no-agent");
    command
        .env("NOTIFY_SOCKET", socket)
        .env("WATCHDOG_USEC", "1000000");
    let first = Machine::spawn(
        command
            .env("LD_PRELOAD", library)
            .env("FSYNC_DELAY_FILE", &delay),
    );
    let api = Api::default_namespaced(first.client().await);
    let goes_on = || {
        resets.try_iter().for_each(drop);
        (0..12).for_each(|_| resets.recv_timeout(PATIENCE).unwrap());
    };
    let stops = |name: &'static str| {
        std::fs::write(&delay, "6000").unwrap();
        let api = api.clone();
        tokio::spawn(async move { api.create(&PostParams::default(), &config_map(name)).await });
        assert!(
            (0..200).any(|_| resets.recv_timeout(Duration::from_secs(3)).is_err()),
            "{name}"
        );
        std::fs::write(&delay, "0").unwrap();
    };
    stops("alone");
    goes_on();
    // A member of a group writes its log on another thread.
    let others = [2, 3].map(|number| site.server(number, Some(1), &["--no-agent"]));
    site.voters("s1", 3).await;
    stops("in-a-group");
    drop(others);
    goes_on();
}

#[tokio::test]
async fn a_node_that_is_behind_has_logs_and_its_deletion_moves_its_replicas() {
    let site = Site::new();
    let Some(clock) = MovableClock::new(site.data("clock")) else {
        return;
    };
    clock.set("-2m");
    let server = site.server(1, None, &["--no-agent"]);
    let mut command = site.command("agent", "w1", 101);
    command
        .args(["--server", &site.url(1), "--token"])
        .arg(site.token("agent"));
    let _behind = Machine::spawn(clock.apply(&mut command));
    site.ask("s1", &["image", "push", &guest("hello.wasm"), "hello:v1"]);
    let client = server.client().await;
    Api::default_namespaced(client.clone())
        .create(&PostParams::default(), &super::deployment("hello", 1))
        .await
        .unwrap();
    elsewhere(&client, "hello", 1, "").await;

    let mut deploy = Command::new(binary());
    deploy
        .args(["deploy", &guest("counter.wasm"), "--", "8000", "0"])
        .env("KUBECONFIG", site.kubeconfig("s1"));
    assert!(deploy.status().unwrap().success());
    until(
        "the log has lines, and says that others are missing",
        || async {
            let logs = site.euston("s1", &["app", "logs", "counter", "--tail", "6000"]);
            let warning = String::from_utf8(logs.stderr).unwrap();
            (!logs.stdout.is_empty() && warning.contains("kubectl logs"))
                .then_some(())
                .ok_or(warning)
        },
    )
    .await;

    let _other = site.agent(2);
    Api::<Node>::all(client.clone())
        .delete("w1", &DeleteParams::default())
        .await
        .unwrap();
    elsewhere(&client, "hello", 1, "w1").await;
    // The Job's pod waits for the grace period, so that has not passed.
    let pods = Api::<super::Pod>::default_namespaced(client)
        .list(&Default::default())
        .await
        .unwrap();
    assert!(pods.iter().any(|pod| super::failure::place(pod) == "w1"));
}

#[test]
fn each_command_names_the_server_that_is_down_and_a_remedy() {
    let site = Site::new();
    drop(site.server(1, None, &["--no-agent"]));
    let (hello, file) = (
        guest("hello.wasm"),
        site.data("saved").display().to_string(),
    );
    let commands = format!(
        "app list,app logs a,db list,kv get a,token list,event send --type a,member list,image list,secret list,certificate check,\
         encryption status,deploy {hello},image push {hello} a:v1,backup save {file},snapshot save {file}"
    );
    let expected = format!(
        "cannot reach {}: connection refused; check that the server runs",
        site.url(1)
    );
    let errors = commands.split(',').map(|line| {
        (
            line,
            site.euston("s1", &Vec::from_iter(line.split(' '))).stderr,
        )
    });
    let errors = errors.map(|(line, error)| (line, String::from_utf8(error).unwrap()));
    let unclear = Vec::from_iter(
        errors.filter(|(_, error)| !error.contains(&expected) || error.contains("ServiceError")),
    );
    assert!(unclear.is_empty(), "{unclear:#?}");
}
