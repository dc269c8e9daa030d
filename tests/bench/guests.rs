//! Guests of several SDKs, with new and reused sandboxes, in Euston and in `wasmtime serve`.
//!
//! Each sample follows a warm-up of 3 s, and counters are those of the server's process.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use serde::Serialize;

use crate::cluster::Setting;
use crate::sample::{SAMPLE_COLUMNS, Sample, Sampler, Target, in_round};
use crate::throughput::start_wasmtime;
use crate::two_nodes::{App, Node, REUSED, TwoNodes};

/// Resets only dirty pages, and keeps up to 16 MiB of each memory and 1 MiB of each table resident.
const TUNED: [&str; 4] = [
    "-Opooling-allocator=y",
    "-Opooling-pagemap-scan=y",
    "-Opooling-memory-keep-resident=16777216",
    "-Opooling-table-keep-resident=1048576",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Guest {
    /// `hello`
    #[value(alias = "hello")]
    RustP2,
    /// `hello-p3`
    #[value(alias = "hello-p3")]
    RustP3,
    /// `spin-hello`
    #[value(alias = "spin-hello")]
    Spin,
    /// Listens for `fetch` events
    Javascript,
    /// Exports the handler
    JavascriptHandler,
    Python,
}

impl Guest {
    fn file(self) -> &'static str {
        match self {
            Self::RustP2 => "hello",
            Self::RustP3 => "hello-p3",
            Self::Spin => "spin-hello",
            Self::Javascript => "greet-javascript",
            Self::JavascriptHandler => "greet-javascript_handler",
            Self::Python => "greet-python_http",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sandboxes {
    /// One request per sandbox
    New,
    /// 128 requests per sandbox
    Reused,
}

/// What serves the guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Mode {
    /// `wasmtime serve` with its defaults and equal reuse
    Wasmtime,
    /// The same with a timeout. Only then does it interrupt guests, as Euston always does
    Timeout,
    /// `wasmtime serve` with the pagemap scan and kept memory
    Tuned,
    /// Euston with no other pod
    Alone,
    /// Euston with an idle pod on the same node that has a liveness probe each second
    Neighbour,
    /// The same through the port of another node
    Remote,
}

impl Mode {
    /// The flags of `wasmtime serve`, or `None` for Euston.
    fn wasmtime_flags(self) -> Option<&'static [&'static str]> {
        match self {
            Self::Wasmtime => Some(&[]),
            Self::Timeout => Some(&["-Wtimeout=300s"]),
            Self::Tuned => Some(&TUNED),
            Self::Alone | Self::Neighbour | Self::Remote => None,
        }
    }
}

/// The rows and columns to measure.
#[derive(clap::Args)]
pub(crate) struct Selection {
    /// Guests of the part `guests`
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "rust-p2,rust-p3,spin,javascript,javascript-handler,python"
    )]
    guests: Vec<Guest>,

    /// Sandboxes of the part `guests`
    #[arg(long, value_enum, value_delimiter = ',', default_value = "new,reused")]
    sandboxes: Vec<Sandboxes>,

    /// Servers of the part `guests` [default: all; without --wasmtime, those of Euston]
    #[arg(long, value_enum, value_delimiter = ',')]
    modes: Vec<Mode>,
}

impl Selection {
    /// Each guest with its requests per sandbox.
    fn workloads(&self) -> Vec<(Guest, u32)> {
        let of_guest = |&guest: &Guest| {
            self.sandboxes
                .iter()
                .filter_map(move |sandboxes| match sandboxes {
                    Sandboxes::New => Some((guest, 1)),
                    // Its engine fails on a second `fetch` event, in any host.
                    Sandboxes::Reused if guest == Guest::Javascript => None,
                    Sandboxes::Reused => Some((guest, REUSED)),
                })
        };
        self.guests.iter().flat_map(of_guest).collect()
    }

    fn modes(&self, has_wasmtime: bool) -> Vec<Mode> {
        let is_selected = |mode: &Mode| match self.modes.is_empty() {
            true => has_wasmtime || mode.wasmtime_flags().is_none(),
            false => self.modes.contains(mode),
        };
        Mode::value_variants()
            .iter()
            .copied()
            .filter(is_selected)
            .collect()
    }

    /// The most targets for each number of connections.
    pub(crate) fn targets_max(&self) -> usize {
        self.workloads().len() * self.modes(true).len()
    }
}

