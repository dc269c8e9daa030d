//! Measures the real binary: start to Ready, scaling to many replicas, requests through a NodePort
//! beside `wasmtime serve`, and memory. Run it with
//!
//! ```sh
//! cargo run -p euston-tests --features bench --bin bench
//! ```
//!
//! The load generator runs on one thread, on the same machine as what it measures, so the figures are
//! for comparison and are not upper bounds.

mod apart;
mod call_costs;
mod calls;
mod cloud;
mod cluster;
mod code;
mod counters;
mod data;
mod density;
mod events;
mod greedy;
mod guests;
mod hostile;
mod load;
mod machine;
mod metrics;
mod neighbours;
mod node_process;
mod open_loop;
mod overload;
mod report;
mod rows;
mod sample;
mod sandbox;
mod scale;
mod servers;
mod sites;
mod sockets;
mod startup;
mod tenant;
mod throughput;
mod tunnel;
mod two_nodes;
mod updates;
mod wrk;
mod zero;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};
use tokio::signal::unix::{SignalKind, signal};

use call_costs::Call;
use report::Report;
use sample::Sampler;

/// The timeout of a run, in addition to the planned load of `guests` and `calls`. Each part has a shorter one of its own.
const RUN_MAX: Duration = Duration::from_secs(30 * 60);

/// Benchmarks of Euston
#[derive(Parser)]
pub(crate) struct Args {
    /// The binary to measure; otherwise target/release/euston, otherwise target/debug/euston
    #[arg(long)]
    euston: Option<PathBuf>,

    /// Another build of Euston to compare with in the part `server`
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,

    /// A `wasmtime` to compare with, from `cargo install wasmtime-cli@48 --locked`
    #[arg(long)]
    wasmtime: Option<PathBuf>,

    /// The guest, an HTTP component; wasm-examples/build.sh makes the default one
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../wasm-examples/dist/hello.wasm"))]
    guest: PathBuf,

    /// What to measure
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "start,scale,load"
    )]
    only: Vec<Part>,

    /// Pods of the part `density`
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(2..=10_000))]
    pods: u32,

    /// Applications of the part `sites`
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(20..=10_000))]
    sites: u32,

    /// Seconds before `sites` reads the memory; a server keeps earlier versions of objects for some minutes
    #[arg(long, default_value_t = 5)]
    sites_idle_seconds: u64,

    /// Images that these pods are made from
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
    images: u32,

    /// Idle applications of the part `zero`
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    apps: u32,

    /// Give them a Secret, a key-value bucket, a token and an outgoing call
    #[arg(long)]
    ordinary: bool,

    /// Read their memory again after this many idle seconds; the history of changes expires within 420
    #[arg(long, default_value_t = 0)]
    idle_seconds: u64,

    #[command(flatten)]
    selection: guests::Selection,

    #[command(flatten)]
    databases: data::Selection,

    #[command(flatten)]
    events: events::Selection,

    #[command(flatten)]
    sockets: sockets::Selection,

    /// Calls of the part `calls`
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "local,remote,get,set"
    )]
    calls: Vec<Call>,

    /// Numbers of connections of the parts `guests` and `calls`
    #[arg(long, value_delimiter = ',', default_value = "32", value_parser = RangedU64ValueParser::<usize>::new().range(1..=1000))]
    connections: Vec<usize>,

    /// Generate the load of the parts `guests`, `calls` and `sockets` with this `wrk`. A debug build of this program needs it
    #[arg(long, value_name = "PATH")]
    wrk: Option<PathBuf>,

    /// Count system calls in the parts `guests`, `calls` and `sockets` with this `perf`, which needs access to tracepoints
    #[arg(long, value_name = "PATH")]
    perf: Option<PathBuf>,

    /// Replicas to scale to
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    replicas: u32,

    /// Replicas that the part `load` asks, one number after the other
    #[arg(long, value_delimiter = ',', default_value = "1", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    load_replicas: Vec<u32>,

    /// Starts to take the median of
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    starts: u32,

    /// Seconds of load at each number of connections
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=300))]
    load_seconds: u64,

    /// Interleaved rounds to take the median of [default: 3 for `guests`, `calls`, `sockets`, `events` and `server`, 10 for `metrics`]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,

    /// Seconds after which scaling is given up, and reported as far as it came
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..=1200))]
    scale_seconds_max: u64,

    /// How to print results
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

