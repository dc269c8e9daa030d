//! Servers that listen on a socket, beside their native builds and nginx.
//!
//! Each sample follows a warm-up of 1 s. nginx is one process that keeps its connections to the native server, and only its own
//! counters are read. Each idle connection has made one request. The time from zero includes connecting to the HTTP port, with the code
//! loaded.

mod native;
mod pod;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Resource, getrlimit, setrlimit};
use serde::Serialize;

use crate::cluster::{Cluster, Setting};
use crate::load::{Connection, WARM_UP};
use crate::sample::{SAMPLE_COLUMNS, Sample, Sampler, Target, in_round, spread};
use crate::{existing, progress};
use native::Peer;
use pod::Deployed;

/// Active and idle connections.
type Clients = (usize, usize);

const BUSY: Clients = (32, 0);
const ONE: Clients = (1, 0);
const ONE_AND_IDLE: Clients = (1, 1000);

const NATIVE: &str = "native";
const NGINX: &str = "nginx, without its server";
const BYTES: &str = "byte port";
const HTTP: &str = "HTTP port";

#[derive(clap::Args)]
#[group(id = "sockets")]
pub(crate) struct Selection {
    /// Native servers of the part `sockets`, each with PATH.wasm beside it. They listen on $PORT
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    socket_servers: Vec<PathBuf>,

    /// The proxy that the part `sockets` compares with
    #[arg(long, value_name = "PATH", default_value = "/usr/sbin/nginx")]
    nginx: PathBuf,
}

#[derive(Serialize)]
pub(crate) struct Server {
    name: String,
    rows: Vec<Row>,
    /// Minimum, median and maximum.
    from_zero_millis: [f64; 3],
}

#[derive(Serialize)]
struct Row {
    route: &'static str,
    idle_connections: usize,
    #[serde(flatten)]
    sample: Sample,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    selection: &Selection,
    sampler: &Sampler,
    starts: u32,
) -> anyhow::Result<Vec<Server>> {
    ensure!(
        !selection.socket_servers.is_empty(),
        "name the servers with --socket-servers"
    );
    let nginx = existing(&selection.nginx, "install nginx, or name it with --nginx")?;
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    let cluster = Cluster::start(at, "sockets").await?;
    let (mut deployed, mut tables) = (Vec::new(), Vec::new());
    for program in &selection.socket_servers {
        let name = format!("server-{}", deployed.len());
        let build = "docs/internals/benchmarks.md says how to build it";
        let wasm = existing(&program.with_extension("wasm"), build)?;
        let native = Peer::server(&existing(program, build)?, at.scratch).await?;
        let proxy = Peer::nginx(&nginx, native.address, at.scratch).await?;
        progress(&format!("compiling {}", wasm.display()));
        let pod = Deployed::start(at, &cluster, &name, &wasm).await?;
        let routes = [
            (NATIVE, native.process.id()?, native.address),
            (NGINX, proxy.process.id()?, proxy.address),
            (BYTES, cluster.pid()?, pod.bytes),
            (HTTP, cluster.pid()?, pod.http),
        ];
        let mut cases = Vec::new();
        for clients @ (connections, idle) in [BUSY, ONE, ONE_AND_IDLE] {
            for (route, pid, address) in routes {
                let target = Target {
                    pid,
                    address,
                    path: "/",
                    connections,
                };
                cases.extend((route != NGINX || clients == BUSY).then_some((route, idle, target)));
            }
        }
        tables.push(sample_all(&cases, sampler).await?);
        deployed.push(pod);
    }
    progress("responses from zero");
    let times = pod::from_zero(&cluster, &deployed, starts).await?;
    cluster.stop().await?;
    let millis = |time: &Duration| time.as_secs_f64() * 1e3;
    let servers = selection.socket_servers.iter().zip(tables).zip(times);
    let servers = servers.map(|((program, rows), times)| Server {
        name: program.display().to_string(),
        rows,
        from_zero_millis: spread(times.iter().map(millis).collect()),
    });
    Ok(servers.collect())
}

/// Each case has a route and a number of idle connections.
async fn sample_all(
    cases: &[(&'static str, usize, Target)],
    sampler: &Sampler,
) -> anyhow::Result<Vec<Row>> {
    let (mut samples, order) = (
        vec![Vec::new(); cases.len()],
        Vec::from_iter(0..cases.len()),
    );
    for round in 0..sampler.rounds {
        for &index in in_round(&order, round) {
            let (route, idle, target) = cases[index];
            progress(&format!(
                "{route}: {} active, {idle} idle",
                target.connections
            ));
            let mut open = Vec::new();
            for _ in 0..idle {
                let mut connection = Connection::open(target.address).await?;
                connection.get("bench", "/").await?;
                open.push(connection);
            }
            samples[index].push(sampler.sample_after(WARM_UP, target, round).await?);
            if let Some(oldest) = open.first_mut() {
                oldest
                    .get("bench", "/")
                    .await
                    .context("an idle connection was closed")?;
            }
        }
    }
    let rows = cases
        .iter()
        .zip(samples)
        .filter_map(|(&(route, idle_connections, _), rounds)| {
            Some(Row {
                route,
                idle_connections,
                sample: Sample::median(&rounds)?,
            })
        });
    Ok(rows.collect())
}

impl Server {
    fn cpu_micros(&self, route: &str, clients: Clients) -> f64 {
        let is_it = |row: &&Row| {
            row.route == route && (row.sample.load.connections, row.idle_connections) == clients
        };
        let row = self.rows.iter().find(is_it);
        row.map_or(f64::NAN, |row| row.sample.cost.cpu_micros_per_request)
    }

    /// A Markdown table, and the comparisons of its CPU times.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = vec![
            format!("| {} | Active | Idle | {SAMPLE_COLUMNS} |", self.name),
            format!("| --- |{}", " ---: |".repeat(9)),
        ];
        lines.extend(self.rows.iter().map(|row| {
            let (active, idle) = (row.sample.load.connections, row.idle_connections);
            format!(
                "| {} | {active} | {idle} | {} |",
                row.route,
                row.sample.cells()
            )
        }));
        let busy = |route| self.cpu_micros(route, BUSY);
        let idle = |route| self.cpu_micros(route, ONE_AND_IDLE) / self.cpu_micros(route, ONE);
        let [least, median, most] = self.from_zero_millis;
        lines.extend([
            format!("byte port: {:.2} times native", busy(BYTES) / busy(NATIVE)),
            format!(
                "reading HTTP adds {:.1} µs; nginx adds {:.1} µs",
                busy(HTTP) - busy(BYTES),
                busy(NGINX)
            ),
            format!(
                "with idle connections: byte port {:.2} times, HTTP port {:.2}, native {:.2}",
                idle(BYTES),
                idle(HTTP),
                idle(NATIVE)
            ),
            format!("from zero: {median:.0} ms ({least:.0} to {most:.0})"),
        ]);
        lines
    }
}
