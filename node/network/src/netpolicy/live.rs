//! A node's current policies and pod identities.

use super::identity::{Peer, PodIdentity};
use super::index::{Denial, Flow, PolicyIndex};
use super::model::{BadPolicy, Policy};
use crate::error::SendError;
use ahash::RandomState;
use arc_swap::ArcSwap;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long a request waits for a starting node to load its policies.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);

type Pods =
    imbl::GenericHashMap<IpAddr, Arc<PodIdentity>, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

/// A node's policies and the identities of its pods. Readers take no lock.
pub struct NetPolicies {
    index: ArcSwap<PolicyIndex>,
    pods: ArcSwap<Pods>,
    /// Serializes writers.
    writer: Mutex<()>,
    /// Counts changes that may forbid what was allowed.
    version: AtomicU64,
    /// Notifies of those changes.
    changed: watch::Sender<()>,
    /// Whether the initial list of policies has been loaded.
    known: AtomicBool,
    /// Publishes `known` to the requests that wait for it.
    known_changed: watch::Sender<bool>,
}

impl Default for NetPolicies {
    /// No policy, and none to wait for.
    fn default() -> Self {
        Self {
            index: ArcSwap::default(),
            pods: ArcSwap::default(),
            writer: Mutex::default(),
            version: AtomicU64::new(0),
            changed: watch::Sender::new(()),
            known: AtomicBool::new(true),
            known_changed: watch::Sender::new(true),
        }
    }
}

impl NetPolicies {
    /// Sets whether all policies are loaded. Admission waits until they are.
    pub fn set_known(&self, known: bool) {
        self.known_changed.send_modify(|published| {
            *published = known;
            self.known.store(known, Ordering::Release);
        });
    }

    /// Adds or updates a policy.
    ///
    /// # Errors
    /// The policy is invalid. Its previous version stays in force.
    pub fn apply(&self, policy: &NetworkPolicy) -> Result<(), BadPolicy> {
        if let Some(policy) = Policy::from_api(policy)? {
            self.change(|index| index.with_policy(policy));
        }
        Ok(())
    }

    /// Removes a policy.
    pub fn remove(&self, namespace: &str, name: &str) {
        self.change(|index| index.without_policy(namespace, name));
    }

    /// Sets the labels of a namespace; `None` if it was deleted.
    pub fn set_namespace(&self, name: &str, labels: Option<BTreeMap<String, String>>) {
        self.change(|index| index.with_namespace(name, labels));
    }

    fn change(&self, change: impl FnOnce(&PolicyIndex) -> Option<PolicyIndex>) {
        let _writer = self.writer.lock();
        if let Some(new) = change(&self.index.load()) {
            self.index.store(Arc::new(new));
            self.notify();
        }
    }

    fn notify(&self) {
        self.version.fetch_add(1, Ordering::Release);
        self.changed.send_replace(());
    }

    /// Registers a pod of this node. Call it before the pod can send anything.
    pub fn enter(&self, pod: PodIdentity) {
        let _writer = self.writer.lock();
        let mut pods = Pods::clone(&self.pods.load());
        pods.insert(pod.ip, Arc::new(pod));
        self.pods.store(Arc::new(pods));
    }

    /// Forgets the pod that had this address.
    pub fn leave(&self, ip: IpAddr) {
        let _writer = self.writer.lock();
        let mut pods = Pods::clone(&self.pods.load());
        if pods.remove(&ip).is_some() {
            self.pods.store(Arc::new(pods));
        }
    }

    /// Updates the labels of the pod at this address, if it still has this name.
    pub fn relabel(
        &self,
        (namespace, name): (&str, &str),
        ip: IpAddr,
        labels: &BTreeMap<String, String>,
    ) {
        let _writer = self.writer.lock();
        let old = self.pods.load();
        let Some(pod) = old.get(&ip) else { return };
        if *pod.namespace != *namespace || *pod.name != *name {
            return;
        }
        let mut pods = Pods::clone(&old);
        pods.insert(ip, Arc::new(pod.relabelled(labels)));
        self.pods.store(Arc::new(pods));
        self.notify();
    }

