//! One tenant floods the API while another tenant and two nodes use it, with and without priority and fairness.
//!
//! The first keeps 256 requests in flight, and ignores `Retry-After`. The second reads and renews a Lease in turn, 5 ms apart.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::Context;
use euston_tests::markdown::table;
use futures::StreamExt;
use futures::future::join_all;
use hdrhistogram::Histogram;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::config::Config;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::cluster::{Cluster, call, create_pods, is_ready, send};
use super::measure::{micros, pod};

const NODES: usize = 2;
/// In the flooding tenant's namespace.
const PODS: u32 = 1_000;
/// The flood's requests in flight. It ignores `Retry-After`.
const FLOOD_CONCURRENCY: usize = 256;
/// Between the quiet tenant's requests.
const PAUSE: Duration = Duration::from_millis(5);
/// client-go's leader election gives up a lease that it could not renew for this long.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const QUIET_LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/quiet/leases";

/// Name, method, and path below the pods of the namespace.
const FLOODS: [(&str, &str, &str); 4] = [
    ("get a pod", "GET", "/pod-0"),
    ("list 1,000 pods", "GET", ""),
    ("patch pods", "PATCH", "/pod-"),
    ("create pods (dry run)", "POST", "?dryRun=All"),
];

pub async fn run(euston: &Path, period: Duration) -> anyhow::Result<String> {
    let mut rows = Vec::new();
    for fairness in [true, false] {
        let flags = [format!("--enable-priority-and-fairness={fairness}")];
        let cluster = Cluster::start(euston, &flags, NODES).await?;
        let noisy = cluster.tenant("noisy").await?;
        let quiet = Client::try_from(cluster.tenant("quiet").await?)?;
        create_pods(&cluster.admin, "noisy", PODS, 64).await?;
        call(
            &quiet,
            "POST",
            QUIET_LEASES,
            &json!({"metadata": {"name": "leader"}}),
        )
        .await?;
        let mut idle = None;
        for flood in [None].into_iter().chain(FLOODS.map(Some)) {
            let name = flood.map_or("none", |(name, ..)| name);
            eprintln!("bench-api: fairness {fairness}, flood: {name}");
            // On a thread of its own, so that it does not delay the quiet tenant's client.
            let config = noisy.clone();
            let flooding = tokio::task::spawn_blocking(move || match flood {
                Some((_, method, path)) => send_flood(config, method, path, period),
                None => Ok([0, 0]),
            });
            let (seen, nodes) = tokio::join!(
                use_quietly(&quiet, period),
                watch_nodes(&cluster.admin, period)
            );
            let (seen, (not_ready, expired), [served, refused]) = (seen?, nodes?, flooding.await??);
            let idle: [f64; 2] = *idle.get_or_insert(seen.p99_millis);
            let latency = |at: usize| {
                let p99 = seen.p99_millis[at];
                format!("{p99:.1} ms ({:.1}x)", p99 / idle[at])
            };
            let per_second = |count: u64| format!("{:.0}", count as f64 / period.as_secs_f64());
            rows.push(vec![
                if fairness { "on" } else { "off" }.to_owned(),
                name.to_owned(),
                per_second(served),
                per_second(refused),
                latency(0),
                latency(1),
                seen.failed.to_string(),
                not_ready.to_string(),
                (expired + usize::from(seen.lease_lost)).to_string(),
            ]);
        }
    }
    let head = [
        "fairness",
        "flood",
        "served per second",
        "refused per second",
        "quiet read p99",
        "quiet write p99",
        "quiet failures",
        "nodes NotReady",
        "leases lost",
    ];
    Ok(table(&head, &rows))
}

