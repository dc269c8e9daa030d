//! Events per second, and what each costs. NATS and Euston take turns, because the machine's speed varies.
//!
//! 64 producers post with TLS and a ServiceAccount's token: to the leader, to all servers, and through a pod. The Trigger has no
//! subscriber until the rows `consumed`, in which this program is the subscriber. Each round has new clusters, and a row is its median
//! round. This program must be a release build.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use euston_tests::process::Process;
use futures::future::try_join_all;

use super::broker::{Broker, TRIGGERS};
use super::nats::{self, Nats};
use super::producer::{Flood, flood};
use crate::cluster::Setting;
use crate::machine::children;
use crate::progress;
use crate::rows::{Figure, Rows};
use crate::sample::spread;

const PRODUCERS: usize = 64;

/// The rounds of each row, in the order of the rows.
#[derive(Default)]
struct Samples(Vec<(&'static str, Vec<Flood>)>);

impl Samples {
    fn add(&mut self, name: &'static str, flood: Flood) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, all)) => all.push(flood),
            None => self.0.push((name, vec![flood])),
        }
    }

    /// The figures of the round with the median rate.
    fn report(self, rows: &mut Rows) {
        for (name, mut all) in self.0 {
            let rate = |one: &Flood| one.load.requests_per_second;
            let [lowest, _, highest] = spread(all.iter().map(rate).collect());
            all.sort_by(|a, b| rate(a).total_cmp(&rate(b)));
            let median = all.swap_remove(all.len() / 2);
            rows.push(name, Figure::Load(median.load));
            let amounts = [
                (lowest, "events/s in the slowest round"),
                (highest, "events/s in the fastest round"),
                (median.deliveries_per_second, "deliveries/s"),
                (median.cpu_micros, "µs of the cluster's CPU time per event"),
                (median.context_switches, "context switches per event"),
            ];
            for (value, unit) in amounts.into_iter().filter(|(value, _)| *value > 0.0) {
                rows.push(name, Figure::Amount { value, unit });
            }
        }
    }
}

pub(super) async fn measure(
    at: &Setting<'_>,
    nats: Option<&Path>,
    (seconds, rounds): (Duration, u32),
    rows: &mut Rows,
) -> anyhow::Result<()> {
    if cfg!(debug_assertions) {
        progress(
            "warning: a debug build of this program understates Euston's rates, because its TLS and its subscriber are slow",
        );
    }
    let mut samples = Samples::default();
    let all = async {
        for round in 1..=rounds {
            progress(&format!("round {round} of {rounds}"));
            if let Some(program) = nats {
                Box::pin(of_nats(at, program, seconds, &mut samples)).await?;
            }
            let broker = Box::pin(Broker::start(at, &format!("events-rate-{round}"))).await?;
            Box::pin(of_euston(at, &broker, seconds, &mut samples)).await?;
            let data = broker.servers.data.clone();
            drop(broker);
            // Otherwise the kernel writes these files during the next round. A killed process may still create one.
            drop(std::fs::remove_dir_all(data));
        }
        Ok(())
    };
    let result = all.await;
    samples.report(rows);
    result
}

/// With those of their nodes.
pub(super) fn ids<'a>(
    processes: impl IntoIterator<Item = &'a Process>,
) -> anyhow::Result<Vec<u32>> {
    let mut all = Vec::new();
    for process in processes {
        all.push(process.id()?);
        all.extend(children(process.id()?));
    }
    Ok(all)
}

async fn of_nats(
    at: &Setting<'_>,
    program: &Path,
    seconds: Duration,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let dir = tempfile::tempdir_in(at.scratch)?;
    let (nats, delivered) = (Nats::start(program, dir.path()).await?, AtomicU64::new(0));
    let pids = ids(&nats.processes)?;
    let run = async |servers: &[SocketAddr]| {
        let servers = servers.iter().cycle().take(PRODUCERS);
        let mut producers = try_join_all(servers.map(|one| nats::Client::connect(*one))).await?;
        flood(&mut producers, seconds, &delivered, &pids).await
    };
    let leader = [nats.leader];
    samples.add("NATS, leader", run(&leader).await?);
    samples.add("NATS, any server", run(&nats.addresses).await?);
    tokio::select! {
        result = run(&leader) => samples.add("NATS, consumed", result?),
        result = nats.consume(&delivered) => result?,
    }
    Ok(())
}

async fn of_euston(
    at: &Setting<'_>,
    broker: &Broker,
    seconds: Duration,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let (servers, delivered) = (&broker.servers, Arc::new(AtomicU64::new(0)));
    broker.subscribe_absent().await?;
    let leader = [servers.leader(at).await?];
    let pids = ids(servers.processes.iter().chain(&servers.agents))?;
    for (name, addresses) in [
        ("Euston, leader", &leader[..]),
        ("Euston, any server", &servers.addresses),
    ] {
        let mut producers = broker.producers(addresses, PRODUCERS).await?;
        samples.add(
            name,
            flood(&mut producers, seconds, &delivered, &pids).await?,
        );
    }
    let mut pods = broker.pod_producers(PRODUCERS).await?;
    let from_pod = flood(&mut pods, seconds, &delivered, &pids).await?;
    samples.add("Euston, from a pod", from_pod);

    // A new Trigger of the same name starts without a backlog.
    let delete = http::Request::delete(format!("{TRIGGERS}/bench")).body(Vec::new())?;
    servers.client.request_text(delete).await?;
    let counter = delivered.clone();
    let count = move |_: &http::HeaderMap| {
        counter.fetch_add(1, Ordering::Relaxed);
    };
    let _sink = broker.serve_sink(count).await?;
    broker.subscribe([("bench".into(), "sink".into())]).await?;
    let mut direct = broker.producers(&leader, PRODUCERS).await?;
    let consumed = flood(&mut direct, seconds, &delivered, &pids).await?;
    samples.add("Euston, consumed", consumed);
    Ok(())
}
