//! Brokers and Triggers on three servers and two agents, beside NATS. Each case has a new cluster.
//!
//! Events have 1 KiB of data, and each producer has one connection and one event in flight.
//!
//! - `zero`: each application gets one event in turn, three times. The guest reads the clock when its handler starts, and a start
//!   before the producer has the 202 counts as 0.
//! - `idle`: the servers' CPU time and context switches are read without Triggers and with Ready ones, for twice `--load-seconds`.
//! - `backlog`: each server's resident memory is read before and 5 s after 512 producers fill one backlog, for at most 4 minutes.
//! - `delayed`: the same, with delays that are spread evenly from one hour to a day.

mod broker;
mod nats;
mod producer;
mod rate;
mod transaction;

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use futures::future::try_join_all;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::cluster::Setting;
use crate::counters::Counters;
use crate::machine::{cpu_ticks, resident_bytes};
use crate::progress;
use crate::rows::{Figure, Row, Rows, latency};
use crate::servers::until;
use broker::{Broker, CORE, TRIGGERS};
use producer::Producer;

/// More producers make larger batches, which fill a backlog sooner.
const BACKLOG_PRODUCERS: usize = 512;
/// A slow machine measures a smaller backlog.
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(240);
/// How often each idle application gets an event, and the pause between two applications.
const ZERO_ROUNDS: usize = 3;
const ZERO_PACE: Duration = Duration::from_millis(60);
const DELIVERY_MAX: Duration = Duration::from_secs(30);
/// Before idle CPU time or memory is read.
const SETTLE: Duration = Duration::from_secs(5);

/// What the part `events` measures.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Selection {
    /// Rows of the part `events`
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "rate,transaction,zero,idle,backlog,delayed"
    )]
    events: Vec<Case>,

    /// A `nats-server`, 2.10 or later, to compare with in the part `events`
    #[arg(long, value_name = "PATH")]
    nats: Option<PathBuf>,

    /// Subscribers at zero in the part `events`
    #[arg(long, default_value_t = 100)]
    subscribers: u32,

    /// Idle Triggers in the part `events`
    #[arg(long, default_value_t = 10_000)]
    triggers: u32,

    /// Events of 1 KiB in the backlog of the part `events`
    #[arg(long, default_value_t = 1_000_000)]
    backlog: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Events per second from 64 producers
    Rate,
    /// A row and an event in one transaction, beside a commit and a POST
    Transaction,
    /// From acceptance to the handler of an application at zero
    Zero,
    /// The servers' CPU time with idle Triggers
    Idle,
    /// The servers' memory with a large backlog
    Backlog,
    /// The same with delayed events
    Delayed,
}

pub(crate) async fn measure(
    at: &Setting<'_>,
    selection: &Selection,
    (seconds, rounds): (Duration, u32),
) -> Vec<Row> {
    let mut rows = Rows(Vec::new());
    for case in &selection.events {
        let name = format!("events-{case:?}").to_lowercase();
        progress(&name);
        let result = async {
            let (start, rows) = (async || Box::pin(Broker::start(at, &name)).await, &mut rows);
            match case {
                Case::Rate => {
                    Box::pin(rate::measure(
                        at,
                        selection.nats.as_deref(),
                        (seconds, rounds),
                        rows,
                    ))
                    .await
                }
                Case::Transaction => {
                    Box::pin(transaction::measure(
                        at,
                        &start().await?,
                        (seconds, rounds),
                        rows,
                    ))
                    .await
                }
                Case::Zero => {
                    Box::pin(zero(at, &start().await?, selection.subscribers, rows)).await
                }
                Case::Idle => {
                    Box::pin(idle(&start().await?, selection.triggers, seconds, rows)).await
                }
                Case::Backlog | Case::Delayed => {
                    let events = (selection.backlog, *case == Case::Delayed);
                    Box::pin(backlog(at, &start().await?, events, rows)).await
                }
            }
        };
        let result = result.await;
        rows.note_failure(&name, result);
    }
    rows.0
}

