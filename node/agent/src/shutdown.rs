//! The stop of a node: its pods leave the endpoints, and either stay in the API or terminate in the order of their
//! priority (<https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/>).

use crate::config::AgentConfig;
use crate::heartbeat::HeartbeatClient;
use crate::manager::Manager;
use crate::pod::bound::BoundPod;
use crate::pod::state::EndCause;
use crate::status_writer::StatusWriter;
use crate::worker::DRAIN_MAX;
use euston_network::PodNet;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// For the pods to leave the endpoints, which takes two writes. Three times the heartbeat latency is added.
const WITHDRAW_MAX: Duration = Duration::from_secs(5);
/// For the last statuses to arrive.
const STATUS_MAX: Duration = Duration::from_secs(2);
/// Pods of this priority and above end last.
const CRITICAL: i32 = 2_000_000_000;

/// Takes the pods out of the endpoints, and waits until their connections are idle, unless they handle the stop signal. They
/// keep running.
pub(crate) async fn withdraw(net: &Arc<PodNet>, heartbeat: &HeartbeatClient, manager: &Manager) {
    let addresses = manager.withdraw();
    let table = net.table();
    let limit = WITHDRAW_MAX + 3 * heartbeat.latency();
    let withdrawn = async {
        if addresses.iter().any(|ip| table.takes_requests(*ip)) {
            for ip in &addresses {
                table.withdrawn(*ip, limit).await;
            }
            tokio::time::sleep(heartbeat.withdraw_margin()).await;
        }
    };
    // Other nodes retry a request that a stopped pod refuses, so a failure here loses none.
    heartbeat.offline().unless(timeout(limit, withdrawn)).await;
    let drained = manager.without_stop_handlers();
    join_all(drained.iter().map(|ip| net.quiet(*ip, DRAIN_MAX))).await;
}

/// Terminates all pods, critical ones last, if a shutdown grace period is set.
pub(crate) async fn end_pods(config: &AgentConfig, statuses: &StatusWriter, manager: &Manager) {
    let (all, critical) = (config.shutdown_grace, config.shutdown_grace_critical);
    if all.is_zero() {
        return;
    }
    let pods: Vec<Arc<BoundPod>> = manager.running().into_iter().map(|(pod, _)| pod).collect();
    let is_critical = |pod: &BoundPod| {
        let priority = pod.spec().priority;
        priority.is_some_and(|priority| priority >= CRITICAL)
    };
    for (last, time) in [(false, all.saturating_sub(critical)), (true, critical)] {
        let group = pods.iter().filter(|pod| is_critical(pod) == last);
        let ends = group.map(|pod| async move {
            let uid = pod.metadata.uid.as_deref().unwrap_or_default();
            manager.end(uid, EndCause::Shutdown, grace(pod, time)).await;
            statuses.settled(uid, STATUS_MAX).await;
        });
        // Pods that exceed the time are stopped with the agent.
        let _ = timeout(time + STATUS_MAX, join_all(ends)).await;
    }
}

/// The pod's own grace period, as far as the node has time.
fn grace(pod: &BoundPod, time: Duration) -> Duration {
    let own = pod
        .spec()
        .termination_grace_period_seconds
        .and_then(|seconds| u64::try_from(seconds).ok());
    own.map_or(time, |seconds| Duration::from_secs(seconds).min(time))
}
