//! Contact with the servers. The responses to the agent's heartbeats are a lease, and fenced pods are suspended whenever it
//! has expired. `euston_heartbeat` explains why they then never run twice.
//!
//! - [`beat`] sends the heartbeats;
//! - this file keeps a [`FencingPermit`] for each fenced pod, and has it confirmed by the API before the pod runs;
//! - [`Offline`] tells the rest of the agent when to fall back on what it last knew.

pub(crate) mod beat;

use crate::config::AgentConfig;
use crate::pod::bound::BoundPod;
use crate::status_writer::PodId;
use ahash::AHashMap;
use euston_client::{errors, patch_status};
use euston_heartbeat::{BootInstant, FencingDelay, FencingLease, Renewed, RunPermit};
use euston_sandbox::Permission;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::Patch;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

/// The condition that is written to a pod before it runs.
const IN_TOUCH: &str = "euston.dev/InTouch";
/// The timeout of that write, which takes seconds on slow disks. A late one is safe: it counts only
/// for the lease in which it began.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after a failed write.
const CONFIRM_AGAIN: Duration = Duration::from_millis(100);
/// The pause after a write found the pod removed.
const GONE_PAUSE: Duration = Duration::from_secs(2);
/// Other nodes may learn a little later than this one that a pod gets no more requests.
const WITHDRAW_MARGIN: Duration = Duration::from_millis(250);

/// Whether one pod may run now.
#[derive(Debug)]
pub(crate) struct FencingPermit {
    /// The node's lease, extended by the pod's fencing delay.
    fencing_lease: Arc<FencingLease>,
    permit: RunPermit,
    /// Its fencing delay is unlimited.
    exempt: AtomicBool,
    /// The lease has begun again, so the pod must be confirmed.
    begun: Notify,
}

impl Permission for FencingPermit {
    fn is_given(&self) -> bool {
        self.exempt.load(Ordering::SeqCst) || self.permit.holds(BootInstant::now())
    }
}

struct Fenced {
    permit: Arc<FencingPermit>,
    delay: FencingDelay,
    _confirming: AbortOnDropHandle<()>,
}

impl Fenced {
    fn renew(&self, (sent, lease): (BootInstant, Duration)) {
        if let Some(delay) = self.delay.limit()
            && self
                .permit
                .fencing_lease
                .renew(sent, lease + delay, BootInstant::now())
                == Renewed::Begins
        {
            self.permit.begun.notify_one();
        }
    }
}

#[derive(Default)]
struct Leases {
    /// When the last heartbeat that got a lease was sent, and the lease.
    last: Option<(BootInstant, Duration)>,
    latency: Duration,
    /// By uid. Bounded by the number of fenced pods on this node.
    pods: AHashMap<Arc<str>, Fenced>,
}

/// This node's lease, and the pods that depend on it.
#[derive(Default)]
pub(crate) struct HeartbeatClient {
    /// The lease plus an allowance for latency, to tell whether the servers are reachable. No pod
    /// depends on it.
    contact: FencingLease,
    leases: Mutex<Leases>,
    /// Whether a heartbeat was ever acknowledged.
    heard: watch::Sender<bool>,
    offline: watch::Sender<bool>,
}

/// Whether no server has acknowledged a heartbeat for some seconds: they are down, unreachable or without quorum.
#[derive(Clone)]
pub(crate) struct Offline(pub(crate) watch::Receiver<bool>);

impl Offline {
    pub(crate) fn now(&self) -> bool {
        *self.0.borrow()
    }

    /// Completes when the node is offline.
    pub(crate) async fn wait(&self) {
        if self.0.clone().wait_for(|offline| *offline).await.is_err() {
            std::future::pending().await
        }
    }

    /// Runs work that needs the control plane. `None` if the node is offline, or goes offline first.
    pub(crate) async fn unless<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.wait() => None,
            done = work => Some(done),
        }
    }
}

impl HeartbeatClient {
    /// Records a new lease. Returns whether the node had lost contact before.
    fn renew(&self, sent: BootInstant, lease: Duration, latency: Duration) -> bool {
        let mut leases = self.leases.lock();
        (leases.last, leases.latency) = (Some((sent, lease)), latency);
        leases
            .pods
            .values()
            .for_each(|pod| pod.renew((sent, lease)));
        self.heard
            .send_if_modified(|heard| !std::mem::replace(heard, true));
        self.contact
            .renew(sent, lease + 3 * latency, BootInstant::now())
            == Renewed::Begins
    }