async fn zero(at: &Setting<'_>, broker: &Broker, apps: u32, rows: &mut Rows) -> anyhow::Result<()> {
    let (sender, mut starts) = tokio::sync::mpsc::channel(16);
    let record = move |headers: &http::HeaderMap| {
        let micros = headers.get("x-started-micros");
        let micros = micros.and_then(|micros| micros.to_str().ok()?.parse().ok());
        let _ = sender.try_send(micros.map(|micros| UNIX_EPOCH + Duration::from_micros(micros)));
    };
    let _sink = broker.serve_sink(record).await?;
    let names = Vec::from_iter((0..apps).map(|number| format!("app-{number}")));
    for name in &names {
        let metadata = json!({"name": name, "annotations": {"euston.dev/scale-to-zero": "2s"}});
        broker.deploy(metadata, "ClusterIP", None).await?;
    }
    let pairs = names.iter().map(|name| (name.clone(), name.clone()));
    broker.subscribe(pairs).await?;
    let leader = [broker.servers.leader(at).await?];
    let (mut from_response, mut from_request) = (Vec::new(), Vec::new());
    for _ in 0..ZERO_ROUNDS {
        until("all subscribers to reach zero", async || {
            let all = broker.list("/apis/apps/v1/namespaces/default/deployments");
            let are_zero = all.await?.iter().all(|one| one["spec"]["replicas"] == 0);
            Ok(are_zero && broker.list(&format!("{CORE}/pods")).await?.is_empty())
        })
        .await?;
        let mut producers = broker.producers(&leader, 1).await?;
        for name in &names {
            let sent = SystemTime::now();
            producers[0].send(name).await?;
            let accepted = SystemTime::now();
            let Ok(Some(Some(started))) = timeout(DELIVERY_MAX, starts.recv()).await else {
                bail!("{name} did not forward its event within {DELIVERY_MAX:?}");
            };
            from_response.push(started.duration_since(accepted).unwrap_or_default());
            from_request.push(
                started
                    .duration_since(sent)
                    .context("a duplicate arrived")?,
            );
            sleep(ZERO_PACE).await;
        }
    }
    rows.push("zero, from the 202", latency(&from_response)?);
    rows.push("zero, from the POST", latency(&from_request)?);
    Ok(())
}

/// A value of each server's process.
fn of_servers<T>(broker: &Broker, read: fn(u32) -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
    let processes = broker.servers.processes.iter();
    processes.map(|process| read(process.id()?)).collect()
}

#[allow(clippy::cast_precision_loss)] // far below 2^52
async fn idle(
    broker: &Broker,
    triggers: u32,
    seconds: Duration,
    rows: &mut Rows,
) -> anyhow::Result<()> {
    let _sink = broker.serve_sink(|_| ()).await?;
    let window = 2 * seconds;
    for count in [0, triggers] {
        let pairs = (0..count).map(|number| (format!("type-{number}"), "sink".to_owned()));
        broker.subscribe(pairs).await?;
        sleep(SETTLE).await;
        let ticks = || anyhow::Ok(of_servers(broker, cpu_ticks)?.iter().sum::<u64>());
        let (before, counters) = (ticks()?, of_servers(broker, Counters::read)?);
        sleep(window).await;
        let value = (ticks()? - before) as f64 / window.as_secs_f64();
        let unit = "% of a core, all servers";
        rows.push(&format!("{count} Triggers"), Figure::Amount { value, unit });
        for (now, before) in of_servers(broker, Counters::read)?.iter().zip(&counters) {
            let value = now.since(before).context_switches as f64 / window.as_secs_f64();
            let unit = "context switches/s, one server";
            rows.push(&format!("{count} Triggers"), Figure::Amount { value, unit });
        }
    }
    Ok(())
}

#[allow(clippy::cast_precision_loss)] // far below 2^52
async fn backlog(
    at: &Setting<'_>,
    broker: &Broker,
    (events, delays): (u32, bool),
    rows: &mut Rows,
) -> anyhow::Result<()> {
    broker.subscribe_absent().await?;
    let leader = [broker.servers.leader(at).await?];
    sleep(SETTLE).await;
    let before = of_servers(broker, resident_bytes)?;
    let mut producers = broker.producers(&leader, BACKLOG_PRODUCERS).await?;
    let (sent, deadline) = (&Cell::new(0), Instant::now() + BACKLOG_TIME_MAX);
    try_join_all(producers.iter_mut().map(|producer| async move {
        producer.delays = delays;
        while sent.get() < events && Instant::now() < deadline {
            sent.set(sent.get() + 1);
            producer.publish().await?;
        }
        anyhow::Ok(())
    }))
    .await?;
    drop(producers);
    let sent = sent.get();
    until("the Trigger to report its backlog", async || {
        let triggers = broker.list(TRIGGERS).await?;
        let backlog = triggers
            .first()
            .and_then(|one| one["status"]["queue"]["backlog"].as_u64());
        ensure!(backlog <= Some(sent.into()), "the backlog has duplicates");
        Ok(backlog == Some(sent.into()))
    })
    .await?;
    sleep(SETTLE).await;
    for (before, after) in before.into_iter().zip(of_servers(broker, resident_bytes)?) {
        let value = (after as f64 - before as f64) / f64::from(1 << 20);
        let unit = "MiB more on a server";
        rows.push(
            &format!(
                "{} of {sent}",
                if delays { "delayed backlog" } else { "backlog" }
            ),
            Figure::Amount { value, unit },
        );
    }
    Ok(())
}
