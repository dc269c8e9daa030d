//! The cost of server settings: pod creation by a service account on new clusters, with the defaults and with other flags.
//!
//! The two alternate for seven rounds.

use std::path::Path;
use std::time::Instant;

use euston_tests::markdown::table;
use kube::Client;

use super::cluster::{Cluster, create_pods};

/// The two settings alternate, and so does their order, so that drift of the machine affects both.
const ROUNDS: usize = 7;

pub async fn run(
    euston: &Path,
    flags: &[String],
    pods: u32,
    writers: usize,
) -> anyhow::Result<String> {
    let settings = [flags, &[]];
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        eprintln!("bench-api: round {} of {ROUNDS}", round + 1);
        for side in [round % 2, 1 - round % 2] {
            let cluster = Cluster::start(euston, settings[side], 0).await?;
            let client = Client::try_from(cluster.tenant("bench").await?)?;
            let begun = Instant::now();
            create_pods(&client, "bench", pods, writers).await?;
            rates[side].push(f64::from(pods) / begun.elapsed().as_secs_f64());
        }
    }
    rates
        .iter_mut()
        .for_each(|rates| rates.sort_by(f64::total_cmp));
    let baseline = rates[0][ROUNDS / 2];
    let names = [format!("`{}`", flags.join(" ")), "defaults".to_owned()];
    let rows = names.into_iter().zip(&rates).map(|(name, rates)| {
        let median = rates[ROUNDS / 2];
        vec![
            name,
            format!("{median:.0}"),
            format!("{:.0} to {:.0}", rates[0], rates[ROUNDS - 1]),
            format!("{:+.1} %", (median / baseline - 1.0) * 100.0),
        ]
    });
    let head = [
        "server flags",
        "pods per second, median",
        "range",
        "difference",
    ];
    Ok(table(&head, &rows.collect::<Vec<_>>()))
}
