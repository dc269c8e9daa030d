//! Data directories that were copied or moved.

use rustix::process::Signal;

use super::super::failure::signal;
use super::*;

const DUPLICATE: &str = "another agent runs as the node w1";

/// The agent `w1` with the data directory `dir`, at the address `number`.
fn w1(site: &Site, dir: &str, number: u8) -> Command {
    let mut command = Command::new(binary());
    command.args(["agent", "--name", "w1", "--address", &site.address(number)]);
    command.args(["--server", &site.url(1), "--data-dir"]);
    command
        .arg(site.data(dir))
        .arg("--token")
        .arg(site.token("agent"));
    command
}

async fn is_at(site: &Site, number: u8) {
    let address = "get node w1 -o jsonpath={.status.addresses[0].address}";
    let wanted = site.address(number);
    site.kubectl("s1")
        .until(address, |text| text == wanted)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_agent_at_a_time_runs_with_a_node_identity() {
    let site = Site::new();
    let _server = site.server(1, None, &["--no-agent"]);
    let original = Logged::start(&site, &mut w1(&site, "w1", 101));
    site.ask(
        "s1",
        &["image", "push", &guest("toolbox.wasm"), "toolbox:v1"],
    );
    site.runs("s1", "w1", "one").await;
    copy(&site.data("w1"), &site.data("copy"));
    let log = Logged::start(&site, &mut w1(&site, "copy", 102));
    let log = log.fails(DUPLICATE).await;
    assert!(!log.contains("Ready"), "{log}");
    let state = "get pod/one node/w1 --no-headers";
    let state = site.kubectl("s1").run(state, "").unwrap();
    let words: Vec<&str> = state.split_whitespace().collect();
    assert_eq!(words[1..4], ["1/1", "Running", "0"], "{state}");
    assert!(words.contains(&"Ready"), "{state}");
    is_at(&site, 101).await;

    // The copy takes over from an original that hangs, which exits when it continues.
    let images = "get node w1 -o jsonpath={.status.images}";
    site.kubectl("s1").shows(images, "toolbox").await;
    signal(&original.machine, Signal::STOP);
    let mut second = Machine::spawn(&mut w1(&site, "copy", 102));
    is_at(&site, 102).await;
    signal(&original.machine, Signal::CONT);
    original.fails(DUPLICATE).await;
    site.runs("s1", "w1", "two").await;

    second.kill();
    let mut second = Machine::spawn(&mut w1(&site, "copy", 102));
    second.kill();
    fs::rename(site.data("copy"), site.data("moved")).unwrap();
    let _moved = Machine::spawn(&mut w1(&site, "moved", 103));
    is_at(&site, 103).await;
    site.runs("s1", "w1", "three").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_servers_copy_starts_only_after_the_original_has_stopped() {
    let site = Site::new();
    drop(site.server(1, None, &["--no-agent"]));
    copy(&site.data("s1"), &site.data("copy"));
    let original = site.server(1, None, &["--no-agent"]);
    let command = || {
        let mut command = Command::new(binary());
        command.args([
            "server",
            "--no-agent",
            "--name",
            "s1",
            "--address",
            &site.address(2),
        ]);
        command.arg("--data-dir").arg(site.data("copy"));
        command
    };
    let refused = Logged::start(&site, &mut command());
    refused.fails("this data directory is a copy").await;
    drop(original);
    let _moved = Machine::spawn(&mut command());
    site.voters("copy", 1).await;
}
