//! Single-row inserts of `dqlite-benchmark` with three voters. Its workers run in the leader's process, without HTTP or a guest.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use euston_tests::process::Process;
use tokio::process::Command;

use crate::cluster::{Setting, free_port};
use crate::load::{self, Load};
use crate::servers::until;

/// The workers start before the other nodes vote, so the run is longer by this and its beginning is not counted.
const PROMOTION_MAX: Duration = Duration::from_secs(6);

pub(super) async fn measure(
    at: &Setting<'_>,
    program: &Path,
    workers: usize,
    seconds: Duration,
) -> anyhow::Result<Load> {
    let dir = at.scratch.join(format!("dqlite-{workers}"));
    fs::create_dir(&dir)?;
    let addresses =
        [free_port()?, free_port()?, free_port()?].map(|port| format!("127.0.0.1:{port}"));
    let leader = &addresses[0];
    let logged = |address: &str, text: &str| {
        Ok(fs::read_to_string(dir.join(format!("{address}.log")))?.contains(text))
    };
    let mut nodes = Vec::new();
    for address in &addresses {
        // It reports on its standard output, and only the standard error is logged.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$0" "$@" >&2"#]).arg(program);
        command.args(["--db", address, "--dir"]).arg(&dir);
        if address == leader {
            command.args([
                "--driver",
                "--value-size=4",
                "--cluster",
                &addresses.join(","),
            ]);
            command.arg(format!("--workers={workers}"));
            command.arg(format!(
                "--duration={}",
                (seconds + PROMOTION_MAX).as_secs()
            ));
        } else {
            command.args(["--join", leader]);
        }
        nodes.push(Process::start(
            command,
            "dqlite-benchmark",
            &dir.join(format!("{address}.log")),
        )?);
        // Nodes that join at the same time do not all become voters.
        if address != leader {
            until("a dqlite node", async || logged(address, "client ready")).await?;
        }
    }
    let mut shell = Command::new(program.with_file_name("dqlite"));
    let roles = shell
        .args(["-s", leader, "roles", ".cluster"])
        .kill_on_drop(true)
        .output()
        .await;
    let roles = String::from_utf8(roles.context("cannot run dqlite's shell")?.stdout)?;
    ensure!(
        roles.matches("|voter").count() == 3,
        "dqlite does not have three voters: {roles}"
    );
    let begin = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
    until("dqlite's results", async || {
        logged(leader, "Benchmark done")
    })
    .await?;

    let window = begin..begin + seconds.as_nanos();
    let (mut micros, mut failures, mut last) = (load::histogram()?, 0, 0);
    for file in fs::read_dir(dir.join(leader).join("results"))? {
        // After a header, each line has a start in nanoseconds, and a duration in milliseconds or an error.
        for line in fs::read_to_string(file?.path())?.lines() {
            let Some((Ok(start), rest)) = line
                .split_once(' ')
                .map(|(start, rest)| (start.parse::<u128>(), rest))
            else {
                continue;
            };
            last = last.max(start);
            match rest.parse::<f64>() {
                _ if !window.contains(&start) => {}
                Ok(millis) => micros.saturating_record((millis * 1e3) as u64),
                Err(_) => failures += 1,
            }
        }
    }
    ensure!(
        last >= window.end,
        "dqlite's voters took more than {PROMOTION_MAX:?} to join"
    );
    Ok(Load {
        path: "kvwrite",
        connections: workers,
        requests: micros.len(),
        failures,
        requests_per_second: micros.len() as f64 / seconds.as_secs_f64(),
        p50_micros: micros.value_at_quantile(0.5),
        p99_micros: micros.value_at_quantile(0.99),
        generator_cpu_percent: 0.0,
    })
}
