//! TCP and UDP for pods: the backend of `wasi:sockets`.
//!
//! Every pod has the ports of its own address and a loopback that its containers share. None of
//! this is in the kernel, so ten thousand pods can all listen on port 80.
//!
//! - [`pipe`] is one direction of a connection, [`stream`] one end of it; [`ports`] are a pod's
//!   ports.
//! - [`connect`] routes a connection: to a pod of this node (directly through two pipes), to one of
//!   another node over a [`link`], through a Service to an endpoint, or outside. [`datagrams`] does
//!   the same for UDP, and [`lookup`] resolves names.
//! - [`node_port`] receives datagrams from outside, and [`returns`] routes the replies.
//! - [`allowed`] enforces NetworkPolicies.
//! - [`http`] converts between requests and connections: an HTTP component can be reached by a
//!   connection, and a listening guest gets requests from node ports, probes and `wasi:http`.
//!
//! A pod's [`PodPorts`] exist only while it has sockets.

mod allowed;
mod bindings;
mod bridge;
mod connect;
mod datagrams;
mod http;
pub(crate) mod link;
mod lookup;
mod node_port;
mod pipe;
mod ports;
mod quiet;
mod returns;
mod stream;

pub use datagrams::UdpPort;
pub use link::{LINK_PATH, LINK_PROTOCOL, Wire};
pub use lookup::LookupError;
pub use pipe::PIPE_BYTES_MAX;
pub use ports::{Place, TcpPort};
pub use stream::Stream;

pub(crate) use bridge::carry;
pub(crate) use connect::Behind;
pub(crate) use ports::PodPorts;

use ahash::AHashMap;
use allowed::OpenFlows;
use link::Links;
use parking_lot::RwLock;
use returns::Returns;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// Bytes that all connections and datagrams of a pod may hold for slow readers. Beyond that each
/// connection holds 4 KiB, and datagrams are dropped. So a pod that never reads costs its node no
/// more than a small pod's memory.
pub const POD_BYTES_MAX: usize = 16 << 20;

/// The bytes that are buffered for one pod's readers.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    bytes: AtomicUsize,
    /// Counts received data, to detect activity.
    moved: AtomicUsize,
    /// HTTP requests that the node has passed to the pod's listeners, and whose responses have not ended.
    requests: AtomicUsize,
}

impl Budget {
    fn take(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.moved.fetch_add(1, Ordering::Relaxed);
    }

    fn give_back(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.moved.fetch_add(1, Ordering::Relaxed);
    }

    fn is_used_up(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= POD_BYTES_MAX
    }

    #[cfg(test)]
    fn used(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// All sockets of a node.
pub(crate) struct Sockets {
    pods: Arc<Pods>,
    links: Links,
    flows: Arc<OpenFlows>,
    returns: Returns,
    /// The runtime that relays connections, which keeps that work off the guests' threads.
    home: Option<Handle>,
}

/// The ports of the pods of this node that have any.
pub(crate) struct Pods {
    ports: RwLock<AHashMap<IpAddr, Weak<PodPorts>>>,
    /// Their host sockets for external destinations, and the limit on those.
    outside: AtomicUsize,
    outside_max: usize,
}

impl Default for Pods {
    fn default() -> Self {
        Self {
            ports: RwLock::default(),
            outside: AtomicUsize::new(0),
            // The other descriptors are for the node itself and for guests' files.
            outside_max: euston_platform::descriptors::limit() / 4,
        }
    }
}

impl Sockets {
    /// No sockets yet. Connections are relayed on the calling runtime.
    pub(crate) fn new() -> Self {
        Self {
            pods: Arc::default(),
            links: Links::default(),
            flows: Arc::default(),
            returns: Returns::default(),
            home: Handle::try_current().ok(),
        }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Detached: the task ends with its connection.
        match &self.home {
            Some(home) => drop(home.spawn(task)),
            None => drop(tokio::spawn(task)),
        }
    }

    /// Runs host network I/O on the relay runtime, even if a guest's thread awaits it.
    async fn at_home<T: Send + 'static>(
        &self,
        task: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let task = match &self.home {
            Some(home) => home.spawn(task),
            None => tokio::spawn(task),
        };
        AbortOnDropHandle::new(task)
            .await
            .map_err(io::Error::other)?
    }

    /// The ports of a pod, if it has sockets.
    pub(crate) fn find(&self, pod: IpAddr) -> Option<Arc<PodPorts>> {
        self.pods.ports.read().get(&pod)?.upgrade()
    }

    /// The ports of a pod, created if it has none.
    pub(crate) fn enter(&self, pod: IpAddr) -> Arc<PodPorts> {
        if let Some(ports) = self.find(pod) {
            return ports;
        }
        let mut pods = self.pods.ports.write();
        if let Some(ports) = pods.get(&pod).and_then(Weak::upgrade) {
            return ports;
        }
        let ports = Arc::new(PodPorts::new(pod, self.pods.clone()));
        pods.insert(pod, Arc::downgrade(&ports));
        ports
    }
}

impl Pods {
    /// Removes a pod whose last socket is closed, unless it has opened another.
    fn leave(&self, pod: IpAddr) {
        let mut pods = self.ports.write();
        if pods
            .get(&pod)
            .is_some_and(|ports| ports.strong_count() == 0)
        {
            pods.remove(&pod);
        }
    }
}
