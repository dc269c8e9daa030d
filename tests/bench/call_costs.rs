//! What a guest's call to a Service or to the key-value store costs, beyond the handlers alone.
//!
//! A request with one call is compared with a request to the same pod that makes none. For a Service, a direct request
//! to the callee is subtracted too. Sandboxes are reused, and the caller's node has a neighbour.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::ValueEnum;
use serde::Serialize;
use tokio::time::sleep;

use crate::cluster::Setting;
use crate::load;
use crate::sample::{Cost, SAMPLE_COLUMNS, Sample, Sampler, Target, in_round};
use crate::two_nodes::{App, Node, NodePort, REUSED, TwoNodes};

/// For a new Service to be reachable from pods.
const SETTLE_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Call {
    /// To a Service whose pod is on the same node
    Local,
    /// To a Service whose pod is on another node
    Remote,
    /// A key-value get of 16 bytes
    Get,
    /// A key-value set of 16 bytes
    Set,
}

/// A request to a pod of the first node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    pod: &'static str,
    path: &'static str,
    /// The start of the expected response.
    response: &'static str,
}

const fn request(pod: &'static str, path: &'static str, response: &'static str) -> Request {
    Request {
        pod,
        path,
        response,
    }
}

const CALLER_ALONE: Request = request("caller", load::HEADER_PATH, load::HEADER.1);
const CALLEE_ALONE: Request = request("local", "/", "Hello");
/// Opens the bucket, and does not use it.
const STORE_ALONE: Request = request("store", "/nothing", "this path is not known");
const SET: Request = request("store", "/fill?bytes=16", "filled");

const fn app(
    name: &'static str,
    guest: &'static str,
    node: Node,
    path: &'static str,
) -> App<'static> {
    App {
        name,
        guest,
        node,
        sandbox_requests: REUSED,
        path,
    }
}

const APPS: [App<'static>; 4] = [
    app("local", "hello", Node::First, "/"),
    app("remote", "hello", Node::Second, "/"),
    app("caller", "fileserver", Node::First, CALLER_ALONE.path),
    // The first request stores the value that `Call::Get` reads.
    app("store", "tally", Node::First, SET.path),
];

impl Call {
    /// The most targets of one call.
    pub(crate) const TARGETS_MAX: usize = 3;

    fn request(self) -> Request {
        match self {
            Self::Local => request("caller", "/?get=http://local/", "200"),
            Self::Remote => request("caller", "/?get=http://remote/", "200"),
            Self::Get => request("store", "/get", "xxxxxxxxxxxxxxxx"),
            Self::Set => SET,
        }
    }

    /// The requests that run the same handlers without the call.
    fn baselines(self) -> &'static [Request] {
        match self {
            Self::Local | Self::Remote => &[CALLER_ALONE, CALLEE_ALONE],
            Self::Get | Self::Set => &[STORE_ALONE],
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Row {
    call: Call,
    /// The whole request, with the call.
    request: Sample,
    /// The requests without the call: to the caller, and to the callee if it is a pod.
    baselines: Vec<Sample>,
    /// The median of the differences within each round.
    added: Cost,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    calls: &[Call],
    connections: &[usize],
    sampler: &Sampler,
) -> anyhow::Result<Vec<Row>> {
    let mut nodes = TwoNodes::start(at, "calls").await?;
    let mut ports = BTreeMap::new();
    for app in &APPS {
        nodes.push(app.guest).await?;
        ports.insert(app.name, nodes.serve(app).await?);
    }
    nodes.set_neighbour(true).await?;
    let mut requests = BTreeSet::new();
    for call in calls {
        requests.insert(call.request());
        requests.extend(call.baselines().iter().copied());
    }
    let requests = Vec::from_iter(requests);
    let mut rows = Vec::new();
    for &connections in connections {
        let mut rounds: BTreeMap<Request, Vec<Sample>> = BTreeMap::new();
        for round in 0..sampler.rounds {
            for &request in in_round(&requests, round) {
                let port = ports[request.pod];
                check(port, request).await?;
                let target = Target {
                    pid: nodes.pid()?,
                    address: port.on(Node::First),
                    path: request.path,
                    connections,
                };
                let sample = sampler.sample(target, round).await?;
                rounds.entry(request).or_default().push(sample);
            }
        }
        for &call in calls {
            rows.push(row(call, &rounds).context("there are no rounds")?);
        }
    }
    nodes.stop().await?;
    Ok(rows)
}

/// Waits for the expected response. The load generators see only the status, which is 200 for any status of a callee.
async fn check(port: NodePort, request: Request) -> anyhow::Result<()> {
    let deadline = Instant::now() + SETTLE_MAX;
    loop {
        match load::get_once(port.on(Node::First), request.path).await {
            Ok(body) if body.starts_with(request.response.as_bytes()) => return Ok(()),
            other if Instant::now() > deadline => bail!(
                "{} of the pod {} returned {other:?} instead of {:?}",
                request.path,
                request.pod,
                request.response
            ),
            _ => sleep(POLL).await,
        }
    }
}

fn row(call: Call, rounds: &BTreeMap<Request, Vec<Sample>>) -> Option<Row> {
    let with_call = &rounds[&call.request()];
    let baselines = call.baselines().iter().map(|request| &rounds[request]);
    let added = with_call.iter().enumerate().map(|(round, sample)| {
        let baselines = baselines.clone().map(|samples| samples[round].cost);
        baselines.fold(sample.cost, Cost::minus)
    });
    Some(Row {
        call,
        request: Sample::median(with_call)?,
        added: Cost::median(&Vec::from_iter(added))?,
        baselines: baselines
            .map(|samples| Sample::median(samples))
            .collect::<Option<_>>()?,
    })
}

/// A Markdown table.
pub(crate) fn table(rows: &[Row]) -> Vec<String> {
    let mut lines = vec![
        format!("| Call | Connections | Request | {SAMPLE_COLUMNS} |"),
        format!("| --- | ---: | --- |{}", " ---: |".repeat(7)),
    ];
    for row in rows {
        let key = format!("{:?} | {}", row.call, row.request.load.connections);
        lines.push(format!(
            "| {key} | with the call | {} |",
            row.request.cells()
        ));
        for (name, baseline) in ["caller", "callee"].iter().zip(&row.baselines) {
            lines.push(format!("| {key} | {name} alone | {} |", baseline.cells()));
        }
        lines.push(format!(
            "| {key} | **added** | | | | {} |",
            row.added.cells()
        ));
    }
    lines
}
