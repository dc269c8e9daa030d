//! Request metrics per workload. `docs/reference/workload-metrics.md` defines them.
//!
//! [`Traffic`] holds the counters, in a `family` of series for each set of labels. `observe` updates them on the request path,
//! and records spans there.

mod failures;
mod family;
mod observe;

pub use crate::workload::Workload;
pub use failures::RouteFailures;
pub(crate) use failures::RouteFault;
pub use observe::{FailureCause, Trapped};
pub(crate) use observe::{Observer, error_type};

use crate::workload::HASHER;
use family::{Family, Since};
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The upper bounds of the duration histogram, in microseconds.
pub const DURATION_BOUNDS_MICROS: [u64; 13] = [
    1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000,
];

// The limits are those of one namespace. A seventh more is left for the others.

/// Workloads with series, about 22 samples each. Others are added to the overflow series.
const WORKLOADS_MAX: usize = 2_000;
/// Pairs of caller and callee. Others are added to the overflow series.
const CALLS_MAX: usize = 5_000;
/// Pairs of caller and external host, which guests choose. Others are counted as the host `other`.
const EXTERNAL_CALLS_MAX: usize = 200;
/// More than a node has pods. Others are not listed.
const PODS_MAX: usize = 16_384;
/// Ingresses and routes with recent requests. Others are not counted.
const ROUTES_MAX: usize = 16_384;
/// Marks without a request until a series expires: 5 minutes, which several scrapes fall into.
const IDLE_MARKS_MAX: u32 = 30;
/// The shortest period of [`Traffic::latest`].
const LATEST_MIN: Duration = Duration::from_secs(5);

// A workload's counters, after the five status classes.
const BUCKETS: usize = 5;
const MICROS: usize = BUCKETS + DURATION_BOUNDS_MICROS.len() + 1;
const COLD_STARTS: usize = MICROS + 1;
const OUTLIER_FAILURES: usize = COLD_STARTS + 1;
const SHED: usize = OUTLIER_FAILURES + 1;
const UNANSWERED: usize = SHED + 1;
const TRAPS: usize = UNANSWERED + 1;

/// The request counters of one node.
pub struct Traffic {
    enabled: AtomicBool,
    workloads: Family<Workload, { TRAPS + 1 }>,
    pods: Family<(Workload, Arc<str>), 1>,
    calls: Family<(Workload, Workload), 5>,
    external_calls: Family<(Workload, Workload), 5>,
    routes: failures::RouteCounters,
    port_errors: Mutex<BTreeMap<Workload, String>>,
    /// The source of requests from outside the cluster.
    ingress: Workload,
    /// The older and the newer mark.
    marks: Mutex<[Instant; 2]>,
}

/// The counters at one moment.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Snapshot {
    /// The time since the older mark.
    pub window: Duration,
    /// Workloads with any count.
    pub workloads: BTreeMap<Workload, WorkloadCounts>,
    /// Requests by caller and callee, and by status class from 1xx to 5xx.
    pub calls: BTreeMap<(Workload, Workload), [u64; 5]>,
}

/// The counters of one workload.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct WorkloadCounts {
    /// By status class, from 1xx to 5xx.
    pub requests: [u64; 5],
    /// Non-cumulative counts for [`DURATION_BOUNDS_MICROS`], and of longer requests.
    pub duration_buckets: [u64; 14],
    /// The sum of the durations.
    pub duration: Duration,
    /// Requests that are waiting now.
    pub queued: u64,
    /// How often a request found the workload scaled to zero.
    pub cold_starts: u64,
    /// Requests on which the guest trapped.
    pub traps: u64,
    /// Failures that ejected an endpoint from load balancing, or kept it ejected.
    pub outlier_failures: u64,
    /// 5xx responses that refused a request because of overload.
    pub shed: u64,
    /// Requests that this node sent, and that got no response.
    pub unanswered: u64,
    /// Requests by pod. Only recent counts have them.
    pub pods: BTreeMap<Arc<str>, u64>,
}

fn class(status: StatusCode) -> usize {
    usize::from(status.as_u16() / 100).clamp(1, 5) - 1
}

