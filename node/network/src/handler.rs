//! The HTTP handlers of this node's pods.

use crate::body::Body;
use crate::error::SendError;
use ahash::RandomState;
use arc_swap::ArcSwap;
use async_trait::async_trait;
use http::{Request, Response};
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Why a request got no response.
#[derive(Debug)]
pub enum Undelivered {
    /// The request was refused before any guest saw it and before its body was read, so it may be
    /// retried at another endpoint.
    Refused {
        /// The unconsumed request.
        request: Box<Request<Body>>,
        /// The reason.
        why: &'static str,
    },
    /// It may have been seen; trying again is not safe.
    Failed(SendError),
}

/// What listens on a port of a pod of this node.
#[async_trait]
pub trait HttpHandler: Send + Sync {
    /// Handles a request, whose URI is absolute.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] while the handler is starting or draining. A guest's failure
    /// becomes a response (500, 502, 503 or 504) instead.
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered>;

    /// The number of requests that it has accepted and that are waiting to run.
    fn queued(&self) -> usize {
        0
    }

    /// Whether requests would wait for its guest to listen.
    fn is_starting(&self) -> bool {
        false
    }

    /// Whether new connections should go to another pod. An upgrade request that it refuses cannot be sent elsewhere.
    #[doc(hidden)]
    fn refuses_connections(&self) -> bool {
        false
    }

    /// The number of requests that it still works on although their clients have left.
    fn unattended(&self) -> usize {
        0
    }
}

/// Another container of the pod listens on the port already.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("port {port} is in use by another container of the pod")]
pub struct PortInUse {
    /// The port.
    pub port: u16,
}

type Ports = ArcSwap<Vec<(u16, Arc<dyn HttpHandler>)>>;
type Pods =
    imbl::GenericHashMap<IpAddr, Arc<Ports>, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

/// The handlers by pod and port. Readers take no lock.
#[derive(Default)]
pub(crate) struct Handlers {
    pods: ArcSwap<Pods>,
    /// Serializes changes.
    writer: Mutex<()>,
}

impl Handlers {
    /// Registers a handler on a port of a pod of this node.
    ///
    /// # Errors
    /// When the port is taken.
    pub(crate) fn insert(
        &self,
        pod: IpAddr,
        port: u16,
        handler: Arc<dyn HttpHandler>,
    ) -> Result<(), PortInUse> {
        let _writer = self.writer.lock();
        let pods = self.pods.load();
        let Some(ports) = pods.get(&pod) else {
            let mut pods = Pods::clone(&pods);
            let ports = ArcSwap::from_pointee(vec![(port, handler)]);
            pods.insert(pod, Arc::new(ports));
            self.pods.store(Arc::new(pods));
            return Ok(());
        };
        let mut list = Vec::clone(&ports.load());
        if list.iter().any(|(taken, _)| *taken == port) {
            return Err(PortInUse { port });
        }
        list.push((port, handler));
        ports.store(Arc::new(list));
        Ok(())
    }

    /// Removes a port's handler. Accepted requests continue.
    pub(crate) fn remove(&self, pod: IpAddr, port: u16) {
        let _writer = self.writer.lock();
        let pods = self.pods.load();
        let Some(ports) = pods.get(&pod) else {
            return;
        };
        let mut list = Vec::clone(&ports.load());
        list.retain(|(taken, _)| *taken != port);
        if list.is_empty() {
            let mut pods = Pods::clone(&pods);
            pods.remove(&pod);
            self.pods.store(Arc::new(pods));
        } else {
            ports.store(Arc::new(list));
        }
    }

    /// The HTTP component behind a port of a pod of this node.
    pub(crate) fn get(&self, at: SocketAddr) -> Option<Arc<dyn HttpHandler>> {
        let pods = self.pods.load();
        let ports = pods.get(&at.ip())?.load();
        let found = ports.iter().find(|(port, _)| *port == at.port());
        found.map(|(_, handler)| handler.clone())
    }

    /// The sum of `count` over the handlers of each pod, unless it is zero.
    pub(crate) fn count_by_pod(
        &self,
        count: fn(&dyn HttpHandler) -> usize,
    ) -> Vec<(IpAddr, usize)> {
        let pods = self.pods.load();
        let sums = pods.iter().map(|(ip, ports)| {
            let ports = ports.load();
            // A container may listen on several ports.
            let distinct = ports.iter().enumerate().filter(|(at, (_, handler))| {
                !(ports[..*at].iter()).any(|(_, other)| Arc::ptr_eq(handler, other))
            });
            (
                *ip,
                distinct.map(|(_, (_, handler))| count(&**handler)).sum(),
            )
        });
        sums.filter(|(_, sum)| *sum > 0).collect()
    }
}