    /// The peer at an address: a pod of this node, or else just the address.
    pub fn peer(&self, ip: IpAddr) -> Peer {
        match self.pods.load().get(&ip) {
            Some(pod) => Peer::Pod(pod.clone()),
            None => Peer::Address(ip),
        }
    }

    /// A peer with the labels that it has now, if it is a pod of this node.
    pub(crate) fn current(&self, peer: &Peer) -> Peer {
        match peer {
            Peer::Pod(pod) => match self.peer(pod.ip) {
                Peer::Pod(now) if now.name == pod.name && now.namespace == pod.namespace => {
                    Peer::Pod(now)
                }
                _ => peer.clone(),
            },
            peer => peer.clone(),
        }
    }

    /// The policies as they are now.
    pub fn index(&self) -> arc_swap::Guard<Arc<PolicyIndex>> {
        self.index.load()
    }

    /// Checks a flow. On a starting node, first waits a limited time for the policies.
    ///
    /// # Errors
    /// [`SendError::Denied`] with the policies that forbid it.
    pub async fn admit(&self, flow: &Flow) -> Result<(), SendError> {
        if !self.known.load(Ordering::Acquire) {
            let mut known = self.known_changed.subscribe();
            let wait = tokio::time::timeout(KNOWN_WITHIN, known.wait_for(|known| *known));
            // Boxed, to keep the future of every request small.
            if !matches!(Box::pin(wait).await, Ok(Ok(_))) {
                return Err(SendError::Denied {
                    to: format!("{}:{}", flow.to, flow.port),
                    why: "this node has not loaded the NetworkPolicies yet".into(),
                });
            }
        }
        self.index
            .load()
            .decide(flow)
            .map_err(|denial| denied(flow, &denial))
    }

    /// Resolves when a flow is no longer allowed. For open connections.
    pub async fn revoked(&self, flow: &Flow) -> SendError {
        let mut changes = self.changed.subscribe();
        loop {
            changes.mark_unchanged();
            if let Err(error) = self.still(flow) {
                return error;
            }
            if changes.changed().await.is_err() {
                // The node is going away, and its connections with it.
                return std::future::pending().await;
            }
        }
    }

    /// Whether the policies are loaded and allow the flow.
    pub(crate) fn allows_now(&self, flow: &Flow) -> bool {
        self.known.load(Ordering::Acquire) && self.index.load().decide(flow).is_ok()
    }

    /// Decides the flows within a namespace that differ only in a label of their destination. Returns whether a value is
    /// allowed, and the values with the opposite decision. `flow` is `None` for a value that cannot occur.
    pub(crate) fn allows_by_label(
        &self,
        namespace: &str,
        label: &str,
        flow: impl Fn(&str) -> Option<Flow>,
    ) -> (bool, Vec<String>) {
        /// If the policies name this many, further values are denied.
        const VALUES_MAX: usize = 256;
        /// No selector can have it.
        const UNNAMED: &str = ":";
        let (is_known, index) = (self.known.load(Ordering::Acquire), self.index.load());
        let allows =
            |value: &str| is_known && flow(value).is_some_and(|flow| index.decide(&flow).is_ok());
        let named = index.values_of(namespace, label, VALUES_MAX);
        let is_allowed = named.len() < VALUES_MAX && allows(UNNAMED);
        let exceptions = named
            .into_iter()
            .filter(|value| allows(value) != is_allowed);
        (is_allowed, exceptions.collect())
    }

    /// Subscribes to changes that may forbid an allowed flow.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// How many changes there were.
    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Whether a flow from earlier is still allowed, with the labels that pods of this node have now.
    pub(crate) fn still(&self, flow: &Flow) -> Result<(), SendError> {
        if !self.index.load().concerns_any(flow) {
            return Ok(());
        }
        let flow = Flow {
            from: self.current(&flow.from),
            to: self.current(&flow.to),
            ..*flow
        };
        self.index
            .load()
            .decide(&flow)
            .map_err(|denial| denied(&flow, &denial))
    }
}

fn denied(flow: &Flow, denial: &Denial) -> SendError {
    SendError::Denied {
        to: format!("{}:{}", flow.to, flow.port),
        why: denial.to_string(),
    }
}
