//! Pods of Deployments on hollow nodes: when each is created, bound and ready, and what that costs the servers.

mod load;
mod seen;
mod site;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use euston_tests::markdown::{table, thousands};
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use kube::{Api, Client};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use load::{Load, Outcome};
use site::{Plan, Site};

/// Label and taint of hollow nodes.
const HOLLOW: &str = "euston.dev/hollow";
/// Slightly fewer than a hollow node has addresses for.
const PODS_OF_NODE: u32 = 400;

#[derive(clap::Args)]
pub struct Args {
    /// Hollow nodes; each number is measured with servers of its own
    #[arg(long, value_delimiter = ',', default_values_t = [10_u32, 100, 1_000, 5_000],
        value_parser = clap::value_parser!(u32).range(1..=8_192))]
    nodes: Vec<u32>,

    /// Servers that share the state of the cluster
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=7))]
    servers: u32,

    /// Where the first server listens; the others take the next addresses
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST)]
    address: Ipv4Addr,

    /// The binary to measure; otherwise the one beside this program
    #[arg(long)]
    euston: Option<PathBuf>,

    /// Measure this cluster instead, with the hollow nodes that it has
    #[arg(long, conflicts_with_all = ["nodes", "servers", "address", "euston"])]
    kubeconfig: Option<PathBuf>,

    /// Process ids of its servers, for what it costs them
    #[arg(long, requires = "kubeconfig")]
    pid: Vec<u32>,

    /// Pods on each number of nodes, as far as there is time, and room on the nodes: 400 on each. The last figure holds
    /// for all that follow
    #[arg(long, value_delimiter = ',', default_values_t = [4_000_u32, 20_000, 20_000, 100_000],
        value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pods: Vec<u32>,

    /// Seconds after which no more pods are asked for. Each number of nodes has an eighth of them, and the last one the rest
    #[arg(long, default_value_t = 480, value_parser = clap::value_parser!(u64).range(8..=7200))]
    seconds: u64,

    /// Pods of each Deployment, at most a twentieth of all
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    replicas: u32,

    /// Pods on their way at a time, at most a tenth of all. With many, the time from a pod's creation to its binding is that of a queue
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    at_once: u32,
}

/// The results for one number of nodes.
#[derive(Serialize)]
pub struct Row {
    nodes: usize,
    pods: usize,
    seconds: f64,
    /// Bindings in the time from the first to the last.
    bindings_per_second: f64,
    /// The best second.
    bindings_per_second_most: usize,
    /// From the creation of a pod to its binding, as a watch shows both.
    binding_p50_millis: f64,
    binding_p99_millis: f64,
    /// From its creation to Ready.
    ready_p50_millis: f64,
    ready_p99_millis: f64,
    /// CPU time of all servers for a pod; absent where their process ids are not known.
    cpu_micros: Option<f64>,
    /// The same for the second tenth of the pods, and for the ninth.
    cpu_micros_early: Option<f64>,
    cpu_micros_late: Option<f64>,
    /// Memory of all servers for a pod, and in all.
    kib: Option<f64>,
    rss_mib: Option<u64>,
}

