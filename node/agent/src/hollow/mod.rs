//! Simulated nodes, many in one process, for load tests of the control plane.
//!
//! To the API they are ordinary nodes. Each registers, renews its lease and writes its status as
//! often as a kubelet does. It reports bound pods as running and ready immediately, and removes
//! them when they are deleted. To save memory, all share one client and one watch of trimmed pods.
//!
//! The taint [`TAINT`] keeps other pods off them, since nothing actually runs there.

mod nodes;
mod pods;
mod seen;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use euston_client::{
    Api, Informer, ObjectKey, RateLimit, Selection, WorkQueue, run_workers, without_managed_fields,
};
use kube::Client;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::health::TransitionTimes;
use pods::Addresses;
use seen::SeenPod;

/// Label of every such node, and the key of its taint.
pub const TAINT: &str = euston_api::labels::HOLLOW;

/// Addresses of one node's pods; its range has this size, less those that are never given.
const RANGE_BITS: u32 = 9;
/// The source of the pod ranges: 100.64.0.0/10, which is not routed on the internet (RFC 6598) and
/// is outside the pod network of real nodes.
const RANGES: (Ipv4Addr, u32) = (Ipv4Addr::new(100, 64, 0, 0), 10);
/// Concurrent status writes and deletions of pods. Real nodes would each send their own; this is
/// enough to saturate a control plane that batches writes. The rest wait as keys in a queue.
const POD_WRITES_MAX: usize = 128;
/// The back-off after a failed write. It starts short, because conflicts resolve quickly.
const RETRY: RateLimit = RateLimit {
    first: Duration::from_millis(20),
    most: Duration::from_secs(10),
};

/// The nodes to simulate.
#[derive(Clone)]
pub struct HollowConfig {
    /// A client that may write nodes, leases and pods. An agent's client may write only those of
    /// its own node.
    pub client: Client,
    /// The nodes are called NAME-0, NAME-1, and so on.
    pub name: String,
    /// How many; at most [`HollowNodes::MAX`].
    pub count: u32,
    /// What they give as their address. Nothing listens there.
    pub address: IpAddr,
}

/// Nodes that run nothing.
pub struct HollowNodes {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
    stopping: CancellationToken,
}

struct Shared {
    config: HollowConfig,
    /// Uids of the registered nodes, which own their leases.
    uids: Mutex<Vec<Option<Box<str>>>>,
    registered: watch::Sender<u32>,
    /// Whether a failed registration has been logged.
    complained: AtomicBool,
    times: Mutex<TransitionTimes>,
    addresses: Mutex<Addresses>,
    pods: Informer<SeenPod>,
}

impl Shared {
    fn name_of(&self, index: u32) -> String {
        format!("{}-{index}", self.config.name)
    }

    /// Which of the nodes has that name.
    fn index_of(&self, node: &str) -> Option<u32> {
        index_of(node, &self.config.name, self.config.count)
    }
}

/// Which of `count` nodes with names such as `NAME-0` is called `node`.
fn index_of(node: &str, name: &str, count: u32) -> Option<u32> {
    let digits = node.strip_prefix(name)?.strip_prefix('-')?;
    let index: u32 = digits.parse().ok()?;
    // `01` and `+1` are other nodes' names.
    (index < count && index.to_string() == digits).then_some(index)
}

/// The first address of a node's range.
fn range_of(index: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(RANGES.0) + (index << RANGE_BITS))
}

impl HollowNodes {
    /// The most nodes for which there are pod ranges.
    pub const MAX: u32 = 1 << (32 - RANGES.1 - RANGE_BITS);

    /// Starts registering the nodes, and goes on until [`stop`](Self::stop).
    pub fn start(config: HollowConfig) -> Self {
        let stopping = CancellationToken::new();
        // Watch all bound pods, because a field selector cannot name several nodes.
        let pods = Informer::builder(Api::all(without_managed_fields(&config.client)))
            .select(Selection::fields("spec.nodeName!="))
            .trim(seen::trim)
            .start(stopping.clone());
        let shared = Arc::new(Shared {
            uids: Mutex::new(vec![None; config.count as usize]),
            registered: watch::Sender::new(0),
            complained: AtomicBool::new(false),
            times: Mutex::default(),
            addresses: Mutex::default(),
            pods,
            config,
        });
        let queue: WorkQueue<ObjectKey> = WorkQueue::new(RETRY);
        shared.pods.on_change({
            let (queue, nodes) = (queue.clone(), Arc::downgrade(&shared));
            move |delta| {
                let ours = |pod: &Arc<SeenPod>| {
                    let nodes = nodes.upgrade();
                    nodes.is_some_and(|nodes| nodes.index_of(pod.node()).is_some())
                };
                if let Some(pod) = delta.latest()
                    && ours(pod)
                    && (delta.new.is_none() || pod.needs_care())
                {
                    queue.add(ObjectKey::of(&pod.metadata));
                }
            }
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(nodes::keep(shared.clone(), stopping.clone()));
        tasks.spawn(nodes::contradict(shared.clone(), stopping.clone()));
        let care = shared.clone();
        tasks.spawn(run_workers(
            "hollow-pods",
            queue,
            POD_WRITES_MAX,
            stopping.clone(),
            move |key| {
                let care = care.clone();
                async move { care.care_for(&key).await }
            },
        ));
        Self {
            shared,
            tasks,
            stopping,
        }
    }

    /// Waits until all nodes are registered.
    pub async fn registered(&self) {
        let count = self.shared.config.count;
        let mut registered = self.shared.registered.subscribe();
        // The sender lives as long as `self`.
        let _ = registered.wait_for(|so_far| *so_far >= count).await;
    }

    /// Stops, and deletes the nodes: there is no machine that would come back. Their pods go with them, as those of any node
    /// that is gone. Gives up after `timeout`.
    pub async fn stop(mut self, timeout: Duration) {
        self.stopping.cancel();
        let orderly = async {
            while self.tasks.join_next().await.is_some() {}
            nodes::delete_all(&self.shared).await;
        };
        if tokio::time::timeout(timeout, orderly).await.is_err() {
            tracing::warn!(
                ?timeout,
                "not all hollow nodes could be deleted in time; delete the rest with: kubectl delete nodes -l {TAINT}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_told_by_their_names() {
        for (name, expect) in [
            ("h-1-0", Some(0)),
            ("h-1-11", Some(11)),
            ("h-1-12", None),
            ("h-1-01", None),
            ("h-1-+1", None),
            ("h-1-", None),
            ("h-1", None),
            ("h-10", None),
            ("h-2-0", None),
            ("", None),
        ] {
            assert_eq!(index_of(name, "h-1", 12), expect, "{name}");
        }
    }

    #[test]
    fn every_node_has_a_range_of_its_own() {
        assert_eq!(range_of(0), RANGES.0);
        assert_eq!(range_of(1), Ipv4Addr::new(100, 64, 2, 0));
        let last = u32::from(range_of(HollowNodes::MAX - 1)) + (1 << RANGE_BITS) - 1;
        assert_eq!(Ipv4Addr::from(last), Ipv4Addr::new(100, 127, 255, 255));
    }
}
