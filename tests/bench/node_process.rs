//! `euston server` with its node in a child process: start, memory and requests beside a baseline binary, crashes and reloads.
//!
//! Each round starts new processes, and loads the binaries in alternating bursts of 250 ms at 32 connections. It then kills the node's
//! process, and reloads once under load.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::cluster::{Cluster, Setting};
use crate::rows::{Figure, Row, Rows, latency};
use crate::sample::spread;
use crate::{load, machine, throughput};

const CONNECTIONS: usize = 32;
/// The binaries take turns in short bursts, because a machine's speed changes within seconds.
const BURSTS: usize = 10;
const BURST: Duration = Duration::from_millis(250);
const BURST_WARM_UP: Duration = Duration::from_millis(50);
const IDLE_MAX: Duration = Duration::from_secs(10);
/// The load during which a reload starts and ends.
const RELOAD_LOAD: Duration = Duration::from_secs(4);
const MIB: f64 = (1 << 20) as f64;

/// The samples of one binary.
#[derive(Default)]
struct Samples {
    start_millis: Vec<f64>,
    resident_mib: Vec<f64>,
    proportional_mib: Vec<f64>,
    rates: Vec<f64>,
}

/// Each round has new processes, so that differences between processes average out.
pub(crate) async fn measure(
    at: &Setting<'_>,
    baseline: Option<&Path>,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let mut binaries = vec![("server", at.euston, Samples::default())];
    binaries.extend(baseline.map(|path| ("baseline", path, Samples::default())));
    let (mut rows, mut recoveries) = (Rows(Vec::new()), Vec::new());
    for round in 0..rounds {
        let mut running = Vec::new();
        for (name, euston, samples) in &mut binaries {
            let at = Setting { euston, ..*at };
            running.push(Box::pin(start(&at, &format!("{name}-{round}"), samples)).await?);
        }
        for turn in 0..BURSTS * binaries.len() {
            // A, B, B, A, and so on.
            let index = turn.div_ceil(2) % binaries.len();
            let load = load::run_after(
                BURST_WARM_UP,
                running[index].1,
                "/",
                CONNECTIONS,
                BURST,
                None,
            );
            let load = Box::pin(load).await?;
            ensure!(load.failures == 0, "{} requests failed", load.failures);
            binaries[index].2.rates.push(load.requests_per_second);
        }
        let (pid, address) = (running[0].0.pid()?, running[0].1);
        recoveries.push(crash(pid, address).await?);
        if round == 0 {
            rows.add("during a reload", reload(pid, address)).await;
        }
        for (cluster, _) in running {
            cluster.stop().await?;
        }
    }
    rows.push("a crash until a response", latency(&recoveries)?);
    let mut median = |name: &str, values: &[f64], unit| {
        let value = spread(values.to_vec())[1];
        rows.push(name, Figure::Amount { value, unit });
    };
    for (name, _, samples) in &binaries {
        median(&format!("{name}: start"), &samples.start_millis, "ms");
        median(&format!("{name}: idle RSS"), &samples.resident_mib, "MiB");
        median(
            &format!("{name}: idle PSS"),
            &samples.proportional_mib,
            "MiB",
        );
        median(&format!("{name}: load"), &samples.rates, "requests/s");
    }
    if let [(.., own), (.., baseline)] = &binaries[..] {
        let pairs = own.rates.iter().zip(&baseline.rates);
        let shares: Vec<_> = pairs.map(|(own, other)| 100.0 * own / other).collect();
        median("load in paired bursts", &shares, "% of the baseline");
    }
    Ok(rows.0)
}

/// Starts a server with one replica of the guest, and returns its node port.
async fn start(
    at: &Setting<'_>,
    name: &str,
    samples: &mut Samples,
) -> anyhow::Result<(Cluster, SocketAddr)> {
    let mut cluster = Cluster::start_server(at, name).await?;
    samples
        .start_millis
        .push(cluster.ready_after.as_secs_f64() * 1e3);
    cluster.calm(IDLE_MAX).await?;
    let proportional = machine::proportional_bytes(cluster.pid()?)?;
    samples.proportional_mib.push(proportional as f64 / MIB);
    samples
        .resident_mib
        .push(cluster.resident_bytes()? as f64 / MIB);
    let address = throughput::serve(at, &mut cluster).await?;
    Ok((cluster, address))
}

/// Kills the node's process, and returns the time until the next one responds.
async fn crash(server: u32, address: SocketAddr) -> anyhow::Result<Duration> {
    let (node, started) = (node_process(server)?, Instant::now());
    signal(node, Signal::KILL)?;
    // A process that is exiting may still accept a connection.
    while machine::children(server).contains(&node) {
        ensure!(
            started.elapsed() < load::REQUEST_MAX,
            "the node does not exit"
        );
        sleep(Duration::from_millis(1)).await;
    }
    load::get_once(address, "/").await?;
    Ok(started.elapsed())
}

async fn reload(server: u32, address: SocketAddr) -> anyhow::Result<Figure> {
    let former = node_process(server)?;
    let hang_up = async {
        sleep(load::WARM_UP + BURST).await;
        signal(server, Signal::HUP)
    };
    let load = load::run(address, "/", CONNECTIONS, RELOAD_LOAD, None);
    let (load, ()) = tokio::try_join!(load, hang_up)?;
    let is_replaced = !machine::children(server).contains(&former);
    ensure!(is_replaced, "the reload took longer than {RELOAD_LOAD:?}");
    Ok(Figure::Load(load))
}

fn node_process(server: u32) -> anyhow::Result<u32> {
    match machine::children(server)[..] {
        [node] => Ok(node),
        ref other => anyhow::bail!("the server has the children {other:?} instead of one node"),
    }
}

fn signal(pid: u32, signal: Signal) -> anyhow::Result<()> {
    let pid = Pid::from_raw(pid.try_into()?).context("there is no process 0")?;
    Ok(kill_process(pid, signal)?)
}