/// The figures as a table for the docs, a column for each number of nodes.
pub fn report(rows: &[Row]) -> String {
    let columns: Vec<_> = rows.iter().map(cells).collect();
    let names = columns.first().into_iter().flatten().map(|(name, _)| *name);
    let lines = names.enumerate().map(|(line, name)| {
        let figures = columns.iter().map(|column| column[line].1.clone());
        [name.to_owned()].into_iter().chain(figures).collect()
    });
    let lines: Vec<Vec<String>> = lines.collect();
    let nodes = rows
        .iter()
        .map(|row| thousands(row.nodes as u64) + " nodes");
    let nodes: Vec<String> = nodes.collect();
    let mut head = vec![""];
    head.extend(nodes.iter().map(String::as_str));
    table(&head, &lines)
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // only for display
fn cells(row: &Row) -> [(&'static str, String); 11] {
    let whole = |number: f64| thousands(number.round() as u64);
    let times = |p50: f64, p99: f64| format!("{}, {} ms", whole(p50), whole(p99));
    let maybe = |number: Option<f64>, unit: &str| {
        number.map_or(String::new(), |number| format!("{} {unit}", whole(number)))
    };
    [
        ("pods", thousands(row.pods as u64)),
        ("until all run", format!("{:.1} s", row.seconds)),
        ("bindings a second", whole(row.bindings_per_second)),
        (
            "in the best second",
            thousands(row.bindings_per_second_most as u64),
        ),
        (
            "from creation to binding, p50 and p99",
            times(row.binding_p50_millis, row.binding_p99_millis),
        ),
        (
            "from creation to Ready, p50 and p99",
            times(row.ready_p50_millis, row.ready_p99_millis),
        ),
        (
            "CPU time of the servers for a pod",
            maybe(row.cpu_micros, "us"),
        ),
        (
            "for each of the second tenth",
            maybe(row.cpu_micros_early, "us"),
        ),
        (
            "for each of the ninth tenth",
            maybe(row.cpu_micros_late, "us"),
        ),
        ("memory of the servers for a pod", maybe(row.kib, "KiB")),
        (
            "memory of the servers in the end",
            maybe(row.rss_mib.map(|mib| mib as f64), "MiB"),
        ),
    ]
}

/// Runs all requested measurements, and cleans up in every case.
pub async fn measure(args: &Args) -> anyhow::Result<Vec<Row>> {
    if let Some(kubeconfig) = &args.kubeconfig {
        return Ok(vec![Box::pin(of_others(args, kubeconfig)).await?]);
    }
    let stopped = stopped()?;
    tokio::select! {
        rows = Box::pin(of_our_own(args)) => rows,
        // Dropping the other future kills the servers.
        () = stopped => Err(anyhow!("interrupted")),
    }
}

/// A signal that asks this program to end.
fn stopped() -> anyhow::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// The load for the cluster number `index`, which must end after `limit`.
fn load(args: &Args, index: usize, nodes: u32, limit: Duration) -> Load {
    let pods = args.pods.get(index).or(args.pods.last());
    let pods = pods.map_or(1, |pods| (*pods).min(nodes.saturating_mul(PODS_OF_NODE)));
    // Both are limited to a fraction of all pods, so that the tenths are comparable.
    Load {
        pods,
        replicas: args.replicas.min(pods.div_ceil(20)),
        at_once: args.at_once.min(pods.div_ceil(10)),
        limit,
    }
}

/// One cluster after another, each new.
async fn of_our_own(args: &Args) -> anyhow::Result<Vec<Row>> {
    let euston = match &args.euston {
        Some(path) => path.clone(),
        None => std::env::current_exe()?.with_file_name("euston"),
    };
    let euston = euston.canonicalize().with_context(|| {
        let shown = euston.display();
        format!("there is no {shown}; build it with `cargo build --release -p euston`, or name it with --euston")
    })?;
    let mut rows = Vec::new();
    let (begun, total) = (Instant::now(), Duration::from_secs(args.seconds));
    for (index, nodes) in args.nodes.iter().copied().enumerate() {
        eprintln!("bench-scale: {nodes} nodes");
        let plan = Plan {
            euston: &euston,
            address: args.address,
            servers: args.servers,
            nodes,
        };
        let mut site = Box::pin(Site::start(plan)).await?;
        load::make_room(&site.client).await?;
        let pids = site.pids()?;
        let limit = match index + 1 == args.nodes.len() {
            true => total.saturating_sub(begun.elapsed()),
            false => total / 8,
        };
        let load = load(args, index, nodes, limit);
        let ran = Box::pin(load::run(&site.client, &pids, load)).await;
        let row = match ran {
            Ok(outcome) => row(nodes as usize, &outcome)?,
            // Prefer to report a process that died, which is the likelier cause.
            Err(error) => return Err(site.still_runs().err().unwrap_or(error)),
        };
        site.end().await?;
        // Print it now, in case a later run fails.
        eprintln!("{}", report(std::slice::from_ref(&row)));
        rows.push(row);
    }
    Ok(rows)
}

/// Measures an existing cluster, which keeps running.
async fn of_others(args: &Args, kubeconfig: &Path) -> anyhow::Result<Row> {
    let client = connect(kubeconfig).await?;
    let nodes = hollow_nodes(&client).await?;
    ensure!(
        nodes > 0,
        "there are no hollow nodes; start some with: euston agent --hollow 5000"
    );
    let stopped = stopped()?;
    load::make_room(&client).await?;
    let limit = Duration::from_secs(args.seconds);
    let load = load(args, 0, u32::try_from(nodes)?, limit);
    let ran = tokio::select! {
        ran = Box::pin(load::run(&client, &args.pid, load)) => ran,
        () = stopped => Err(anyhow!("interrupted")),
    };
    let cleaned = load::clean_up(&client, load.pods).await;
    let row = row(nodes, &ran?)?;
    // The results are printed even if the cleanup failed.
    if let Err(error) = cleaned {
        eprintln!("bench-scale: {error:#}");
    }
    Ok(row)
}

async fn connect(kubeconfig: &Path) -> anyhow::Result<Client> {
    let shown = kubeconfig.display();
    let read = Kubeconfig::read_from(kubeconfig)
        .with_context(|| format!("cannot read the kubeconfig {shown}"))?;
    let config = Config::from_custom_kubeconfig(read, &KubeConfigOptions::default()).await?;
    Client::try_from(config).with_context(|| format!("cannot make a client from {shown}"))
}

async fn hollow_nodes(client: &Client) -> anyhow::Result<usize> {
    let nodes: Api<Node> = Api::all(client.clone());
    let hollow = ListParams::default().labels(HOLLOW);
    let listed = nodes.list_metadata(&hollow).await;
    Ok(listed.context("cannot list the nodes")?.items.len())
}

fn row(nodes: usize, outcome: &Outcome) -> anyhow::Result<Row> {
    let latencies = outcome.progress.latencies()?;
    let (bindings_per_second, bindings_per_second_most) = outcome.progress.bindings();
    let [
        binding_p50_millis,
        binding_p99_millis,
        ready_p50_millis,
        ready_p99_millis,
    ] = [
        (&latencies.to_binding, 0.5),
        (&latencies.to_binding, 0.99),
        (&latencies.to_ready, 0.5),
        (&latencies.to_ready, 0.99),
    ]
    .map(|(times, part)| times.value_at_quantile(part) as f64 / 1000.0);
    let costs = outcome.costs;
    Ok(Row {
        nodes,
        pods: outcome.progress.ready,
        seconds: outcome.seconds,
        bindings_per_second,
        bindings_per_second_most,
        binding_p50_millis,
        binding_p99_millis,
        ready_p50_millis,
        ready_p99_millis,
        cpu_micros: costs.map(|costs| costs.cpu_micros),
        cpu_micros_early: costs.map(|costs| costs.early_micros),
        cpu_micros_late: costs.map(|costs| costs.late_micros),
        kib: costs.map(|costs| costs.kib),
        rss_mib: costs.map(|costs| costs.rss_kib / 1024),
    })
}