/// The numbers of requests that were served and refused within `period`.
fn send_flood(
    config: Config,
    method: &str,
    below: &str,
    period: Duration,
) -> anyhow::Result<[u64; 2]> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        let client = Client::try_from(config)?;
        let counts = [std::cell::Cell::new(0), std::cell::Cell::new(0)];
        let worker = async |index: usize| {
            let mut path = format!("/api/v1/namespaces/noisy/pods{below}");
            path.extend((method == "PATCH").then(|| index.to_string()));
            for turn in 0_u64.. {
                let body = match method {
                    "PATCH" => {
                        json!({"metadata": {"annotations": {"turn": turn.to_string()}}}).to_string()
                    }
                    "POST" => pod(PODS),
                    _ => String::new(),
                };
                let response = send(&client, method, &path, body).await;
                let served = response.is_ok_and(|(status, _)| status.is_success());
                counts[usize::from(!served)].update(|count| count + 1);
            }
        };
        let workers = (0..FLOOD_CONCURRENCY).map(&worker);
        let _ = timeout(period, join_all(workers)).await;
        Ok(counts.map(std::cell::Cell::into_inner))
    })
}

struct Seen {
    /// The p99 latency of reads and of writes.
    p99_millis: [f64; 2],
    failed: u64,
    lease_lost: bool,
}

/// Reads and renews a lease in turn.
async fn use_quietly(client: &Client, period: Duration) -> anyhow::Result<Seen> {
    let mut times = [Histogram::<u64>::new(3)?, Histogram::new(3)?];
    let (begun, path) = (Instant::now(), format!("{QUIET_LEASES}/leader"));
    let (mut failed, mut renewed, mut lease_lost) = (0, begun, false);
    while begun.elapsed() < period {
        let renewal =
            json!({"spec": {"renewTime": format!("{:.6}", k8s_openapi::jiff::Timestamp::now())}});
        let requests = [("GET", String::new()), ("PATCH", renewal.to_string())];
        for ((method, body), times) in requests.into_iter().zip(&mut times) {
            let sent = Instant::now();
            let response = send(client, method, &path, body).await;
            times.record(micros(sent.elapsed()))?;
            lease_lost |= renewed.elapsed() > RENEW_DEADLINE;
            match response.is_ok_and(|(status, _)| status.is_success()) {
                true if method == "PATCH" => renewed = sent,
                true => {}
                false => failed += 1,
            }
            sleep(PAUSE).await;
        }
    }
    Ok(Seen {
        p99_millis: times.map(|times| times.value_at_quantile(0.99) as f64 / 1000.0),
        failed,
        lease_lost,
    })
}

/// The numbers of nodes that were not Ready at some time, and whose Lease expired at some time.
async fn watch_nodes(admin: &Client, period: Duration) -> anyhow::Result<(usize, usize)> {
    let config = watcher::Config::default;
    let mut nodes = pin!(
        watcher(Api::<Node>::all(admin.clone()), config())
            .default_backoff()
            .applied_objects()
    );
    let leases = Api::<Lease>::namespaced(admin.clone(), "kube-node-lease");
    let mut leases = pin!(
        watcher(leases, config())
            .default_backoff()
            .applied_objects()
    );
    // By node: whether it failed, and for a lease also its expiry in seconds since the epoch.
    let (mut not_ready, mut expiries) = (BTreeMap::new(), BTreeMap::new());
    let mut end = pin!(sleep(period));
    loop {
        tokio::select! {
            () = &mut end => break,
            Some(node) = nodes.next() => if let Ok(node) = node {
                *not_ready.entry(node.name_any()).or_insert(false) |= !is_ready(&json!(node));
            },
            Some(lease) = leases.next() => if let Ok(lease) = lease {
                let spec = lease.spec.as_ref().context("a Lease has no spec")?;
                let renewed = spec.renew_time.as_ref().map_or(0, |time| time.0.as_second());
                let expiry = renewed + i64::from(spec.lease_duration_seconds.unwrap_or_default());
                let known = expiries.entry(lease.name_any()).or_insert((false, expiry));
                *known = (known.0 || known.1 < now(), expiry);
            },
        }
    }
    // A node that the watches never showed counts as failed.
    let ready = not_ready.values().filter(|failed| !**failed).count();
    let held = expiries
        .values()
        .filter(|(expired, expiry)| !expired && *expiry >= now());
    Ok((NODES - ready, NODES - held.count()))
}

fn now() -> i64 {
    k8s_openapi::jiff::Timestamp::now().as_second()
}
