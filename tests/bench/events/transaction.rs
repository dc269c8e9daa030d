//! A row and its event in one transaction, beside a commit that a POST follows.
//!
//! 1, 4 and 64 producers call `spin-orders` on the agent that owns its database. It inserts a row and an event in one transaction of
//! four calls, or in one call with a SQL trigger. Each is compared with the same SQL for the row alone, followed by a POST. This
//! program is the subscriber. The methods alternate, and a row is its median round.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;
use tokio::time::sleep;

use super::broker::{BROKER_URL, Broker, CORE};
use super::producer::{HttpProducer, connect, flood};
use super::rate::ids;
use crate::cluster::{self, Setting};
use crate::rows::{Figure, Rows};
use crate::servers::{Agent, until};
use crate::throughput::responds;

/// The rows, and their paths in the guest. Every second one is compared with the one before it.
const METHODS: [(&str, &str); 4] = [
    ("transaction, then POST", "/transaction-and-post"),
    ("transaction with the event", "/transaction"),
    ("statement, then POST", "/post"),
    ("statement with a SQL trigger", "/trigger"),
];
const PRODUCERS: [usize; 3] = [1, 4, 64];

pub(super) async fn measure(
    at: &Setting<'_>,
    broker: &Broker,
    (seconds, rounds): (Duration, u32),
    rows: &mut Rows,
) -> anyhow::Result<()> {
    let delivered = Arc::new(AtomicU64::new(0));
    let counter = delivered.clone();
    let _sink = broker
        .serve_sink(move |_| _ = counter.fetch_add(1, Ordering::Relaxed))
        .await?;
    broker.subscribe([("bench".into(), "sink".into())]).await?;
    let address = Box::pin(deploy(at, broker)).await?;
    let pids = ids(broker
        .servers
        .processes
        .iter()
        .chain(&broker.servers.agents))?;
    for count in PRODUCERS {
        let mut loads = METHODS.map(|_| Vec::new());
        for side in (0..rounds).flat_map(|_| 0..METHODS.len()) {
            let (before, mut producers) = (delivered.load(Ordering::Relaxed), Vec::new());
            for _ in 0..count {
                producers.push(HttpProducer::new(
                    Box::new(connect(address).await?),
                    METHODS[side].1,
                    "none",
                ));
            }
            let round = flood(&mut producers, seconds, &delivered, &pids).await?;
            until("the deliveries to end", async || {
                let last = delivered.load(Ordering::Relaxed);
                sleep(Duration::from_secs(1)).await;
                Ok(delivered.load(Ordering::Relaxed) == last)
            })
            .await?;
            ensure!(
                delivered.load(Ordering::Relaxed) - before >= round.load.requests,
                "events are missing"
            );
            loads[side].push(round);
        }
        let mut baseline = None;
        for ((name, _), mut loads) in METHODS.into_iter().zip(loads) {
            loads.sort_by(|a, b| {
                a.load
                    .requests_per_second
                    .total_cmp(&b.load.requests_per_second)
            });
            let median = loads
                .into_iter()
                .nth(rounds as usize / 2)
                .context("no round has run")?;
            let rate = median.load.requests_per_second;
            rows.push(name, Figure::Load(median.load));
            for (value, unit) in [
                (median.cpu_micros, "µs of the cluster's CPU time"),
                (median.context_switches, "context switches"),
            ] {
                rows.push(name, Figure::Amount { value, unit });
            }
            match baseline.take() {
                None => baseline = Some(rate),
                Some(baseline) => {
                    let (value, unit) = (rate / baseline, "times as fast");
                    rows.push(name, Figure::Amount { value, unit });
                }
            }
        }
    }
    Ok(())
}

/// Starts the guest `spin-orders`, and returns its node port.
async fn deploy(at: &Setting<'_>, broker: &Broker) -> anyhow::Result<SocketAddr> {
    let (kubeconfig, image) = (
        broker.servers.data.join("s0/kubeconfig"),
        "spin-orders:bench",
    );
    cluster::push(at, &kubeconfig, &at.example("spin-orders")?, image).await?;
    let (node, labels) = (Agent::First, json!({"app": "orders"}));
    let resources = json!({"requests": {"memory": "64Mi"}, "limits": {"memory": "1Gi"}});
    let container = json!({"name": "main", "image": image, "env": [{"name": "K_SINK", "value": BROKER_URL}], "resources": resources});
    let pod = json!({
        "metadata": {"name": "orders", "labels": labels, "annotations": {"euston.dev/replicated-data": "orders"}},
        "spec": {"nodeName": node.name(), "containers": [container]},
    });
    broker.create(&format!("{CORE}/pods"), pod).await?;
    let service = json!({"metadata": {"name": "orders"}, "spec": {"type": "NodePort", "selector": labels, "ports": [{"port": 80}]}});
    let service = broker.create(&format!("{CORE}/services"), service).await?;
    let port = service["spec"]["ports"][0]["nodePort"].as_u64();
    let address = SocketAddr::from((
        node.address(),
        u16::try_from(port.context("the Service has no node port")?)?,
    ));
    responds(address, "/schema", || Ok(())).await?;
    Ok(address)
}
