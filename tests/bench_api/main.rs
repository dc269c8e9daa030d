//! Benchmarks the Kubernetes API of a running cluster: the lifecycle of unscheduled pods, listing
//! them, and delivering a change to many watchers. It takes about two minutes, deletes what it
//! created, and prints a table for the docs.
//!
//! ```sh
//! euston dev --data-dir /tmp/bench &
//! cargo run -p euston-tests --features bench --bin bench-api -- --kubeconfig /tmp/bench/kubeconfig --pid $!
//! ```
//!
//! With `--crowd` it instead measures how thousands of demanding or idle clients affect others.
//!
//! With `--euston BINARY` it starts clusters of its own, for `--flood` or `--overhead`.
//!
//! With `--pid` (once for each server) it reports the servers' cost per request. The clients run in
//! this process, on the same machine, so the results are for comparison and are not upper limits.
//!
//! To measure kube-apiserver without a controller manager, start it with `--disable-admission-plugins ServiceAccount`, and finalize the
//! namespace `bench-api` by hand at the end. With etcd 3.4.16, add `--watch-cache-sizes configmaps#0`, or the watch step fails.

mod cluster;
mod crowd;
mod flood;
mod measure;
mod overhead;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Parser;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};

use crowd::Crowd;
use measure::Bench;

/// For `--crowd`: half of the streams that a server accepts, and fewer connections than its limit.
const WATCHES: usize = 10_000;
const SILENT: usize = 3_000;

/// Custom kinds that are created to measure how soon they are served.
const NEW_KINDS: u32 = 20;

/// The time limit for the whole run; cleanup follows.
const RUN_MAX: Duration = Duration::from_secs(5 * 60);

/// Benchmarks of the Kubernetes API
#[derive(Parser)]
struct Args {
    /// The cluster to measure; given once for each of several servers, clients are spread over them
    #[arg(long, required_unless_present = "euston", conflicts_with = "euston")]
    kubeconfig: Vec<PathBuf>,

    /// Process ids of its servers, for what a request costs them
    #[arg(long)]
    pid: Vec<u32>,

    /// Pods to create, as far as the machine gets within some seconds
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=200_000))]
    pods: u32,

    /// Requests under way at a time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    writers: u32,

    /// Lists to take the median of
    #[arg(long, default_value_t = 11, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    lists: u32,

    /// Watches that see every change
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    watchers: u32,

    /// Changes that they see
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    changes: u32,

    /// Instead: open 10,000 watches, 3,000 connections that say nothing, and large lists, and look how others fare
    #[arg(long)]
    crowd: bool,

    /// The binary to start clusters with, for --flood and --overhead
    #[arg(long, value_name = "BINARY", requires = "own", conflicts_with_all = ["crowd", "json", "pid"])]
    euston: Option<PathBuf>,

    /// Instead: measure a quiet tenant and nodes while another tenant floods the API, for this long per flood
    #[arg(long, value_name = "SECONDS", group = "own", requires = "euston", value_parser = clap::value_parser!(u64).range(1..=600))]
    flood: Option<u64>,

    /// Instead: compare pod creation with the defaults and with these server flags, which are separated by spaces
    #[arg(
        long,
        value_name = "FLAGS",
        group = "own",
        requires = "euston",
        allow_hyphen_values = true
    )]
    overhead: Option<String>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    match Box::pin(run(&Args::parse())).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: &Args) -> anyhow::Result<()> {
    if let Some(euston) = &args.euston {
        let report = tokio::select! {
            report = Box::pin(compare(args, euston)) => report?,
            _ = tokio::signal::ctrl_c() => return Err(anyhow!("interrupted")),
        };
        println!("{report}");
        return Ok(());
    }
    let mut servers = Vec::with_capacity(args.kubeconfig.len());
    for file in &args.kubeconfig {
        servers.push(connection(file).await?);
    }
    let bench = Bench::start(&servers, args.pid.clone(), args.writers as usize).await?;
    let measured = tokio::select! {
        measured = Box::pin(measure(args, &bench, &servers)) => measured,
        () = tokio::time::sleep(RUN_MAX) => Err(anyhow!("not finished within {RUN_MAX:?}; given up")),
        _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
    };
    let cleaned = bench.clean_up().await;
    // The results are printed even if the cleanup failed.
    println!("{}", measured?);
    cleaned
}

/// The measurements that start their own clusters.
async fn compare(args: &Args, euston: &Path) -> anyhow::Result<String> {
    let euston = std::path::absolute(euston)?;
    if let Some(seconds) = args.flood {
        return Box::pin(flood::run(&euston, Duration::from_secs(seconds))).await;
    }
    let flags = args
        .overhead
        .iter()
        .flat_map(|flags| flags.split_whitespace());
    let flags: Vec<String> = flags.map(str::to_owned).collect();
    Box::pin(overhead::run(
        &euston,
        &flags,
        args.pods,
        args.writers as usize,
    ))
    .await
}

async fn connection(file: &Path) -> anyhow::Result<Config> {
    let shown = file.display();
    let read = Kubeconfig::read_from(file)
        .with_context(|| format!("cannot read the kubeconfig {shown}"))?;
    Config::from_custom_kubeconfig(read, &KubeConfigOptions::default())
        .await
        .with_context(|| format!("cannot use the kubeconfig {shown}"))
}

/// The report.
async fn measure(args: &Args, bench: &Bench, servers: &[Config]) -> anyhow::Result<String> {
    if args.crowd {
        let config = servers.first().context("no server is given")?;
        let crowd = Crowd::new(bench, config, &args.pid)?;
        let seen = Box::pin(crowd.visit(WATCHES, SILENT)).await?;
        return match args.json {
            true => Ok(serde_json::to_string_pretty(&seen)?),
            false => Ok(crowd::report(&seen)),
        };
    }
    let mut rows = bench.pods(args.pods, args.lists).await?;
    rows.push(bench.fan_out(args.watchers, args.changes).await?);
    rows.push(bench.new_kinds(NEW_KINDS).await?);
    match args.json {
        true => Ok(serde_json::to_string_pretty(&rows)?),
        false => Ok(measure::report(&rows)),
    }
}