    /// Whether the servers are responding.
    pub(crate) fn is_on(&self) -> bool {
        self.contact.episode(BootInstant::now()).is_some()
    }

    /// Completes once the leader has received a heartbeat from this process.
    pub(crate) async fn heard(&self) {
        // The sender is in `self`.
        let _ = self.heard.subscribe().wait_for(|heard| *heard).await;
    }

    pub(crate) fn offline(&self) -> Offline {
        Offline(self.offline.subscribe())
    }

    /// The recent peak of the time that a heartbeat takes.
    pub(crate) fn latency(&self) -> Duration {
        self.leases.lock().latency
    }

    /// How long a pod keeps serving after it has left this node's service table.
    pub(crate) fn withdraw_margin(&self) -> Duration {
        WITHDRAW_MARGIN + self.latency()
    }

    /// The permit of a fenced pod; `None` for others, and where there are no heartbeats.
    pub(crate) fn permit(&self, uid: &str) -> Option<Arc<FencingPermit>> {
        self.leases
            .lock()
            .pods
            .get(uid)
            .map(|pod| pod.permit.clone())
    }

    /// Whether a pod is suspended.
    pub(crate) fn is_suspended(&self, uid: &str) -> bool {
        self.permit(uid).is_some_and(|permit| !permit.is_given())
    }

    /// Forgets a pod that has terminated.
    pub(crate) fn forget(&self, uid: &str) {
        self.leases.lock().pods.remove(uid);
    }
}

/// Handles a new version of a pod. A fenced pod gets a permit with its recorded fencing delay.
pub(crate) fn follow(
    heartbeat: &HeartbeatClient,
    config: &AgentConfig,
    id: &PodId,
    pod: &BoundPod,
) {
    if config.heartbeat.is_none() || !pod.requires_fencing() {
        return;
    }
    let leases = &mut *heartbeat.leases.lock();
    let fenced = leases.pods.entry(id.uid.clone()).or_insert_with(|| {
        let fencing_lease = Arc::new(FencingLease::default());
        let permit = Arc::new(FencingPermit {
            permit: RunPermit::new(fencing_lease.clone()),
            fencing_lease,
            exempt: AtomicBool::new(false),
            begun: Notify::new(),
        });
        let confirm = keep_confirmed(config.client.clone(), id.clone(), permit.clone());
        Fenced {
            permit,
            delay: FencingDelay::Seconds(0),
            _confirming: AbortOnDropHandle::new(tokio::spawn(confirm)),
        }
    });
    fenced.delay = pod.fencing_delay();
    let exempt = fenced.delay == FencingDelay::Unlimited;
    fenced.permit.exempt.store(exempt, Ordering::SeqCst);
    if let Some(last) = leases.last {
        fenced.renew(last);
    }
}

/// Confirms the pod with a write whenever a new lease begins.
async fn keep_confirmed(client: kube::Client, id: PodId, permit: Arc<FencingPermit>) {
    let (namespace, name) = (&*id.namespace, &*id.name);
    loop {
        let Some(episode) = permit.permit.wants(BootInstant::now()) else {
            permit.begun.notified().await;
            continue;
        };
        // The time makes every confirmation change the pod, so that a concurrent removal fails.
        let patch = Patch::Strategic(json!({
            "metadata": {"uid": &*id.uid},
            "status": {"conditions": [{
                "type": IN_TOUCH, "status": "True", "reason": "NodeInTouch",
                "message": format!("confirmed by its node at {}", Timestamp::now()),
            }]},
        }));
        let write = patch_status::<Pod>(&client, namespace, name, &patch);
        match Box::pin(tokio::time::timeout(CONFIRM_TIMEOUT, write)).await {
            Ok(Ok(())) => permit.permit.confirm(episode),
            // The pod was removed or replaced. Its worker sees that too, and stops the pod and this
            // task.
            Ok(Err(error)) if errors::is_not_found(&error) || errors::is_conflict(&error) => {
                tracing::info!(
                    pod = name,
                    namespace,
                    "a suspended pod no longer exists and will not be resumed"
                );
                tokio::time::sleep(GONE_PAUSE).await;
            }
            failed => {
                let why = match failed {
                    Ok(Err(error)) => error.to_string(),
                    _ => format!("no response within {CONFIRM_TIMEOUT:?}"),
                };
                tracing::warn!(pod = name, namespace, %why, "a pod stays suspended until the API server confirms it; retrying");
                tokio::time::sleep(CONFIRM_AGAIN).await;
            }
        }
    }
}
