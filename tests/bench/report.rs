//! The figures, as a table and as JSON.

use std::fmt::Write;

use serde::Serialize;

use crate::call_costs;
use crate::calls::Calls;
use crate::code::Code;
use crate::density::Density;
use crate::guests;
use crate::load::{Latency, Load};
use crate::machine::Facts;
use crate::neighbours::Neighbours;
use crate::rows::{Figure, Row};
use crate::sandbox::Sandboxes;
use crate::scale::Scale;
use crate::startup::Start;
use crate::throughput::Throughput;
use crate::tunnel::Tunnel;
use crate::zero::Zero;

/// A figure, or why there is none.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome<T> {
    Measured(T),
    Failed(String),
}

impl<T> From<anyhow::Result<T>> for Outcome<T> {
    fn from(result: anyhow::Result<T>) -> Self {
        match result {
            Ok(figures) => Self::Measured(figures),
            Err(error) => Self::Failed(format!("{error:#}")),
        }
    }
}

impl<T> Outcome<T> {
    fn ok(&self) -> Option<&T> {
        match self {
            Self::Measured(figures) => Some(figures),
            Self::Failed(_) => None,
        }
    }

    fn row(&self, out: &mut Table, name: &str, show: impl FnOnce(&mut Table, &T)) {
        match self {
            Self::Measured(figures) => show(out, figures),
            Self::Failed(why) => out.row(name, &format!("FAILED: {why}")),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Report {
    pub(crate) machine: Facts,
    // Absent where it was not asked for.
    pub(crate) start: Option<Outcome<Start>>,
    pub(crate) server: Option<Outcome<Vec<Row>>>,
    pub(crate) scale: Option<Outcome<Scale>>,
    /// By the number of replicas.
    pub(crate) euston: Option<Outcome<Vec<Throughput>>>,
    pub(crate) wasmtime: Option<Outcome<Throughput>>,
    pub(crate) guests: Option<Outcome<Vec<guests::Row>>>,
    pub(crate) sockets: Option<Outcome<Vec<crate::sockets::Server>>>,
    pub(crate) code: Option<Outcome<Code>>,
    pub(crate) density: Option<Outcome<Density>>,
    pub(crate) neighbours: Option<Outcome<Neighbours>>,
    pub(crate) zero: Option<Outcome<Zero>>,
    pub(crate) calls: Option<Outcome<Calls>>,
    pub(crate) call_costs: Option<Outcome<Vec<call_costs::Row>>>,
    pub(crate) sandboxes: Option<Outcome<Sandboxes>>,
    pub(crate) tunnel: Option<Outcome<Tunnel>>,
    pub(crate) updates: Option<Outcome<Latency>>,
    pub(crate) metrics: Option<Outcome<crate::metrics::Overhead>>,
    pub(crate) cloud: Option<Outcome<crate::cloud::Cloud>>,
    pub(crate) overload: Option<Outcome<Vec<Row>>>,
    pub(crate) greedy: Option<Outcome<Vec<Row>>>,
    pub(crate) sites: Option<Outcome<Vec<Row>>>,
    pub(crate) data: Option<Outcome<Vec<Row>>>,
    pub(crate) events: Option<Vec<Row>>,
}

/// Whether it was measured to its end, or not asked for.
fn whole<T>(outcome: Option<&Outcome<T>>, whole: impl FnOnce(&T) -> bool) -> bool {
    outcome.is_none_or(|outcome| outcome.ok().is_some_and(whole))
}

impl Report {
    pub(crate) fn new(machine: Facts) -> Self {
        Self {
            machine,
            start: None,
            server: None,
            scale: None,
            euston: None,
            wasmtime: None,
            guests: None,
            sockets: None,
            code: None,
            density: None,
            neighbours: None,
            zero: None,
            calls: None,
            call_costs: None,
            sandboxes: None,
            tunnel: None,
            updates: None,
            metrics: None,
            cloud: None,
            overload: None,
            greedy: None,
            sites: None,
            data: None,
            events: None,
        }
    }

    /// Whether everything asked for was measured to its end.
    pub(crate) fn complete(&self) -> bool {
        let all_measured = |rows: &Vec<Row>| rows.iter().all(|row| row.figure.ok().is_some());
        whole(self.start.as_ref(), |_| true)
            && whole(self.scale.as_ref(), |s| s.available >= s.replicas)
            && whole(self.euston.as_ref(), |_| true)
            && whole(self.wasmtime.as_ref(), |_| true)
            && whole(self.density.as_ref(), |d| {
                d.available >= d.pods && d.comeback.back >= d.comeback.pods
            })
            && whole(self.neighbours.as_ref(), |_| true)
            && whole(self.guests.as_ref(), |_| true)
            && whole(self.sockets.as_ref(), |_| true)
            && whole(self.code.as_ref(), |_| true)
            && whole(self.zero.as_ref(), |_| true)
            && whole(self.calls.as_ref(), |_| true)
            && whole(self.call_costs.as_ref(), |_| true)
            && whole(self.sandboxes.as_ref(), |_| true)
            && whole(self.tunnel.as_ref(), |_| true)
            && whole(self.updates.as_ref(), |_| true)
            && whole(self.metrics.as_ref(), |_| true)
            && whole(self.cloud.as_ref(), |_| true)
            && whole(self.server.as_ref(), all_measured)
            && whole(self.overload.as_ref(), all_measured)
            && whole(self.greedy.as_ref(), all_measured)
            && whole(self.sites.as_ref(), all_measured)
            && whole(self.data.as_ref(), all_measured)
            && self.events.as_ref().is_none_or(all_measured)
    }

    pub(crate) fn text(&self) -> String {
        let mut out = Table::default();
        let m = &self.machine;
        out.row(
            "machine",
            &format!(
                "{}, {} cores, {}",
                m.cpu,
                m.cores,
                mebibytes(m.memory_bytes)
            ),
        );
        out.row(
            "",
            &format!(
                "Linux {}, data on {}, load average {} before",
                m.kernel, m.filesystem, m.load_average
            ),
        );
        out.row(
            "binary",
            &format!("{}, profile {}", m.binary.display(), m.profile),
        );
        if let Some(start) = &self.start {
            start.row(&mut out, "start to Ready", show_start);
        }
        if let Some(scale) = &self.scale {
            scale.row(&mut out, "scale", show_scale);
        }
        if let Some(euston) = &self.euston {
            out.line("");
            euston.row(&mut out, "NodePort", |out, all| {
                all.iter().for_each(|one| show_throughput(out, one));
            });
            match &self.wasmtime {
                Some(outcome) => outcome.row(&mut out, "wasmtime serve", show_throughput),
                None => out.row(
                    "wasmtime serve",
                    "not measured: `cargo install wasmtime-cli@48 --locked`, then --wasmtime PATH",
                ),
            }
        }
        let ours = self.euston.as_ref().and_then(Outcome::ok);
        let theirs = self.wasmtime.as_ref().and_then(Outcome::ok);
        if let (Some(ours), Some(theirs)) = (ours, theirs) {
            ours.iter()
                .for_each(|ours| show_ratios(&mut out, ours, theirs));
        }
        if let Some(density) = &self.density {
            density.row(&mut out, "density", show_density);
        }
        if let Some(neighbours) = &self.neighbours {
            neighbours.row(&mut out, "neighbours", show_neighbours);
        }
        if let Some(metrics) = &self.metrics {
            metrics.row(&mut out, "workload metrics", |out, overhead| {
                out.row("workload metrics", &overhead.summary());
            });
        }
        if let Some(calls) = &self.calls {
            calls.row(&mut out, "calls between pods", |out, calls| {
                let (ours, theirs) = (calls.in_process_micros, calls.loopback_micros);
                let line = format!(
                    "{ours:.2} us in process, {theirs:.2} us over the loopback, {:.1} times as long",
                    theirs / ours
                );
                out.row("calls between pods", &line);
            });
        }
        if let Some(rows) = &self.call_costs {
            rows.row(&mut out, "calls from guests", |out, rows| {
                call_costs::table(rows)
                    .iter()
                    .for_each(|line| out.line(line))
            });
        }
        if let Some(sandboxes) = &self.sandboxes {
            sandboxes.row(&mut out, "sandbox per request", |out, sandboxes| {
                let (latency, cpu) = (&sandboxes.latency, sandboxes.cpu_micros);
                let line = format!(
                    "p50 {} us  p99 {} us, {cpu:.0} us of a processor",
                    latency.p50_micros, latency.p99_micros
                );
                out.row("sandbox per request", &line);
            });
        }
        if let Some(rows) = &self.guests {
            rows.row(&mut out, "guests", |out, rows| {
                guests::tables(rows).iter().for_each(|line| out.line(line))
            });
        }
        if let Some(servers) = &self.sockets {
            servers.row(&mut out, "sockets", |out, servers| {
                let lines = servers.iter().flat_map(crate::sockets::Server::lines);
                lines.for_each(|line| out.line(&line))
            });
        }
        if let Some(code) = &self.code {
            code.row(&mut out, "compile once", show_code);
        }
        if let Some(zero) = &self.zero {
            zero.row(&mut out, "scale from zero", show_zero);
        }
        if let Some(tunnel) = &self.tunnel {
            tunnel.row(&mut out, "between nodes", |out, tunnel| {
                for (name, way) in [
                    ("the pod's own node", &tunnel.direct),
                    ("another node", &tunnel.between),
                ] {
                    let speed = way.mebibytes_per_second;
                    out.row(name, &format!("{speed:.0} MiB/s in one answer"));
                    out.line(&load_line(&way.load));
                }
            });
        }
        if let Some(updates) = &self.updates {
            updates.row(&mut out, "Service changes", |out, latency| {
                out.row("Service changes", &show_latency(latency));
            });
        }
        if let Some(cloud) = &self.cloud {
            cloud.row(&mut out, "Node autoscaler", |out, cloud| {
                out.row("Pod on a new node", &show_latency(&cloud.new_node));
                for plan in &cloud.plans {
                    let figures = format!(
                        "{:.3} s, {} nodes added",
                        plan.median_seconds, plan.nodes_added
                    );
                    out.row(&format!("Plan, {} apps", plan.workloads), &figures);
                }
            });
        }
        if let Some(rows) = &self.server {
            rows.row(&mut out, "server", |out, rows| show_rows(out, rows));
        }
        if let Some(rows) = &self.overload {
            rows.row(&mut out, "overload", |out, rows| show_rows(out, rows));
        }
        if let Some(rows) = &self.sites {
            rows.row(&mut out, "sites", |out, rows| show_rows(out, rows));
        }
        if let Some(rows) = &self.greedy {
            rows.row(&mut out, "greedy", |out, rows| show_rows(out, rows));
        }
        if let Some(rows) = &self.data {
            rows.row(&mut out, "data", |out, rows| show_rows(out, rows));
        }
        show_rows(&mut out, self.events.as_deref().unwrap_or_default());
        out.0
    }
}

fn show_rows(out: &mut Table, rows: &[Row]) {
    for Row { name, figure } in rows {
        figure.row(out, name, |out, figure| match figure {
            Figure::Load(load) => out.row(name, load_line(load).trim_start()),
            Figure::Latency(latency) if latency.failures > 0 => {
                let (times, failures) = (show_latency(latency), latency.failures);
                out.row(name, &format!("{times}  {failures} failed"));
            }
            Figure::Latency(latency) => out.row(name, &show_latency(latency)),
            Figure::Amount { value, unit } => out.row(name, &format!("{value:.1} {unit}")),
        });
    }
}

fn show_start(out: &mut Table, start: &Start) {
    let runs: Vec<_> = start
        .runs_seconds
        .iter()
        .map(|s| format!("{s:.3}"))
        .collect();
    out.row(
        "start to Ready",
        &format!(
            "{:.3} s, the median of {} ({})",
            start.median_seconds,
            runs.len(),
            runs.join(" ")
        ),
    );
}

fn show_scale(out: &mut Table, scale: &Scale) {
    let name = format!("0 to {} replicas", scale.replicas);
    if scale.available >= scale.replicas {
        out.row(
            &name,
            &format!(
                "{:.2} s, {:.0} pods/s",
                scale.seconds, scale.pods_per_second
            ),
        );
    } else {
        out.row(
            &name,
            &format!(
                "FAILED: {} available after {:.1} s; --scale-seconds-max waits longer",
                scale.available, scale.seconds
            ),
        );
    }
    if let Some(first) = scale.first_seconds {
        out.row(
            "first of them",
            &format!("{first:.2} s, guest compiled in it"),
        );
    }
    if let Some(again) = scale.again_seconds {
        let name = format!("1 to {} replicas", scale.replicas);
        out.row(&name, &format!("{again:.2} s"));
    }
    if let Some(status) = scale.status_seconds {
        out.row("euston status", &format!("{status:.2} s"));
    }
    out.row("memory idle", &mebibytes(scale.idle_resident_bytes));
    out.row(
        &format!("memory, {} pods", scale.available),
        &mebibytes(scale.scaled_resident_bytes),
    );
}

fn show_density(out: &mut Table, density: &Density) {
    out.row(
        "density",
        &format!(
            "{} of {} pods, {} images, {:.1} s",
            density.available, density.pods, density.images, density.seconds
        ),
    );
    out.row(
        "agent",
        &format!(
            "{} with a pod of each image, {:.1} KiB for each further pod",
            mebibytes(density.agent_bytes),
            density.agent_bytes_per_pod / 1024.0
        ),
    );
    out.row(
        "server",
        &format!(
            "{:.1} KiB for each further pod",
            density.server_bytes_per_pod / 1024.0
        ),
    );
    for (name, starts) in [
        ("pods ran after", &density.starts),
        ("one at a time", &density.single_starts),
    ] {
        let starts = starts.iter();
        let starts: Vec<_> = starts
            .map(|(bound, pods)| format!("{pods} <= {bound} s"))
            .collect();
        out.row(name, &starts.join(", "));
    }
    out.row("binding to Ready", &show_latency(&density.single_ready));
    let back = &density.comeback;
    let told = format!(
        "{} of {} pods are Ready again {:.1} s after its start",
        back.back, back.pods, back.told_seconds
    );
    let running = back.running_seconds;
    let running = running.map(|seconds| format!("; all ran after {seconds:.1} s"));
    out.row("agent killed", &(told + &running.unwrap_or_default()));
}

fn show_neighbours(out: &mut Table, found: &Neighbours) {
    for (name, loads) in [
        ("quiet", &found.quiet),
        ("beside a spinner", &found.disturbed),
    ] {
        out.line(name);
        for load in loads {
            out.line(&load_line(load));
        }
    }
    let (quiet, disturbed) = found.p99_micros();
    out.row(
        "p99, medians",
        &format!(
            "{:.2} ms quiet, {:.2} ms beside a spinner",
            millis(quiet),
            millis(disturbed)
        ),
    );
    for beside in &found.hostile {
        let (before, after) = beside.resident_bytes;
        out.line(&format!("beside one that {}", beside.program));
        out.line(&load_line(&beside.load));
        let memory = format!("  {} before, {} after", mebibytes(before), mebibytes(after));
        out.line(&memory);
    }
}

fn show_code(out: &mut Table, code: &Code) {
    out.row(
        "first node",
        &format!("Ready after {:.2} s", code.first_seconds),
    );
    out.row(
        "new nodes",
        &format!("Ready after {:.2?} s", code.new_node_seconds),
    );
    out.row("writes, idle", &show_latency(&code.idle_writes));
    out.row("writes, compiling", &show_latency(&code.compiling_writes));
}

fn show_zero(out: &mut Table, zero: &Zero) {
    let apps = format!(
        "{} idle applications, {:.1} KiB each",
        zero.apps,
        zero.bytes_per_app / 1024.0
    );
    out.row("scale from zero", &apps);
    if let Some(bytes) = zero.idle_bytes_per_app {
        out.line(&format!(
            "  after the idle time  {:.1} KiB each",
            bytes / 1024.0
        ));
    }
    for (name, latency) in [
        ("first byte, code there", &zero.code_there),
        ("with a running pod", &zero.warm),
        ("first byte, pod made", &zero.pod_made),
    ] {
        let failed = latency.failures;
        out.line(&format!(
            "  {name}  {}  {failed} failed",
            show_latency(latency)
        ));
    }
}

fn show_latency(latency: &Latency) -> String {
    format!(
        "{} times  p50 {:.2} ms  p99 {:.2} ms  max {:.2} ms",
        latency.requests,
        millis(latency.p50_micros),
        millis(latency.p99_micros),
        millis(latency.max_micros),
    )
}

fn show_throughput(out: &mut Table, throughput: &Throughput) {
    out.line(&throughput.server);
    for load in &throughput.loads {
        out.line(&load_line(load));
    }
}

/// Both ran the same loads in the same order.
fn show_ratios(out: &mut Table, ours: &Throughput, theirs: &Throughput) {
    for (load, peer) in ours.loads.iter().zip(&theirs.loads) {
        let ratio = load.requests_per_second / peer.requests_per_second;
        let line = format!(
            "{:>3} connections  {ratio:.2} of its requests/s  {}  ({})",
            load.connections, load.path, ours.server
        );
        out.row("NodePort / wasmtime", &line);
    }
}

fn load_line(load: &Load) -> String {
    format!(
        "  {:>3} connections  {:>7.0} requests/s  p50 {:>6.2} ms  p99 {:>6.2} ms  {} failed  (generator {:.0} % of a core)  {}",
        load.connections,
        load.requests_per_second,
        millis(load.p50_micros),
        millis(load.p99_micros),
        load.failures,
        load.generator_cpu_percent,
        load.path,
    )
}

#[allow(clippy::cast_precision_loss)] // only for display
fn millis(micros: u64) -> f64 {
    micros as f64 / 1000.0
}

#[allow(clippy::cast_precision_loss)] // only for display
fn mebibytes(bytes: u64) -> String {
    format!("{:.0} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Lines of text, as they are added.
#[derive(Default)]
struct Table(String);

impl Table {
    fn row(&mut self, name: &str, value: &str) {
        self.line(&format!("{name:<19} {value}"));
    }

    fn line(&mut self, text: &str) {
        // Writing to a String does not fail.
        let _ = writeln!(self.0, "{text}");
    }
}