impl Args {
    fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(3)
    }

    fn run_max(&self) -> Duration {
        let targets = |part, targets| usize::from(self.only.contains(&part)) * targets;
        let targets = targets(Part::Guests, self.selection.targets_max())
            + targets(Part::Calls, self.calls.len() * Call::TARGETS_MAX);
        let targets = u32::try_from(targets * self.connections.len()).unwrap_or(u32::MAX);
        let seconds = Duration::from_secs(self.load_seconds);
        RUN_MAX + sample::load_time(seconds, self.rounds()) * targets
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Start to Ready
    Start,
    /// `euston server` beside a baseline, and a crash and a reload of its node
    Server,
    /// One Deployment to many replicas
    Scale,
    /// Requests through a port of the node, beside `wasmtime serve`
    Load,
    /// Guests of several SDKs, with new and reused instances, beside `wasmtime serve`
    Guests,
    /// Servers that listen on a socket, beside their native builds and nginx
    Sockets,
    /// A JavaScript pod on nodes that have never seen its image
    Code,
    /// Memory and start of many pods of many images
    Density,
    /// Memory of many applications with a Secret, a Service and a TLS host each, and the cost of one more
    Sites,
    /// What a spinning pod does to requests of another
    Neighbours,
    /// Goodput at 2, 5 and 10 times an application's capacity, beside `wasmtime serve`
    Overload,
    /// A quiet namespace beside one that floods the pools that they share
    Greedy,
    /// First byte of applications that have no pods
    Zero,
    /// Requests to a pod of another node, beside those to one of the same
    Tunnel,
    /// A change of a Service until every node of three follows it
    Updates,
    /// A pending pod until it runs on a new local node, and a large plan of the node autoscaler
    Cloud,
    /// A fresh sandbox for each request
    Sandbox,
    /// The cost of a call to a Service or the key-value store, and the transport beside HTTP over the loopback
    Calls,
    /// Requests with and without workload metrics
    Metrics,
    /// SQLite on a claim and replicated, on three servers and two agents, beside dqlite
    Data,
    /// Brokers and Triggers on three servers and two agents, beside NATS
    Events,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// For people
    Text,
    /// For programs
    Json,
}

