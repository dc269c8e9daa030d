//! The node's metrics of replicated databases.

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntGauge};

/// Bounds in seconds.
const COMMIT_BUCKETS: [f64; 10] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2.5, 10.0];

pub(crate) struct Metrics {
    pub(crate) owned: IntGauge,
    pub(crate) commits: Histogram,
    pub(crate) takeovers: IntCounter,
    pub(crate) remote_calls: IntCounter,
}

impl Metrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let commits = HistogramOpts::new(
            "euston_database_commit_duration_seconds",
            "Time until the servers have stored a group of transactions from this node",
        );
        Ok(Self {
            owned: IntGauge::new(
                "euston_databases_owned",
                "Replicated databases that this node owns",
            )?,
            commits: Histogram::with_opts(commits.buckets(COMMIT_BUCKETS.to_vec()))?,
            takeovers: IntCounter::new(
                "euston_database_takeovers_total",
                "Databases that this node took from an owner that had not released them",
            )?,
            remote_calls: IntCounter::new(
                "euston_database_remote_calls_total",
                "Calls that this node forwarded to the owner of a database",
            )?,
        })
    }

    pub(crate) fn collect(&self) -> Vec<MetricFamily> {
        let all: [&dyn Collector; 4] = [
            &self.owned,
            &self.commits,
            &self.takeovers,
            &self.remote_calls,
        ];
        all.iter().flat_map(|metric| metric.collect()).collect()
    }
}
