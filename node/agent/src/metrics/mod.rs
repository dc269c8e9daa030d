//! Resource usage of pods and the node, in the kubelet's formats.
//!
//! - [`resource`] formats `/metrics/resource`, [`summary`] `/stats/summary` (for `kubectl top`), and [`own`] `/metrics`.
//! - [`traffic`] formats `/stats/traffic` and the workload metrics of `/metrics`. [`history`] keeps `/stats/history`.
//! - [`volumes`] has the usage of claims, [`machine`] samples the machine, and [`text`] writes the Prometheus text format.
//!
//! Sandboxes keep their own counters. A sample every few seconds makes current usage an average over the last seconds,
//! not over the pod's lifetime.

pub(crate) mod history;
pub(crate) mod machine;
pub(crate) mod own;
pub(crate) mod resource;
pub(crate) mod summary;
pub(crate) mod text;
pub(crate) mod traffic;
pub(crate) mod volumes;

pub(crate) use own::Counters;

use euston_network::PodNet;
use euston_sandbox::{Runtime, Usage};
use k8s_openapi::jiff::Timestamp;
use machine::Machine;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The interval between marks; recent usage covers one to two intervals. Marking 10,000 pods takes
/// a few milliseconds.
const MARK_EVERY: Duration = Duration::from_secs(10);

/// What one pod uses.
pub(crate) struct PodMetrics {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) started: Option<Timestamp>,
    /// Its containers that run, by name.
    pub(crate) containers: Vec<(String, Usage)>,
}

/// The sources of the node's own metrics.
pub(crate) struct NodeMetrics {
    pub(crate) machine: Machine,
    pub(crate) counters: Arc<Counters>,
    pub(crate) sandboxes: Runtime,
    pub(crate) net: Arc<PodNet>,
    pub(crate) databases: euston_data_node::Manager,
    pub(crate) history: parking_lot::Mutex<history::History>,
}

/// Advances the windows of recent usage until `shutdown`. `mark_pods` does so for the containers.
pub(crate) async fn sample(
    node: Arc<NodeMetrics>,
    mark_pods: impl Fn(),
    shutdown: CancellationToken,
) {
    let mut ticks = tokio::time::interval(MARK_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks.tick().await;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.cancelled() => return,
        }
        node.machine.mark();
        mark_pods();
        node.net.traffic().mark(Instant::now());
        // Directly after a mark, the recent counts are those since the previous one.
        let interval = node.net.recent_traffic();
        node.history.lock().record(interval, Timestamp::now());
    }
}

/// The start time of something with this age.
pub(crate) fn since(now: Timestamp, age: Duration) -> Timestamp {
    now.checked_sub(age).unwrap_or(now)
}

#[cfg(test)]
pub(crate) mod samples {
    use super::*;
    use euston_sandbox::Recent;

    /// A pod that has run for 100 s and used 3 s of CPU time, half a second of it in the last ten.
    pub(crate) fn pod() -> PodMetrics {
        PodMetrics {
            namespace: "shop".into(),
            name: "web".into(),
            uid: "u1".into(),
            started: Some("2026-01-02T03:04:05Z".parse().unwrap()),
            containers: vec![(
                "app".into(),
                Usage {
                    memory_bytes: 1 << 20,
                    memory_peak_bytes: 3 << 20,
                    cpu_time: Duration::from_secs(3),
                    age: Duration::from_secs(100),
                    recent: Recent {
                        window: Duration::from_secs(10),
                        cpu_time: Duration::from_millis(500),
                        memory_bytes: 2 << 20,
                    },
                    ..Usage::default()
                },
            )],
        }
    }

    pub(crate) fn now() -> Timestamp {
        "2026-01-02T03:06:00Z".parse().unwrap()
    }
}
