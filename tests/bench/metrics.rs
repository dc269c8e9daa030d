//! The cost of workload metrics: the same load with and without them, in alternating order.

use std::time::Duration;

use anyhow::ensure;
use serde::Serialize;

use crate::cluster::{Cluster, Setting, call};
use crate::sample::spread;
use crate::{load, throughput};

const CONNECTIONS: usize = 64;
const CALM_MAX: Duration = Duration::from_secs(10);

/// Requests per second in each round.
#[derive(Default, Serialize)]
pub(crate) struct Overhead {
    on: Vec<f64>,
    off: Vec<f64>,
}

/// Each measurement gets a new process, so that differences between processes average out.
pub(crate) async fn measure(
    at: &Setting<'_>,
    rounds: u32,
    seconds: Duration,
) -> anyhow::Result<Overhead> {
    let mut overhead = Overhead::default();
    for round in 0..rounds {
        for enabled in [round % 2 == 0, round % 2 != 0] {
            let name = format!("metrics-{round}-{enabled}");
            let flag = format!("--workload-metrics={enabled}");
            let mut cluster = Cluster::start_with(at, &name, &[&flag]).await?;
            let address = throughput::serve(at, &mut cluster).await?;
            cluster.calm(CALM_MAX).await?;
            let load = Box::pin(load::run(address, "/", CONNECTIONS, seconds, None)).await?;
            ensure!(load.failures == 0, "{} requests failed", load.failures);
            let request = http::Request::get("/api/v1/nodes/node-1/proxy/metrics");
            let text = cluster.client.request_text(request.body(Vec::new())?);
            let text = call("reading the node's metrics", text).await?;
            let is_counted = text.contains("euston_workload_requests_total");
            ensure!(is_counted == enabled, "{flag} had no effect");
            cluster.stop().await?;
            match enabled {
                true => overhead.on.push(load.requests_per_second),
                false => overhead.off.push(load.requests_per_second),
            }
        }
    }
    Ok(overhead)
}

impl Overhead {
    pub(crate) fn summary(&self) -> String {
        let pairs = self.on.iter().zip(&self.off);
        let costs = pairs.map(|(on, off)| 100.0 * (1.0 - on / off));
        let [lowest, median, highest] = spread(costs.collect());
        let [on, off] = [&self.on, &self.off].map(|rates| spread(rates.clone())[1]);
        format!(
            "{on:.0} requests/s on, {off:.0} off; cost {median:.1} % (medians of {} rounds; {lowest:.1} to {highest:.1} %)",
            self.on.len()
        )
    }
}
