//! Where this node's pods run while one of its processes replaces another.

use ahash::AHashSet;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a request or a connection waits for a pod that is expected.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(30);

/// The pods that are on their way into this process, or out of it.
#[derive(Default)]
pub struct Migration {
    /// Whether `expected` may have entries. Its lock would contend.
    is_expecting: AtomicBool,
    expected: Mutex<AHashSet<IpAddr>>,
    remaining: OnceLock<AHashSet<IpAddr>>,
}

impl Migration {
    /// Makes traffic to a pod wait until the pod listens.
    pub fn expect(&self, pod: IpAddr) {
        self.expected.lock().insert(pod);
        self.is_expecting.store(true, Ordering::Relaxed);
    }

    /// Ends [`Self::expect`] for one pod.
    pub fn forget(&self, pod: IpAddr) {
        self.expected.lock().remove(&pod);
    }

    /// Ends it for all.
    pub fn forget_all(&self) {
        self.is_expecting.store(false, Ordering::Relaxed);
        *self.expected.lock() = AHashSet::new();
    }

    #[inline]
    pub(crate) fn is_expecting(&self) -> bool {
        self.is_expecting.load(Ordering::Relaxed)
    }

    /// Whether a pod with this address is expected.
    pub fn is_expected(&self, pod: IpAddr) -> bool {
        self.is_expecting() && self.expected.lock().contains(&pod)
    }

    /// From now on, traffic to the node's other pods goes to the next process, as it would to another node.
    pub fn keep_only(&self, pods: impl IntoIterator<Item = IpAddr>) {
        let _ = self.remaining.set(pods.into_iter().collect());
    }

    /// Whether a pod of this node is in the next process.
    #[inline]
    pub(crate) fn has_moved(&self, pod: IpAddr) -> bool {
        let remaining = self.remaining.get();
        remaining.is_some_and(|remaining| !remaining.contains(&pod))
    }
}
