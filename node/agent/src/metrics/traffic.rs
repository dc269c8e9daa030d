//! Request metrics per workload, for Prometheus and as JSON. `docs/reference/workload-metrics.md` describes both.

use super::text::{Sample, Text};
use euston_network::traffic::{DURATION_BOUNDS_MICROS, Snapshot, Workload, WorkloadCounts};
use prometheus::proto::{Bucket, Histogram};
use serde_json::{Value, json};

type Labels<'a> = Vec<(&'a str, &'a str)>;

fn labels<'a>(names: [&'a str; 3], workload: &'a Workload) -> Labels<'a> {
    names.into_iter().zip(workload.parts()).collect()
}

fn target(workload: &Workload) -> Labels<'_> {
    labels(["namespace", "workload_kind", "workload"], workload)
}

/// 2xx and 5xx are always present: an error ratio needs both, and `rate` misses a series' first increase.
fn by_class(labels: Labels<'_>, counts: [u64; 5]) -> impl Iterator<Item = Sample> {
    let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(counts);
    let classes = classes.filter(|(class, count)| *count > 0 || matches!(*class, "2xx" | "5xx"));
    classes.map(move |(class, count)| {
        Sample::new(
            &[&labels[..], &[("status_class", class)]].concat(),
            count as f64,
        )
    })
}

fn histogram(counts: &WorkloadCounts) -> Histogram {
    let mut histogram = Histogram::new();
    let mut cumulative = 0;
    for (micros, count) in DURATION_BOUNDS_MICROS.iter().zip(counts.duration_buckets) {
        cumulative += count;
        let mut bucket = Bucket::new();
        bucket.set_upper_bound(*micros as f64 / 1e6);
        bucket.set_cumulative_count(cumulative);
        histogram.mut_bucket().push(bucket);
    }
    histogram.set_sample_count(counts.duration_buckets.iter().sum());
    histogram.set_sample_sum(counts.duration.as_secs_f64());
    histogram
}

pub(super) fn write(text: &mut Text, totals: &Snapshot) -> prometheus::Result<()> {
    let workloads = || totals.workloads.iter();
    let each = |value: fn(&WorkloadCounts) -> u64| {
        workloads()
            .map(move |(workload, counts)| Sample::new(&target(workload), value(counts) as f64))
    };
    text.counter(
        "euston_workload_requests_total",
        "Requests to a workload, by status class",
        0,
        workloads().flat_map(|(workload, counts)| by_class(target(workload), counts.requests)),
    )?;
    text.histogram(
        "euston_workload_request_duration_seconds",
        "Time from a request's arrival at a pod until the headers of its response",
        workloads().map(|(workload, counts)| Sample::new(&target(workload), histogram(counts))),
    )?;
    text.gauge(
        "euston_workload_queued_requests",
        "Requests that are waiting for a pod or a sandbox",
        0,
        each(|counts| counts.queued),
    )?;
    text.counter(
        "euston_workload_cold_starts_total",
        "Times that a request on this node found the workload scaled to zero",
        0,
        each(|counts| counts.cold_starts),
    )?;
    text.counter(
        "euston_workload_traps_total",
        "Requests on which the guest trapped before it responded",
        0,
        each(|counts| counts.traps),
    )?;
    text.counter(
        "euston_workload_outlier_failures_total",
        "Failures that ejected an endpoint from this node's load balancing, or kept it ejected",
        0,
        each(|counts| counts.outlier_failures),
    )?;
    text.counter(
        "euston_workload_calls_total",
        "Requests by caller, callee and status class",
        0,
        totals.calls.iter().flat_map(|((from, to), counts)| {
            let from = labels(["source_namespace", "source_kind", "source"], from);
            by_class([from, target(to)].concat(), *counts)
        }),
    )
}

/// With a `namespace`, only its workloads and the calls from or to them.
pub(crate) fn json(recent: &Snapshot, namespace: Option<&str>) -> Value {
    let is_wanted = |workload: &Workload| namespace.is_none_or(|one| one == workload.parts()[0]);
    let workloads = recent.workloads.iter().filter(|(one, _)| is_wanted(one));
    let workloads = workloads.map(|(workload, counts)| {
        let [namespace, kind, name] = workload.parts();
        let pods = counts.pods.iter();
        let pods = pods.map(|(name, requests)| json!({"name": &**name, "requests": requests}));
        json!({
            "namespace": namespace, "kind": kind, "name": name,
            "requests": counts.requests.iter().sum::<u64>(), "errors": counts.requests[4],
            "durationBuckets": counts.duration_buckets,
            "queued": counts.queued, "coldStarts": counts.cold_starts, "traps": counts.traps,
            "pods": Value::from_iter(pods),
        })
    });
    let reference = |workload: &Workload| {
        let [namespace, kind, name] = workload.parts();
        json!({"namespace": namespace, "kind": kind, "name": name})
    };
    let calls = recent.calls.iter();
    let calls = calls.filter(|((from, to), _)| is_wanted(from) || is_wanted(to));
    let calls = calls.map(|((from, to), counts)| {
        json!({
            "from": reference(from), "to": reference(to),
            "requests": counts.iter().sum::<u64>(), "errors": counts[4],
        })
    });
    json!({
        "windowSeconds": recent.window.as_secs_f64(),
        "workloads": Value::from_iter(workloads),
        "calls": Value::from_iter(calls),
    })
}
