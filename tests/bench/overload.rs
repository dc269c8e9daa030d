//! Goodput at multiples of a CPU-bound application's capacity, and its recovery, beside `wasmtime serve`.
//!
//! A fixed number of clients finds the capacity. Then 2, 5 and 10 times as many requests are sent at a fixed rate for `--load-seconds`.
//! Clients leave after 3 s. A response counts if it comes within 1 s and before the load ends. Recovery is the latency at half of the
//! capacity, 2 s later.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;

use crate::cluster::{Cluster, Setting, push};
use crate::rows::{Figure, Row, Rows};
use crate::tenant::{Tenant, pod};
use crate::throughput::{responds, start_wasmtime};
use crate::{load, open_loop, progress};

const MULTIPLES: [f64; 3] = [2.0, 5.0, 10.0];
/// Some 30 ms of CPU time.
const WORK: &str = "/work?n=20000000";
const IN_TIME: Duration = Duration::from_secs(1);
const RECOVERY: Duration = Duration::from_secs(2);

pub(crate) async fn measure(
    at: &Setting<'_>,
    wasmtime: Option<&Path>,
    time: Duration,
) -> anyhow::Result<Vec<Row>> {
    let mut cluster = Box::pin(Cluster::start(at, "overload")).await?;
    for guest in ["hello", "streams"] {
        push(
            at,
            cluster.kubeconfig(),
            &at.example(guest)?,
            &format!("{guest}:bench"),
        )
        .await?;
    }
    let client = cluster.client.clone();
    let tenant = Tenant::new(&client, "overload").await?;
    let limited = |app| {
        let mut pod = pod(app, "hello");
        pod["spec"]["containers"][0]["resources"] =
            json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}});
        pod
    };
    let mut two = limited("two");
    two["metadata"]["annotations"] = json!({"euston.dev/requests-at-once": "2"});
    let mut rows = Rows(Vec::new());
    for (name, pod, query) in [
        ("no limit", pod("free", "hello"), ""),
        ("1 CPU", limited("limited"), ""),
        ("1 CPU, 2 at once", two, ""),
        ("WASI 0.3", pod("concurrent", "streams"), ""),
        ("after 100 ms of I/O", pod("waits", "hello"), "&ms=100"),
    ] {
        let (address, path) = (
            ([127, 0, 0, 1], tenant.serve(pod, 1).await?).into(),
            format!("{WORK}{query}"),
        );
        responds(address, &path, || cluster.still_runs()).await?;
        let case = Case::calibrate(name, address, &path, &mut rows).await?;
        for multiple in MULTIPLES {
            case.overload(address, multiple, time, &mut rows).await?;
        }
    }
    cluster.stop().await?;
    if let Some(wasmtime) = wasmtime {
        let guest = at.example("hello")?;
        let (_idle, address) = start_wasmtime(at, wasmtime, &guest, &[]).await?;
        let case = Case::calibrate("wasmtime serve", address, WORK, &mut rows).await?;
        for multiple in MULTIPLES {
            // A new process has no backlog of the last load.
            let (mut process, address) = start_wasmtime(at, wasmtime, &guest, &[]).await?;
            case.overload(address, multiple, time, &mut rows).await?;
            process.kill().await?;
        }
    }
    Ok(rows.0)
}

struct Case<'a> {
    name: &'a str,
    path: &'a str,
    /// Requests per second.
    capacity: f64,
}

impl<'a> Case<'a> {
    async fn calibrate(
        name: &'a str,
        address: SocketAddr,
        path: &'a str,
        rows: &mut Rows,
    ) -> anyhow::Result<Self> {
        progress(name);
        let clients = 8 * std::thread::available_parallelism()?.get();
        let (began, count) = (Instant::now(), 8 * clients);
        // Without the wait for I/O, in which a fixed number of clients would leave the CPUs idle.
        let requests = stream::iter(0..count).map(|_| load::get_once(address, WORK));
        requests
            .buffer_unordered(clients)
            .map_ok(drop)
            .try_collect::<()>()
            .await?;
        let capacity = count as f64 / began.elapsed().as_secs_f64();
        rows.push(
            &format!("{name}: capacity"),
            Figure::Amount {
                value: capacity,
                unit: "requests/s",
            },
        );
        Ok(Self {
            name,
            path,
            capacity,
        })
    }

    async fn overload(
        &self,
        address: SocketAddr,
        multiple: f64,
        time: Duration,
        rows: &mut Rows,
    ) -> anyhow::Result<()> {
        let Self {
            name,
            path,
            capacity,
        } = *self;
        let (during, after) = tokio::join!(
            open_loop::run(address, path, capacity * multiple, time),
            async {
                tokio::time::sleep(time + RECOVERY).await;
                open_loop::run(address, path, capacity / 2.0, IN_TIME / 2).await
            }
        );
        let good = during
            .iter()
            .filter(|one| one.result.is_ok() && one.took <= IN_TIME && one.ended <= time);
        let value = 100.0 * good.count() as f64 / (capacity * time.as_secs_f64());
        rows.push(
            &format!("{name}: {multiple}x"),
            Figure::Amount {
                value,
                unit: "% of capacity within 1 s",
            },
        );
        rows.push(
            &format!("{name}: 2 s after {multiple}x"),
            Figure::Latency(open_loop::latency(&after)?),
        );
        Ok(())
    }
}
