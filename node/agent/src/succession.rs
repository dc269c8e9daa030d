//! What the agent's parts know about the process before and the process after this one. [`crate::handover`] drives it.

use ahash::{AHashMap, AHashSet};
use euston_api::owners::controller_of;
use euston_network::SocketStore;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long the pods of the previous process may take to run and listen again.
pub(crate) const RETURN_MAX: Duration = Duration::from_secs(30);

/// What an agent gets from a process that starts it again after a crash, or replaces it.
pub struct Supervision {
    /// The listening sockets of earlier processes.
    pub sockets: Vec<OwnedFd>,
    /// Keeps further ones.
    pub store: Box<dyn SocketStore>,
    /// `None` for the first process.
    pub predecessor: Option<Predecessor>,
    /// The pods that must not start yet, by the tag that [`euston_platform::activity`] has recorded for their guests.
    pub held_back: Vec<(u64, Duration)>,
}

/// The process that ran the node before.
pub enum Predecessor {
    /// It ended unexpectedly, in the way that the text describes.
    Crashed(String),
    /// It is in [`Agent::hand_over`](crate::Agent::hand_over).
    Running {
        /// The uids from [`HandoverStep::Yielded`](crate::HandoverStep::Yielded).
        exclusive: Vec<String>,
        /// Cancelled when those pods have stopped.
        released: CancellationToken,
        /// Cancelled when the process has exited.
        exited: CancellationToken,
    },
}

/// A pod that the previous process ran.
pub(crate) struct Returning {
    pub(crate) ip: IpAddr,
    /// Held until its containers run. Only for a pod that was ready.
    pub(crate) starting: Option<TaskTrackerToken>,
}

/// What a pod that cannot run twice shares with others.
#[derive(Default)]
pub(crate) struct Uses {
    pub(crate) databases: bool,
    /// Their calls in progress may publish events.
    pub(crate) handlers: bool,
    pub(crate) claims: bool,
}

/// The time for a command's last bytes to leave the node.
const FLUSH: Duration = Duration::from_millis(200);

/// The state of both directions.
#[derive(Default)]
pub(crate) struct Succession {
    pub(crate) predecessor: Option<Predecessor>,
    /// The pods that the predecessor must stop first. Each token is cancelled when it has.
    exclusive: AHashMap<String, CancellationToken>,
    held_back: AHashMap<u64, (Instant, Timestamp)>,
    /// By uid, until each pod's worker takes its entry.
    pub(crate) returning: Mutex<AHashMap<String, Returning>>,
    /// Cancelled when `returning` is complete.
    pub(crate) listed: CancellationToken,
    pub(crate) starting: TaskTracker,
    /// During a handover, the pods that keep running beside their copies in the next process.
    pub(crate) overlapping: OnceLock<AHashSet<Arc<str>>>,
    /// Cancelled when the other pods are to stop.
    pub(crate) stop_exclusive: CancellationToken,
    pub(crate) stop_overlapping: CancellationToken,
    /// When the last command exited on the stop signal, at a handover or a shutdown.
    pub(crate) last_exit: Mutex<Option<Instant>>,
}

impl Succession {
    pub(crate) fn new(mut predecessor: Option<Predecessor>, held_back: &[(u64, Duration)]) -> Self {
        let exclusive = match &mut predecessor {
            Some(Predecessor::Running {
                exclusive,
                released,
                ..
            }) => {
                let with_token = |uid| (uid, released.child_token());
                exclusive.drain(..).map(with_token).collect()
            }
            _ => AHashMap::new(),
        };
        let until = |&(tag, time): &(u64, Duration)| {
            let wall = Timestamp::now().checked_add(time).ok()?;
            Some((tag, (Instant::now().checked_add(time)?, wall)))
        };
        Self {
            predecessor,
            exclusive,
            held_back: held_back.iter().filter_map(until).collect(),
            ..Self::default()
        }
    }

    /// Waits until the connections of commands that have exited may be cut.
    pub(crate) async fn flushed(&self) {
        let last_exit = *self.last_exit.lock();
        if let Some(exited) = last_exit {
            tokio::time::sleep_until((exited + FLUSH).into()).await;
        }
    }

    /// If the predecessor still uses its files, a token that is cancelled when it has exited.
    pub(crate) fn running_predecessor(&self) -> Option<CancellationToken> {
        match &self.predecessor {
            Some(Predecessor::Running { exited, .. }) if !exited.is_cancelled() => {
                Some(exited.clone())
            }
            _ => None,
        }
    }

    /// Completes when this process may run, and also delete, a pod.
    pub(crate) async fn released(&self, uid: &str) {
        if let Some(released) = self.exclusive.get(uid) {
            released.cancelled().await;
        }
    }

    pub(crate) fn release(&self, uid: &str) {
        if let Some(released) = self.exclusive.get(uid) {
            released.cancel();
        }
    }

    /// During a handover, waits until a pod is to stop. Returns whether there is one.
    pub(crate) async fn wait_for_stop(&self, uid: &str) -> bool {
        match self.overlapping.get().map(|all| all.contains(uid)) {
            Some(true) => self.stop_overlapping.cancelled().await,
            Some(false) => self.stop_exclusive.cancelled().await,
            None => return false,
        }
        true
    }

    /// Until when the pods with this tag must not start, if they are held back.
    pub(crate) fn held_until(&self, tag: u64) -> Option<Timestamp> {
        let (until, wall) = self.held_back.get(&tag)?;
        (Instant::now() < *until).then_some(*wall)
    }
}

/// Identifies a pod's guests in crashes. Pods with the same controller and images share it, so that each replica or replacement
/// does not crash the node again. It is never zero. The metadata may be in two parts, as in a `BoundPod`.
pub(crate) fn crash_tag(own: &ObjectMeta, shared: &ObjectMeta, spec: &PodSpec) -> u64 {
    let owner = controller_of(shared).map(|owner| owner.uid.as_str());
    let inits = spec.init_containers.iter().flatten();
    let images = inits.chain(&spec.containers).map(|c| c.image.as_deref());
    let mut hasher = blake3::Hasher::new();
    for part in [own.namespace.as_deref(), owner.or(own.uid.as_deref())]
        .into_iter()
        .chain(images)
    {
        hasher.update(part.unwrap_or_default().as_bytes());
        hasher.update(&[0]);
    }
    let mut tag = [0; 8];
    hasher.finalize_xof().fill(&mut tag);
    u64::from_le_bytes(tag) | 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    #[test]
    fn replicas_share_a_tag_until_the_image_changes() {
        let tag = |namespace: &str, uid: &str, owner: Option<&str>, image: &str| {
            let owners = owner.map(|uid| {
                json!([{"apiVersion": "v1", "kind": "K", "name": "o", "uid": uid, "controller": true}])
            });
            let pod: Pod = serde_json::from_value(json!({
                "metadata": {"namespace": namespace, "uid": uid, "ownerReferences": owners},
                "spec": {"containers": [{"name": "a", "image": image}]},
            }))
            .unwrap();
            crash_tag(&pod.metadata, &pod.metadata, &pod.spec.unwrap())
        };
        let replica = tag("a", "1", Some("set"), "v1");
        assert_eq!(replica, tag("a", "2", Some("set"), "v1"));
        assert_ne!(replica, tag("a", "1", Some("set"), "v2"));
        assert_ne!(replica, tag("a", "1", Some("other"), "v1"));
        // A tenant can write any owner's uid.
        assert_ne!(replica, tag("b", "1", Some("set"), "v1"));
        assert_ne!(tag("a", "1", None, "v1"), tag("a", "2", None, "v1"));
    }
}
