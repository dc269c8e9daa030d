//! A member's metrics in Prometheus' text format, under etcd's names where etcd has the same series.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{
    Counter, Gauge, Histogram, HistogramOpts, Opts, Registry, TextEncoder, exponential_buckets,
};

use crate::member::{Alarm, DiskSpace, MemberStatus};
use crate::store::Status;

/// The series that accumulate. All others are read from the member's state at each scrape.
pub(crate) struct Metrics {
    syncs: Option<Histogram>,
    round_trips: Mutex<BTreeMap<u64, Option<Histogram>>>,
    leader_changes: AtomicU64,
}

/// The state of a member at a scrape.
pub(crate) struct Scrape {
    pub(crate) status: Status,
    pub(crate) members: Vec<MemberStatus>,
    pub(crate) alarms: Vec<(u64, Alarm)>,
    pub(crate) committed_index: u64,
    pub(crate) quota_bytes: u64,
    pub(crate) leader_timeout: Duration,
}

/// A histogram whose bucket bounds double. It can only fail for an invalid name.
fn histogram(opts: Opts, first_bound: f64, buckets: usize) -> Option<Histogram> {
    let buckets = exponential_buckets(first_bound, 2.0, buckets).ok()?;
    Histogram::with_opts(HistogramOpts::from(opts).buckets(buckets)).ok()
}

impl Default for Metrics {
    fn default() -> Self {
        let name = "etcd_disk_wal_fsync_duration_seconds";
        Self {
            syncs: histogram(Opts::new(name, "Latency of log syncs."), 0.001, 14),
            round_trips: Mutex::default(),
            leader_changes: AtomicU64::new(0),
        }
    }
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Metrics {
    pub(crate) fn sync(&self, took: Duration) {
        if let Some(syncs) = &self.syncs {
            syncs.observe(took.as_secs_f64());
        }
    }

    pub(crate) fn round_trip(&self, to: u64, took: Duration) {
        let mut all = self.round_trips.lock();
        let series = all.entry(to).or_insert_with(|| {
            let name = "etcd_network_peer_round_trip_time_seconds";
            let opts = Opts::new(name, "Round-trip time to another member.");
            histogram(opts.const_label("To", format!("{to:x}")), 0.0001, 16)
        });
        if let Some(series) = series {
            series.observe(took.as_secs_f64());
        }
    }

    pub(crate) fn leader_changed(&self) {
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
    }

    /// All series, as text.
    pub(crate) fn encode(&self, scrape: &Scrape) -> prometheus::Result<String> {
        let registry = Registry::new();
        let status = &scrape.status;
        let is_member = |id: &u64| scrape.members.iter().any(|member| member.id == *id);
        let mut round_trips = self.round_trips.lock();
        round_trips.retain(|id, _| is_member(id));
        for series in round_trips.values().chain([&self.syncs]).flatten() {
            registry.register(Box::new(series.clone()))?;
        }
        drop(round_trips);
        let gauge = |opts: Opts, value: f64| {
            let gauge = Gauge::with_opts(opts)?;
            gauge.set(value);
            registry.register(Box::new(gauge))
        };
        let name = "etcd_server_leader_changes_seen_total";
        let changes = Counter::new(name, "Leaders that this member has seen since it started.")?;
        changes.inc_by(self.leader_changes.load(Ordering::Relaxed) as f64);
        registry.register(Box::new(changes))?;
        for (name, help, value) in gauges(scrape) {
            gauge(Opts::new(name, help), value)?;
        }
        for member in &scrape.members {
            let id = format!("{:x}", member.id);
            let of_member = |name, help| Opts::new(name, help).const_label("member", &id);
            let full = of_member("euston_store_disk_full", "1 if a member's disk is full.");
            gauge(full, f64::from(member.space != DiskSpace::Available))?;
            if let Some(lag) = member.lag {
                let help = "Log entries that a member has yet to apply.";
                gauge(of_member("euston_store_lag_entries", help), lag as f64)?;
            }
            if member.id != status.member_id {
                let active = Opts::new("etcd_network_active_peers", "1 if a peer responds.")
                    .const_label("Local", format!("{:x}", status.member_id))
                    .const_label("Remote", &id);
                gauge(active, f64::from(member.reachable))?;
            }
        }
        TextEncoder::new().encode_to_string(&registry.gather())
    }
}

/// The gauges without labels: name, help, value.
fn gauges(scrape: &Scrape) -> [(&'static str, &'static str, f64); 12] {
    let status = &scrape.status;
    let mut alarms = scrape.alarms.iter();
    [
        (
            "etcd_server_has_leader",
            "1 if this member knows a leader.",
            f64::from(status.leader.is_some()),
        ),
        (
            "etcd_server_is_leader",
            "1 if this member is the leader.",
            f64::from(status.leader == Some(status.member_id)),
        ),
        (
            "etcd_server_is_learner",
            "1 if this member is a learner.",
            f64::from(status.learner),
        ),
        (
            "etcd_server_proposals_committed_total",
            "Index of the last committed log entry.",
            scrape.committed_index as f64,
        ),
        (
            "etcd_server_proposals_applied_total",
            "Index of the last applied log entry.",
            status.applied_index as f64,
        ),
        (
            "etcd_server_quota_backend_bytes",
            "The store's quota; 0 if there is none.",
            scrape.quota_bytes as f64,
        ),
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "Size of keys, values and history, which the quota limits.",
            status.db_bytes as f64,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Size of keys, values and history that has not been compacted.",
            status.db_bytes_in_use as f64,
        ),
        (
            "etcd_debugging_mvcc_current_revision",
            "The current revision.",
            status.revision as f64,
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction.",
            status.compacted as f64,
        ),
        (
            "euston_store_quota_alarm",
            "1 while the NOSPACE alarm blocks writes.",
            f64::from(alarms.any(|(_, alarm)| *alarm == Alarm::NoSpace)),
        ),
        (
            "euston_store_election_timeout_seconds",
            "The current election timeout, after adapting to latency.",
            scrape.leader_timeout.as_secs_f64(),
        ),
    ]
}