// One thread: the load generator then takes at most one core from what it measures.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args = Args::parse();
    let run_max = args.run_max();
    // Children are killed, by their ids, when the future that owns them is dropped.
    let result = tokio::select! {
        result = tokio::time::timeout(run_max, Box::pin(run(&args))) => match result {
            Ok(result) => result,
            Err(_) => Err(anyhow::anyhow!("not finished within {run_max:?}; given up")),
        },
        stopped = stop_signal() => stopped.and_then(|()| bail!("stopped by a signal")),
    };
    match result.and_then(|report| print(&report, args.output)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Whether every measurement has a figure.
fn print(report: &Report, format: Format) -> anyhow::Result<bool> {
    match format {
        Format::Text => print!("{}", report.text()),
        Format::Json => println!("{}", serde_json::to_string_pretty(report)?),
    }
    Ok(report.complete())
}

async fn stop_signal() -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

/// A measurement that fails is a line of the report, and does not take the others with it.
async fn run(args: &Args) -> anyhow::Result<Report> {
    let euston = binary(args.euston.as_deref())?;
    let guest = existing(&args.guest, "build the guests with wasm-examples/build.sh")?;
    let tool = |path: &Option<PathBuf>, otherwise| {
        path.as_deref()
            .map(|path| existing(path, otherwise))
            .transpose()
    };
    let wasmtime = tool(
        &args.wasmtime,
        "install it with `cargo install wasmtime-cli@48 --locked`",
    )?;
    let baseline = tool(&args.baseline, "build the commit to compare with")?;
    let wrk = tool(&args.wrk, "install the package wrk, and give its path")?;
    let perf = tool(
        &args.perf,
        "install the package linux-perf, and give its path",
    )?;
    let scratch = tempfile::Builder::new()
        .prefix("euston-bench-")
        .tempdir()
        .context("cannot make a temporary folder; TMPDIR chooses where")?;
    let at = cluster::Setting {
        euston: &euston,
        guest: &guest,
        scratch: scratch.path(),
    };

    let wants = |part| args.only.contains(&part);
    let seconds = Duration::from_secs(args.load_seconds);
    let limit = Duration::from_secs(args.scale_seconds_max);
    let sampler = Sampler {
        wrk: wrk
            .map(|wrk| wrk::Wrk::new(wrk, scratch.path()))
            .transpose()?,
        perf,
        seconds,
        rounds: args.rounds(),
    };
    let mut report = Report::new(machine::Facts::gather(&euston, scratch.path()));
    if wants(Part::Start) {
        progress(&format!("{} starts of {}", args.starts, euston.display()));
        report.start = Some(startup::measure(&at, args.starts).await.into());
    }
    if wants(Part::Server) {
        progress("a server and its node's process");
        let rows = node_process::measure(&at, baseline.as_deref(), args.rounds());
        report.server = Some(Box::pin(rows).await.into());
    }
    if wants(Part::Scale) {
        progress(&format!("scaling 0 to {} replicas", args.replicas));
        let scaled = Box::pin(scale::measure(&at, args.replicas, limit)).await;
        report.scale = Some(scaled.into());
    }
    if wants(Part::Load) {
        progress("requests through a NodePort");
        let load = throughput::euston(&at, &args.load_replicas, seconds, limit);
        report.euston = Some(Box::pin(load).await.into());
        if let Some(wasmtime) = &wasmtime {
            progress("requests to wasmtime serve");
            let load = Box::pin(throughput::wasmtime(&at, wasmtime, seconds)).await;
            report.wasmtime = Some(load.into());
        }
    }
    if wants(Part::Metrics) {
        progress("requests with and without workload metrics");
        report.metrics = Some(
            Box::pin(metrics::measure(&at, args.rounds.unwrap_or(10), seconds))
                .await
                .into(),
        );
    }
    if wants(Part::Guests) {
        let rows = guests::measure(
            &at,
            &args.selection,
            wasmtime.as_deref(),
            &args.connections,
            &sampler,
        );
        report.guests = Some(Box::pin(rows).await.into());
    }
    if wants(Part::Sockets) {
        let servers = sockets::measure(&at, &args.sockets, &sampler, args.starts);
        report.sockets = Some(Box::pin(servers).await.into());
    }
    if wants(Part::Code) {
        progress("a JavaScript pod on new nodes");
        report.code = Some(Box::pin(code::measure(&at)).await.into());
    }
    if wants(Part::Density) {
        progress(&format!("{} pods of {} images", args.pods, args.images));
        let density = Box::pin(density::measure(&at, args.pods, args.images, limit)).await;
        report.density = Some(density.into());
    }
    if wants(Part::Sites) {
        report.sites = Some(
            Box::pin(sites::measure(
                &at,
                args.sites,
                Duration::from_secs(args.sites_idle_seconds),
            ))
            .await
            .into(),
        );
    }
    if wants(Part::Cloud) {
        progress("the node autoscaler");
        report.cloud = Some(Box::pin(cloud::measure(&at)).await.into());
    }
    if wants(Part::Neighbours) {
        progress("requests beside a spinning pod");
        let neighbours = Box::pin(neighbours::measure(&at, seconds)).await;
        report.neighbours = Some(neighbours.into());
    }
    if wants(Part::Overload) {
        let rows = overload::measure(&at, wasmtime.as_deref(), seconds);
        report.overload = Some(Box::pin(rows).await.into());
    }
    if wants(Part::Greedy) {
        report.greedy = Some(
            Box::pin(greedy::measure(&at, wasmtime.as_deref(), seconds))
                .await
                .into(),
        );
    }
    if wants(Part::Calls) {
        progress("calls in process and over the loopback");
        report.calls = Some(Box::pin(calls::measure(seconds)).await.into());
        progress("calls from guests");
        let rows = call_costs::measure(&at, &args.calls, &args.connections, &sampler);
        report.call_costs = Some(Box::pin(rows).await.into());
    }
    if wants(Part::Sandbox) {
        progress("requests in process, a sandbox for each");
        let sandboxes = Box::pin(sandbox::measure(&at, seconds)).await;
        report.sandboxes = Some(sandboxes.into());
    }
    if wants(Part::Tunnel) {
        progress("requests from node to node");
        report.tunnel = Some(Box::pin(tunnel::measure(&at, seconds)).await.into());
    }
    if wants(Part::Updates) {
        progress("changes of a Service on three nodes");
        report.updates = Some(Box::pin(updates::measure(&at)).await.into());
    }
    if wants(Part::Data) {
        let rows = Box::pin(data::measure(&at, &args.databases, seconds)).await;
        report.data = Some(rows.into());
    }
    if wants(Part::Events) {
        report.events =
            Some(Box::pin(events::measure(&at, &args.events, (seconds, args.rounds()))).await);
    }
    if wants(Part::Zero) {
        progress(&format!("first bytes of {} idle applications", args.apps));
        let idle = Duration::from_secs(args.idle_seconds);
        let zero = Box::pin(zero::measure(&at, args.apps, args.ordinary, idle, limit)).await;
        report.zero = Some(zero.into());
    }
    Ok(report)
}

/// On stderr, so that stdout carries the report alone.
fn progress(what: &str) {
    eprintln!("bench: {what}");
}

fn binary(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    let build = "build it with `cargo build --release -p euston`, or name it with --euston";
    if let Some(path) = given {
        return existing(path, build);
    }
    let target = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../target"));
    let release = target.join("release/euston");
    if release.is_file() {
        return existing(&release, build);
    }
    existing(&target.join("debug/euston"), build)
}

/// Absolute, because children start in other folders.
fn existing(path: &Path, otherwise: &str) -> anyhow::Result<PathBuf> {
    path.canonicalize()
        .with_context(|| format!("there is no {}: {otherwise}", path.display()))
}
