//! An application's other commands.

mod failed;
mod release;
mod run;
mod workers;

use std::io::{BufRead, BufReader, Read, Write};
use std::process::Output;

use euston_tests::wait::PATIENCE;

use crate::deploy::spawn;
use crate::harness::cluster::{Cluster, finish, guest};
use crate::harness::events::until_object;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// The keys of a project with `toolbox.wasm`, and with `wires.wasm`.
const SLEEPER: &str = "worker = true\nargs = ['sleep']";
const SERVER: &str = "port = 3000\nprotocol = 'http'\nargs = ['web', '0.0.0.0']";

fn write_project(cluster: &Cluster, program: &str, keys: &[&str]) {
    let text = format!(
        "name = 'shop'\nsource = '{}'\n{}",
        guest(program),
        keys.join("\n")
    );
    std::fs::write(cluster.dir.join("euston.toml"), text).unwrap();
}

fn with_input(cluster: &Cluster, line: &str, input: &[u8]) -> Output {
    let (mut child, input) = (spawn(cluster, line), input.to_vec());
    let mut stdin = child.stdin.take().unwrap();
    std::thread::spawn(move || stdin.write_all(&input));
    finish(child, line)
}

/// The result returns once a further line has the given text.
fn expect_lines(stream: Option<impl Read + Send + 'static>) -> impl Fn(&str) {
    let (sender, lines) = std::sync::mpsc::sync_channel(1000);
    std::thread::spawn(move || {
        BufReader::new(stream.unwrap())
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });
    move |part| {
        let mut seen = String::new();
        while !seen.contains(part) {
            seen += &lines
                .recv_timeout(PATIENCE)
                .unwrap_or_else(|_| panic!("no {part:?} in {seen:?}"));
        }
    }
}

async fn no_command_remains(client: &kube::Client) {
    for list in [DEPLOYMENTS, JOBS, PODS] {
        until_object(
            client,
            &format!("{list}?labelSelector=euston.dev/command"),
            |all| all["items"][0].is_null(),
        )
        .await;
    }
}
