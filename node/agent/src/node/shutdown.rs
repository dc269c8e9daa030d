//! The stop of a node: it announces it, leaves the endpoints, and its pods either stay in the API or terminate in the
//! order of their priority (<https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/>).

use crate::manager::Manager;
use crate::node::health::Health;
use crate::node::{self, Node};
use crate::pod::bound::BoundPod;
use crate::pod::state::EndCause;
use euston_client::{Informer, ObjectKey};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// For the announcement, which may have to wait for an election. Three times the heartbeat latency is added.
const ANNOUNCE_MAX: Duration = Duration::from_secs(5);
/// For the pods to leave the endpoints, which takes two writes. Three times the heartbeat latency is added.
const WITHDRAW_MAX: Duration = Duration::from_secs(5);
/// For requests in flight, and for connections to become idle.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How long the next start waits for the withdrawn pods before it reports the node Ready.
const RESUME_MAX: Duration = Duration::from_secs(10);
/// For the last statuses to arrive.
const STATUS_MAX: Duration = Duration::from_secs(2);
/// Pods of this priority and above end last.
const CRITICAL: i32 = 2_000_000_000;

/// Tells the API that the node stops, so that it gets no new pods and keeps those that it has. Does nothing the second
/// time.
pub(crate) async fn announce(node: &Node) {
    let first = |health: &mut Health| !std::mem::replace(&mut health.stopping, true);
    // The Node may be another agent's.
    if !node.health.send_if_modified(first) || !node.exclusivity.is_sole() {
        return;
    }
    let write = timeout(
        ANNOUNCE_MAX + 3 * node.heartbeat.latency(),
        node::say_stopping(node),
    );
    if node.heartbeat.offline().unless(Box::pin(write)).await != Some(Ok(())) {
        tracing::warn!("cannot announce the shutdown; the servers will treat the node as lost");
    }
}

/// Takes the pods out of the endpoints, and waits until their connections are idle. They keep running.
pub(crate) async fn withdraw(node: &Node, manager: &Manager) {
    let addresses = manager.withdraw();
    let table = node.net.table();
    let limit = WITHDRAW_MAX + 3 * node.heartbeat.latency();
    let withdrawn = async {
        if addresses.iter().any(|ip| table.takes_requests(*ip)) {
            for ip in &addresses {
                table.withdrawn(*ip, limit).await;
            }
            tokio::time::sleep(node.withdraw_margin()).await;
        }
    };
    // Other nodes retry a request that a stopped pod refuses, so a failure here loses none.
    node.heartbeat
        .offline()
        .unless(timeout(limit, withdrawn))
        .await;
    join_all(addresses.iter().map(|ip| node.net.quiet(*ip, DRAIN_MAX))).await;
}

/// Waits until the pods that the last stop withdrew are ready again. A rolling restart proceeds when the node is Ready, and
/// must not stop the next replica before this one serves.
pub(crate) async fn resumed(pods: &Informer<BoundPod>) {
    if !pods.synced().await {
        return;
    }
    let mut changes = pods.subscribe();
    let withdrawn = pods.list().into_iter().filter(|pod| pod.is_withdrawn());
    let mut waiting: Vec<_> = withdrawn.map(|pod| ObjectKey::of(&pod.metadata)).collect();
    let is_pending = |pod: Arc<BoundPod>| {
        !pod.is_ready() && !pod.has_ended() && pod.metadata.deletion_timestamp.is_none()
    };
    let ready = async {
        while let Some(key) = waiting.last() {
            if !pods.get_key(key).is_some_and(is_pending) {
                waiting.pop();
            } else if changes.next().await.is_none() {
                return;
            }
        }
    };
    // A pod that is slow to become ready must not keep the node from taking others.
    let _ = timeout(RESUME_MAX, ready).await;
}

/// Terminates all pods, critical ones last, if a shutdown grace period is set.
pub(crate) async fn end_pods(node: &Node, manager: &Manager) {
    let (all, critical) = (
        node.config.shutdown_grace,
        node.config.shutdown_grace_critical,
    );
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
            node.statuses.settled(uid, STATUS_MAX).await;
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