fn latest_period(newer_mark: Instant, now: Instant) -> Since {
    match now.saturating_duration_since(newer_mark) < LATEST_MIN {
        true => Since::OlderMark,
        false => Since::NewerMark,
    }
}

fn overflow() -> Workload {
    Workload::new("", "Overflow", "other")
}

impl Traffic {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            enabled: AtomicBool::new(true),
            workloads: Family::new(WORKLOADS_MAX, IDLE_MARKS_MAX),
            // Only the window reads these.
            pods: Family::new(PODS_MAX, 1),
            calls: Family::new(CALLS_MAX, IDLE_MARKS_MAX),
            external_calls: Family::new(EXTERNAL_CALLS_MAX, IDLE_MARKS_MAX),
            routes: Family::new(ROUTES_MAX, 1),
            port_errors: Mutex::default(),
            ingress: Workload::new("", "External", "ingress"),
            marks: Mutex::new([now; 2]),
        }
    }

    /// Turns counting on or off. It is on by default.
    pub fn set_enabled(&self, enabled: bool) {
        self.enabled.store(enabled, Relaxed);
    }

    fn is_enabled(&self) -> bool {
        self.enabled.load(Relaxed)
    }

    /// Advances the window of recent counts, and expires idle series. Call it every 10 s.
    pub fn mark(&self, now: Instant) {
        let mut marks = self.marks.lock();
        *marks = [marks[1], now];
        self.workloads.mark();
        self.pods.mark();
        self.routes.mark();
        self.calls.mark();
        self.external_calls.mark();
    }

    fn add(&self, to: &Workload, amounts: &[(usize, u64)]) {
        if !self.workloads.add(to.key, to, || to.clone(), amounts) {
            self.workloads.overflow(overflow, amounts);
        }
    }

    fn request(&self, to: &Workload, status: StatusCode, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = DURATION_BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        let amounts = [(class(status), 1), (BUCKETS + bucket, 1), (MICROS, micros)];
        self.add(to, &amounts);
    }

    fn pod_request(&self, to: &Workload, pod: &Arc<str>) {
        let key = HASHER.hash_one((to.key, pod));
        self.pods
            .add(key, to, || (to.clone(), pod.clone()), &[(0, 1)]);
    }

    fn call(&self, from: &Workload, to: &Workload, status: StatusCode) {
        let (key, amounts) = (HASHER.hash_one((from.key, to.key)), [(class(status), 1)]);
        let owner = if from.key == self.ingress.key {
            to
        } else {
            from
        };
        if !self
            .calls
            .add(key, owner, || (from.clone(), to.clone()), &amounts)
        {
            self.calls.overflow(|| (overflow(), overflow()), &amounts);
        }
    }

    fn external_call(&self, from: &Workload, host: &str, status: StatusCode) {
        let labels = || (from.clone(), Workload::new("", "External", host));
        let key = HASHER.hash_one((from.key, host));
        if !self
            .external_calls
            .add(key, from, labels, &[(class(status), 1)])
        {
            self.call(from, &Workload::new("", "External", "other"), status);
        }
    }

    /// The counts of the last 5 to 15 s, without pods and queues. Earlier successes cannot hide a failure of that length.
    pub fn latest(&self, now: Instant) -> BTreeMap<Workload, WorkloadCounts> {
        let marks = self.marks.lock();
        self.workload_counts(latest_period(marks[1], now))
    }

    fn workload_counts(&self, since: Since) -> BTreeMap<Workload, WorkloadCounts> {
        let all = self.workloads.read(since).into_iter();
        all.map(|(workload, values)| {
            let counts = WorkloadCounts {
                requests: std::array::from_fn(|at| values[at]),
                duration_buckets: std::array::from_fn(|at| values[BUCKETS + at]),
                duration: Duration::from_micros(values[MICROS]),
                cold_starts: values[COLD_STARTS],
                traps: values[TRAPS],
                outlier_failures: values[OUTLIER_FAILURES],
                shed: values[SHED],
                unanswered: values[UNANSWERED],
                ..WorkloadCounts::default()
            };
            (workload, counts)
        })
        .collect()
    }

    fn read(&self, recent: bool, now: Instant) -> Snapshot {
        let since = if recent {
            Since::OlderMark
        } else {
            Since::Start
        };
        let marks = self.marks.lock();
        let mut snapshot = Snapshot {
            window: now.saturating_duration_since(marks[0]),
            workloads: self.workload_counts(since),
            ..Snapshot::default()
        };
        if recent {
            for ((workload, pod), [requests]) in self.pods.read(since) {
                // A workload beyond the limit still lists its pods, which autoscalers need.
                let counts = snapshot.workloads.entry(workload).or_default();
                counts.pods.insert(pod, requests);
            }
        }
        let calls = self.calls.read(since).into_iter();
        for (pair, values) in calls.chain(self.external_calls.read(since)) {
            let sums = snapshot.calls.entry(pair).or_default();
            *sums = std::array::from_fn(|at| sums[at] + values[at]);
        }
        snapshot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web(number: usize) -> Workload {
        Workload::new("shop", "Deployment", &format!("web-{number}"))
    }

    #[test]
    fn a_series_leaves_the_window_and_then_expires() {
        let start = Instant::now();
        let at = |marks: u32| start + Duration::from_secs(10) * marks;
        let (traffic, web) = (Traffic::new(start), web(0));
        for (status, micros) in [(200, 1_000), (204, 1_001), (599, 10_000_001), (999, 0)] {
            let status = StatusCode::from_u16(status).unwrap();
            traffic.request(&web, status, Duration::from_micros(micros));
        }
        traffic.pod_request(&web, &"p".into());
        traffic.call(&traffic.ingress, &web, StatusCode::OK);
        traffic.mark(at(1));
        let latest = |seconds| traffic.latest(start + Duration::from_secs(seconds)).len();
        assert_eq!((latest(14), latest(15)), (1, 0));
        let recent = traffic.read(true, at(2));
        let counts = &recent.workloads[&web];
        assert_eq!((recent.window.as_secs(), counts.pods["p"]), (20, 1));
        assert_eq!(counts.requests, [0, 2, 0, 0, 2]);
        let [first, second, .., last] = counts.duration_buckets;
        assert_eq!([first, second, last], [2, 1, 1]);

        let sizes = |recent| {
            let snapshot = traffic.read(recent, start);
            (snapshot.workloads.len(), snapshot.calls.len())
        };
        for mark in 2..=IDLE_MARKS_MAX {
            traffic.mark(at(mark));
            assert_eq!((sizes(true), sizes(false)), ((0, 0), (1, 1)), "{mark}");
        }
        traffic.mark(at(IDLE_MARKS_MAX + 1));
        assert_eq!(sizes(false), (0, 0));
    }

    #[test]
    fn requests_beyond_the_limits_are_counted_in_overflow_series() {
        let traffic = Traffic::new(Instant::now());
        for number in 0..EXTERNAL_CALLS_MAX + 3 {
            traffic.external_call(&web(0), &format!("{number}.example"), StatusCode::OK);
        }
        for number in 0..CALLS_MAX + 6 {
            traffic.request(&web(number), StatusCode::OK, Duration::ZERO);
            traffic.call(&traffic.ingress, &web(number), StatusCode::OK);
        }
        let Snapshot {
            workloads, calls, ..
        } = traffic.read(false, Instant::now());
        assert_eq!(workloads.len(), WORKLOADS_MAX + 1);
        assert_eq!(workloads[&overflow()].requests[1], 3_006);
        assert_eq!(calls.len(), EXTERNAL_CALLS_MAX + CALLS_MAX + 1);
        assert_eq!(
            calls[&(web(0), Workload::new("", "External", "other"))][1],
            3
        );
        assert_eq!(calls[&(overflow(), overflow())][1], 7);

        let quiet = Workload::new("quiet", "Deployment", "web");
        traffic.request(&quiet, StatusCode::OK, Duration::ZERO);
        traffic.call(&traffic.ingress, &quiet, StatusCode::OK);
        traffic.external_call(&quiet, "a.example", StatusCode::OK);
        let after = traffic.read(false, Instant::now());
        assert!(after.workloads.contains_key(&quiet));
        assert_eq!(after.calls.len(), calls.len() + 2);
    }
}