/// Medians of the rounds. A mode that was not selected is `None`.
#[derive(Serialize)]
pub(crate) struct Row {
    guest: Guest,
    instance_requests: u32,
    connections: usize,
    /// [`Mode::Alone`]
    local: Option<Sample>,
    neighbour: Option<Sample>,
    remote: Option<Sample>,
    /// Without a timeout, and with one.
    wasmtime: Option<[Option<Sample>; 2]>,
    tuned: Option<Sample>,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    selection: &Selection,
    wasmtime: Option<&Path>,
    connections: &[usize],
    sampler: &Sampler,
) -> anyhow::Result<Vec<Row>> {
    let (workloads, modes) = (selection.workloads(), selection.modes(wasmtime.is_some()));
    ensure!(
        !workloads.is_empty(),
        "the guest javascript cannot be reused; javascript-handler can"
    );
    for (guest, _) in &workloads {
        at.example(guest.file())?;
    }
    let mut nodes = TwoNodes::start(at, "guests").await?;
    let mut rows = Vec::new();
    for (index, (guest, instance_requests)) in workloads.into_iter().enumerate() {
        crate::progress(&format!(
            "requests to {guest:?}, {instance_requests} per sandbox"
        ));
        let mut peers = BTreeMap::new();
        for &mode in &modes {
            let Some(flags) = mode.wasmtime_flags() else {
                continue;
            };
            let wasmtime =
                wasmtime.context("the modes wasmtime, timeout and tuned need --wasmtime")?;
            let reuse = format!("--max-instance-reuse-count={instance_requests}");
            let (file, flags) = (at.example(guest.file())?, [flags, &[&*reuse]].concat());
            peers.insert(mode, start_wasmtime(at, wasmtime, &file, &flags).await?);
        }
        nodes.push(guest.file()).await?;
        let app = App {
            name: &format!("guest-{index}"),
            guest: guest.file(),
            node: Node::First,
            sandbox_requests: instance_requests,
            path: "/",
        };
        let port = nodes.serve(&app).await?;
        for &connections in connections {
            let mut rounds: BTreeMap<Mode, Vec<Sample>> = BTreeMap::new();
            for round in 0..sampler.rounds {
                for &mode in in_round(&modes, round) {
                    let (pid, address) = match peers.get(&mode) {
                        Some((process, address)) => (process.id()?, *address),
                        None => {
                            nodes.set_neighbour(mode != Mode::Alone).await?;
                            let node = match mode {
                                Mode::Remote => Node::Second,
                                _ => Node::First,
                            };
                            (nodes.pid()?, port.on(node))
                        }
                    };
                    let target = Target {
                        pid,
                        address,
                        path: "/",
                        connections,
                    };
                    let sample = sampler.sample(target, round).await;
                    let sample =
                        sample.with_context(|| format!("{guest:?} in the mode {mode:?}"))?;
                    rounds.entry(mode).or_default().push(sample);
                }
            }
            let median = |mode| Sample::median(rounds.get(&mode)?);
            let row = Row {
                guest,
                instance_requests,
                connections,
                local: median(Mode::Alone),
                neighbour: median(Mode::Neighbour),
                remote: median(Mode::Remote),
                wasmtime: wasmtime.map(|_| [Mode::Wasmtime, Mode::Timeout].map(median)),
                tuned: median(Mode::Tuned),
            };
            crate::progress(&row.summary());
            rows.push(row);
        }
        nodes.delete(app.name).await?;
        for (process, _) in peers.into_values() {
            process.stop().await?;
        }
    }
    nodes.stop().await?;
    Ok(rows)
}

impl Row {
    fn sample(&self, mode: Mode) -> Option<&Sample> {
        match mode {
            Mode::Wasmtime => self.wasmtime.as_ref()?[0].as_ref(),
            Mode::Timeout => self.wasmtime.as_ref()?[1].as_ref(),
            Mode::Tuned => self.tuned.as_ref(),
            Mode::Alone => self.local.as_ref(),
            Mode::Neighbour => self.neighbour.as_ref(),
            Mode::Remote => self.remote.as_ref(),
        }
    }

    fn key_cells(&self) -> String {
        format!(
            "{:?} | {} | {}",
            self.guest, self.instance_requests, self.connections
        )
    }

    /// Requests per second in each mode, and their ratios.
    fn summary(&self) -> String {
        let rate = |mode| Some(self.sample(mode)?.load.requests_per_second);
        let rates = Mode::value_variants().iter();
        let rates = rates.map(|&mode| Some(format!("{:.0}", rate(mode)?)));
        let ratios = [
            (Mode::Neighbour, Mode::Wasmtime),
            (Mode::Neighbour, Mode::Tuned),
            (Mode::Remote, Mode::Neighbour),
        ];
        let ratios = ratios.map(|(a, b)| Some(format!("{:.2}", rate(a)? / rate(b)?)));
        let cells = Vec::from_iter(rates.chain(ratios).map(Option::unwrap_or_default));
        format!("| {} | {} |", self.key_cells(), cells.join(" | "))
    }
}

/// Two Markdown tables: requests per second, and the details of each sample.
pub(crate) fn tables(rows: &[Row]) -> Vec<String> {
    let mut lines = vec![
        "| Guest | Reuse | Connections | Wasmtime | Timeout | Tuned | Alone | Neighbour | Remote \
         | Neighbour / Wasmtime | Neighbour / Tuned | Remote / Neighbour |"
            .to_owned(),
        format!("| --- |{}", " ---: |".repeat(11)),
    ];
    lines.extend(rows.iter().map(Row::summary));
    lines.extend([
        String::new(),
        format!("| Guest | Reuse | Connections | Mode | {SAMPLE_COLUMNS} |"),
        format!("| --- | ---: | ---: | --- |{}", " ---: |".repeat(7)),
    ]);
    for row in rows {
        lines.extend(Mode::value_variants().iter().filter_map(|&mode| {
            let cells = row.sample(mode)?.cells();
            Some(format!("| {} | {mode:?} | {cells} |", row.key_cells()))
        }));
    }
    lines
}
