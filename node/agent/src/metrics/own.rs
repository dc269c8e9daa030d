//! `/metrics`: the agent and its sandboxes. Names are the kubelet's and Prometheus' where they have one.

use super::text::{Sample, Text};
use super::{NodeMetrics, PodMetrics};
use euston_platform::stdio;
use prometheus::core::Collector;
use prometheus::{Histogram, HistogramOpts};
use std::time::Duration;

/// Bounds in seconds: a pod whose code is cached starts in milliseconds, one that is pulled or compiled in seconds.
const START_BUCKETS: [f64; 14] = [
    0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0,
];

/// What an agent counts itself.
pub(crate) struct Counters {
    pod_starts: Histogram,
    pub(crate) volumes: std::sync::Arc<super::volumes::VolumeStats>,
}

impl Counters {
    /// # Errors
    /// Never: the names are fixed.
    pub(crate) fn new() -> prometheus::Result<Self> {
        let opts = HistogramOpts::new(
            "kubelet_pod_start_duration_seconds",
            "Duration in seconds from kubelet seeing a pod for the first time to the pod starting to run",
        );
        let pod_starts = Histogram::with_opts(opts.buckets(START_BUCKETS.to_vec()))?;
        Ok(Self {
            pod_starts,
            volumes: Default::default(),
        })
    }

    /// Records the time from first seeing a pod until all its containers run.
    pub(crate) fn pod_started(&self, after: Duration) {
        self.pod_starts.observe(after.as_secs_f64());
    }
}

pub(crate) fn text(node: &NodeMetrics, pods: &[PodMetrics]) -> prometheus::Result<String> {
    let one = |value: f64| [Sample::new(&[], value)];
    let mut text = Text::default();
    let process = euston_platform::process::Usage::read();
    text.counter(
        "process_cpu_seconds_total",
        "Total user and system CPU time spent in seconds.",
        0,
        one(process.cpu_time.as_secs_f64()),
    )?;
    text.gauge(
        "process_resident_memory_bytes",
        "Resident memory size in bytes.",
        0,
        one(process.resident_bytes as f64),
    )?;
    text.gauge(
        "process_open_fds",
        "Number of open file descriptors.",
        0,
        one(euston_platform::descriptors::count() as f64),
    )?;
    text.gauge(
        "process_start_time_seconds",
        "Start time of the process since unix epoch in seconds.",
        0,
        one(process.started.as_secs_f64()),
    )?;
    text.counter(
        stdio::DROPPED,
        stdio::DROPPED_HELP,
        0,
        one(stdio::STDERR.dropped() as f64),
    )?;
    let running = pods.iter().filter(|pod| !pod.containers.is_empty());
    text.gauge(
        "kubelet_running_pods",
        "Number of pods that have a running container",
        0,
        one(running.count() as f64),
    )?;
    let containers: usize = pods.iter().map(|pod| pod.containers.len()).sum();
    text.gauge(
        "kubelet_running_containers",
        "Number of containers currently running",
        0,
        [Sample::new(
            &[("container_state", "running")],
            containers as f64,
        )],
    )?;
    text.families(&node.counters.pod_starts.collect())?;

    let (usage, plan) = (node.sandboxes.usage(), node.sandboxes.plan());
    text.counter(
        "euston_http_requests_total",
        "Requests to HTTP containers of this node, by how they ended",
        0,
        usage
            .requests
            .iter()
            .map(|(outcome, count)| Sample::new(&[("outcome", outcome.name())], *count as f64)),
    )?;
    text.gauge(
        "euston_sandboxes",
        "Sandboxes that are alive",
        0,
        one(usage.sandboxes as f64),
    )?;
    text.gauge(
        "euston_sandboxes_limit",
        "Sandboxes that can be alive at once",
        0,
        one(f64::from(plan.slots)),
    )?;
    text.gauge(
        "euston_guest_memory_bytes",
        "Memory that all guests hold",
        0,
        one(usage.memory_bytes as f64),
    )?;
    text.gauge(
        "euston_guest_memory_limit_bytes",
        "Memory that all guests together may hold",
        0,
        one(plan.memory_budget_bytes as f64),
    )?;
    let code = [
        ("cache", usage.code_loaded),
        ("compiler", usage.code_compiled),
        ("server", node.sandboxes.code_fetched()),
    ];
    text.counter(
        "euston_image_code_total",
        "Images prepared, by source of their compiled code",
        0,
        code.map(|(from, count)| Sample::new(&[("from", from)], count as f64)),
    )?;
    node.counters.volumes.write(&mut text)?;
    text.families(&node.databases.metrics())?;
    super::traffic::write(&mut text, &node.net.traffic_totals())?;
    let exports = euston_telemetry::counts();
    text.counter(
        "euston_telemetry_exported_total",
        "Spans and log records that the collector accepted",
        0,
        exports
            .iter()
            .map(|(signal, counts)| Sample::new(&[("signal", signal)], counts.exported as f64)),
    )?;
    text.counter(
        "euston_telemetry_dropped_total",
        "Spans and log records that were not exported",
        0,
        exports.iter().flat_map(|(signal, counts)| {
            [
                ("queue_full", counts.queue_full),
                ("export_failed", counts.export_failed),
                ("rejected", counts.rejected),
            ]
            .map(|(reason, count)| {
                Sample::new(&[("signal", signal), ("reason", reason)], count as f64)
            })
        }),
    )?;
    Ok(text.done())
}
