//! A quiet namespace's requests, alone and beside a namespace that floods the pools that they share.
//!
//! The cluster has three servers and two agents. The quiet namespace gets 50 requests a second of each of four kinds, for three times
//! `--load-seconds`: alone, and 15 s into the flood on its node. With `--wasmtime`, a separate process gets quiet requests too.
//!
//! The flood has 50 CPU-bound pods, 4,200 sleeping requests, 2,500 event streams across nodes, 4,000 idle connections, 500 clients of a
//! bucket, a database and a Broker, 1,100 mounted Secrets, 12 new images, and 8 commands that open 1,000 files each and write without
//! pause. It does not fill the disk, and needs 20,000 file descriptors.

mod flood;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};

use crate::cluster::Setting;
use crate::load::{Connection, Latency};
use crate::rows::{Figure, Row, Rows};
use crate::servers::{Agent, Servers};
use crate::tenant::{self, Tenant};
use crate::throughput::{responds, start_wasmtime};
use crate::{open_loop, progress};

const SQL: &str = "spin-databases-async";
/// Requests per second of each kind.
const RATE: f64 = 50.0;
/// The time that the flood has to fill the pools.
const RAMP: Duration = Duration::from_secs(15);

type Target = (&'static str, SocketAddr, &'static str);

pub(crate) async fn measure(
    at: &Setting<'_>,
    wasmtime: Option<&Path>,
    time: Duration,
) -> anyhow::Result<Vec<Row>> {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    let guests = ["hello", "streams", "tally", "relay", "spin-bank", SQL];
    let servers = Box::pin(Servers::start(at, "greedy", &guests)).await?;
    let quiet = Tenant::new(&servers.client, "quiet").await?;
    let web = serve(&quiet, pod("web", "hello"), 1, "/").await?;
    let schema = serve(&quiet, with_database(pod("schema", SQL)), 1, "/balance").await?;
    let script = "default\nCREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER)\nINSERT INTO accounts VALUES (1, 1)";
    Connection::open(schema)
        .await?
        .send("bench", "/sqlite", script.into())
        .await?;
    let account = "/account?id=1";
    let mut targets = vec![
        ("local", web, "/"),
        ("through another node", remote(web), "/"),
        (
            "key-value",
            serve(&quiet, pod("tally", "tally"), 1, "/").await?,
            "/get",
        ),
        (
            "database",
            serve(&quiet, with_database(pod("bank", "spin-bank")), 1, account).await?,
            account,
        ),
    ];
    let peer = match wasmtime {
        Some(wasmtime) => Some(start_wasmtime(at, wasmtime, &at.example("hello")?, &[]).await?),
        None => None,
    };
    targets.extend(
        peer.iter()
            .map(|(_, address)| ("a separate process", *address, "/")),
    );
    responds(remote(web), "/", || Ok(())).await?;
    progress("the quiet namespace alone");
    let alone = observe(targets.clone(), time * 3).await?;

    progress("the greedy namespace");
    let greedy = Tenant::new(&servers.client, "greedy").await?;
    let flood = Box::pin(flood::Flood::prepare(at, &servers, &greedy)).await?;
    let beside = tokio::select! {
        () = Box::pin(flood.run()) => anyhow::bail!("the flood ended"),
        beside = async {
            tokio::time::sleep(RAMP).await;
            let (beside, started) = tokio::join!(observe(targets.clone(), time * 3), flood::start_images(&greedy));
            started.and(beside)
        } => beside?,
    };
    let mut rows = Rows(Vec::new());
    for (((name, ..), alone), beside) in targets.into_iter().zip(alone).zip(beside) {
        let value = beside.p99_micros as f64 / alone.p99_micros as f64;
        rows.push(&format!("{name}: alone"), Figure::Latency(alone));
        rows.push(&format!("{name}: beside"), Figure::Latency(beside));
        rows.push(
            &format!("{name}: p99"),
            Figure::Amount {
                value,
                unit: "times as long",
            },
        );
    }
    flood.report(&mut rows);
    Ok(rows.0)
}

/// Runs on a thread of its own, so that generating the flood does not delay it.
async fn observe(targets: Vec<Target>, time: Duration) -> anyhow::Result<Vec<Latency>> {
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let loads = targets.into_iter().map(async |(name, address, path)| {
            let replies = open_loop::run(address, path, RATE, time).await;
            if let Some(error) = replies.iter().find_map(|one| one.result.as_ref().err()) {
                progress(&format!("first failure of {name}: {error:#}"));
            }
            open_loop::latency(&replies)
        });
        runtime.block_on(join_all(loads)).into_iter().collect()
    })
    .await?
}

/// All pods run on the first agent.
fn pod(app: &str, guest: &str) -> Value {
    let mut pod = tenant::pod(app, guest);
    pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": Agent::First.name()});
    pod
}

fn with_database(mut pod: Value) -> Value {
    pod["metadata"]["annotations"] = json!({"euston.dev/replicated-data": "bank"});
    pod
}

async fn serve(
    tenant: &Tenant<'_>,
    pod: Value,
    copies: usize,
    path: &str,
) -> anyhow::Result<SocketAddr> {
    let address = (Agent::First.address(), tenant.serve(pod, copies).await?).into();
    responds(address, path, || Ok(())).await?;
    Ok(address)
}

fn remote(address: SocketAddr) -> SocketAddr {
    (Agent::Second.address(), address.port()).into()
}
