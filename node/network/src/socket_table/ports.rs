//! The ports of each pod.

use super::accept_queue::AcceptQueue;
use super::bindings::Bindings;
use super::budget::Budget;
use super::receive_queue::ReceiveQueue;
use super::stream::Stream;
use ahash::AHashMap;
use parking_lot::{Mutex, RwLock};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

/// Sockets of a pod at a time, connections included; the next one is refused (`new-socket-limit`). Well
/// above what servers of one sandbox hold, and a million of them would cost gigabytes.
const POD_SOCKETS_MAX: usize = 8_192;
/// The most host sockets that a pod may use for external destinations.
const POD_OUTSIDE_MAX: usize = 1_024;
/// Concurrent external lookups per pod.
const POD_LOOKUPS_MAX: usize = 16;
/// A pod's unanswered datagrams and open connections to the name server.
const POD_QUERIES_MAX: usize = 256;
/// The ephemeral port range, as on Linux.
const EPHEMERAL: std::ops::Range<u16> = 32_768..61_000;

/// The ports of the pods of this node that have any.
#[derive(Default)]
pub(crate) struct SocketTable {
    ports: RwLock<AHashMap<IpAddr, Weak<PodPorts>>>,
    /// Counts the calls of [`Self::any_port`].
    connections: AtomicUsize,
}

impl SocketTable {
    /// A source port for a connection that the node opens for a client.
    pub(crate) fn any_port(&self) -> u16 {
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        EPHEMERAL.start + (number % EPHEMERAL.len()) as u16
    }

    /// The ports of a pod, if it has sockets.
    pub(crate) fn find(&self, pod: IpAddr) -> Option<Arc<PodPorts>> {
        self.ports.read().get(&pod)?.upgrade()
    }

    /// The ports of a pod, created if it has none.
    pub(crate) fn enter(self: &Arc<Self>, pod: IpAddr) -> Arc<PodPorts> {
        if let Some(ports) = self.find(pod) {
            return ports;
        }
        let mut pods = self.ports.write();
        if let Some(ports) = pods.get(&pod).and_then(Weak::upgrade) {
            return ports;
        }
        let ports = Arc::new(PodPorts::new(pod, self.clone()));
        pods.insert(pod, Arc::downgrade(&ports));
        ports
    }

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

    /// The listener on a port of a pod of this node. With `loopback`, also one that is bound only
    /// to loopback, but never a [hidden](AcceptQueue::hide) one.
    pub(crate) fn listener(
        &self,
        at: SocketAddr,
        loopback: bool,
    ) -> Option<(Arc<AcceptQueue>, Arc<PodPorts>)> {
        let ports = self.find(at.ip())?;
        let addresses = [
            at.ip(),
            Ipv4Addr::LOCALHOST.into(),
            Ipv6Addr::LOCALHOST.into(),
        ];
        let mut addresses = addresses
            .into_iter()
            .filter(|ip| loopback || *ip == at.ip());
        let listener = addresses.find_map(|ip| ports.listener(SocketAddr::new(ip, at.port())))?;
        listener.is_visible().then_some((listener, ports))
    }
}

struct Space {
    tcp: Bindings<AcceptQueue>,
    udp: Bindings<ReceiveQueue>,
    next: u16,
}

/// The ports of a pod that has sockets.
pub(crate) struct PodPorts {
    pub(crate) pod: IpAddr,
    pub(crate) budget: Arc<Budget>,
    counts: [AtomicUsize; 5],
    space: Mutex<Space>,
    pods: Arc<SocketTable>,
}

impl Drop for PodPorts {
    fn drop(&mut self) {
        self.pods.leave(self.pod);
    }
}

/// The resources that are limited per pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Sockets,
    /// Connections to other nodes, including abandoned ones that the other node has not closed yet.
    Remote,
    Outside,
    Lookups,
    Queries,
}

impl Resource {
    fn max(self) -> usize {
        match self {
            Self::Sockets | Self::Remote => POD_SOCKETS_MAX,
            Self::Outside => POD_OUTSIDE_MAX,
            Self::Lookups => POD_LOOKUPS_MAX,
            Self::Queries => POD_QUERIES_MAX,
        }
    }
}

/// Counts one resource against a pod's limit until it is dropped.
pub struct SocketPermit {
    ports: Arc<PodPorts>,
    kind: Resource,
}

impl Drop for SocketPermit {
    fn drop(&mut self) {
        self.ports.counts[self.kind as usize].fetch_sub(1, Ordering::Relaxed);
    }
}

impl PodPorts {
    fn new(pod: IpAddr, pods: Arc<SocketTable>) -> Self {
        let space = Space {
            tcp: Bindings::new(),
            udp: Bindings::new(),
            next: EPHEMERAL.start,
        };
        Self {
            pod,
            budget: Arc::default(),
            counts: Default::default(),
            space: Mutex::new(space),
            pods,
        }
    }

    pub(crate) fn permit(self: &Arc<Self>, kind: Resource) -> io::Result<SocketPermit> {
        // Over the limit, dropping `permit` undoes the increment.
        let before = self.counts[kind as usize].fetch_add(1, Ordering::Relaxed);
        let permit = SocketPermit {
            ports: self.clone(),
            kind,
        };
        let max = kind.max();
        match before < max {
            true => Ok(permit),
            false => Err(io::Error::new(
                ErrorKind::QuotaExceeded,
                format!("{kind:?}: the pod has {before}, and its limit is {max}"),
            )),
        }
    }

    /// Whether it has sockets besides those that are bound: connections.
    pub(crate) fn is_connected(&self) -> bool {
        let space = self.space.lock();
        let sockets = self.counts[Resource::Sockets as usize].load(Ordering::Relaxed);
        sockets > space.tcp.len() + space.udp.len()
    }

    pub(crate) fn refuse_requests(&self) {
        for listener in self.space.lock().tcp.sockets() {
            listener.is_draining.store(true, Ordering::SeqCst);
        }
    }

    /// An ephemeral port for an outgoing connection. It is not reserved.
    pub(crate) fn any_port(&self) -> u16 {
        let mut space = self.space.lock();
        space.step()
    }

    pub(crate) fn bind_tcp(
        self: &Arc<Self>,
        at: SocketAddr,
        taken: impl Fn(u16) -> bool,
    ) -> io::Result<TcpPort> {
        let listener = Arc::new(AcceptQueue::default());
        let mut space = self.space.lock();
        let local = space.choose(self.pod, at, |space, at| {
            space.tcp.is_free(at) && !taken(at.port())
        })?;
        space.tcp.insert(local, listener.clone());
        drop(space);
        Ok(TcpPort {
            ports: self.clone(),
            local,
            listener,
        })
    }

    /// Binds a receive queue to a port and keeps it there until [`PodPorts::unbind_udp`].
    pub(crate) fn bind_udp(
        &self,
        at: SocketAddr,
        queue: Arc<ReceiveQueue>,
    ) -> io::Result<SocketAddr> {
        let mut space = self.space.lock();
        let local = space.choose(self.pod, at, |space, at| space.udp.is_free(at))?;
        space.udp.insert(local, queue);
        Ok(local)
    }

    pub(crate) fn unbind_udp(&self, at: SocketAddr) {
        self.space.lock().udp.remove(at);
    }

    pub(crate) fn listening(&self) -> Vec<SocketAddr> {
        self.space.lock().tcp.addresses(AcceptQueue::is_visible)
    }

    /// The accept queue of the listener for this address.
    pub(crate) fn listener(&self, to: SocketAddr) -> Option<Arc<AcceptQueue>> {
        let listener = self.space.lock().tcp.find(to)?;
        listener.is_open().then_some(listener)
    }

    /// The receive queue of the UDP socket for this address.
    pub(crate) fn queue(&self, to: SocketAddr) -> Option<Arc<ReceiveQueue>> {
        self.space.lock().udp.find(to)
    }
}

impl Space {
    fn step(&mut self) -> u16 {
        let port = self.next;
        self.next = match port + 1 {
            next if next < EPHEMERAL.end => next,
            _ => EPHEMERAL.start,
        };
        port
    }

    /// The port to bind to: the one asked for, or a free one if that is 0.
    fn choose(
        &mut self,
        pod: IpAddr,
        at: SocketAddr,
        free: impl Fn(&Self, SocketAddr) -> bool,
    ) -> io::Result<SocketAddr> {
        if !(at.ip().is_unspecified() || at.ip().is_loopback() || at.ip() == pod) {
            return Err(io::Error::new(
                ErrorKind::AddrNotAvailable,
                format!("{} is not an address of the pod", at.ip()),
            ));
        }
        if at.port() != 0 {
            return match free(self, at) {
                true => Ok(at),
                false => Err(io::Error::new(
                    ErrorKind::AddrInUse,
                    format!("port {} of the pod is in use", at.port()),
                )),
            };
        }
        for _ in EPHEMERAL {
            let at = SocketAddr::new(at.ip(), self.step());
            if free(self, at) {
                return Ok(at);
            }
        }
        Err(io::Error::new(
            ErrorKind::AddrInUse,
            "all ephemeral ports of the pod are in use",
        ))
    }
}

/// A guest's bound TCP port, released on drop. That resets queued connections; accepted ones
/// continue.
pub struct TcpPort {
    ports: Arc<PodPorts>,
    local: SocketAddr,
    listener: Arc<AcceptQueue>,
}

impl TcpPort {
    /// The bound address, including the assigned port.
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Starts listening. Up to `backlog` connections may wait to be accepted.
    pub fn listen(&self, backlog: usize) {
        self.listener.listen(backlog);
    }

    /// Ready when a connection waits.
    pub fn poll_acceptable(&self, cx: &Context<'_>) -> Poll<()> {
        self.listener.poll_acceptable(cx)
    }

    /// The connection that has waited longest.
    pub fn accept(&self) -> Option<Stream> {
        self.listener.accept()
    }
}

impl Drop for TcpPort {
    fn drop(&mut self) {
        self.ports.space.lock().tcp.remove(self.local);
        self.listener.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports() -> Arc<PodPorts> {
        Arc::new(PodPorts::new([10, 128, 0, 2].into(), Arc::default()))
    }

    #[test]
    fn a_port_is_taken_where_its_addresses_meet() {
        for (first, second, expect) in [
            ("0.0.0.0:80", "0.0.0.0:80", false),
            ("0.0.0.0:80", "0.0.0.0:81", true),
            ("0.0.0.0:80", "127.0.0.1:80", false),
            ("127.0.0.1:80", "0.0.0.0:80", false),
            ("127.0.0.1:80", "10.128.0.2:80", true),
            ("127.0.0.1:80", "127.0.0.2:80", true),
            ("10.128.0.2:80", "10.128.0.3:81", false),
            ("10.128.0.2:80", "0.0.0.0:8080", false),
        ] {
            let ports = ports();
            let bind = |at: &str| ports.bind_tcp(at.parse().unwrap(), |port| port == 8080);
            let _first = bind(first).unwrap();
            assert_eq!(bind(second).is_ok(), expect, "{first}, then {second}");
        }
    }

    #[test]
    fn ephemeral_ports_are_assigned_and_released() {
        let ports = ports();
        let any = "0.0.0.0:0".parse().unwrap();
        let all: Vec<_> = EPHEMERAL
            .map(|_| ports.bind_tcp(any, |_| false).unwrap())
            .collect();
        assert!(ports.bind_tcp(any, |_| false).is_err());
        drop(all);
        assert_eq!(
            ports.bind_tcp(any, |_| false).unwrap().local().port(),
            32_768
        );
    }

    #[test]
    fn a_pod_has_so_many_sockets_and_no_more() {
        let ports = ports();
        let mut all: Vec<_> = (0..POD_SOCKETS_MAX)
            .map(|_| ports.permit(Resource::Sockets).unwrap())
            .collect();
        assert!(ports.permit(Resource::Sockets).is_err());
        assert!(ports.permit(Resource::Sockets).is_err());
        assert!(ports.permit(Resource::Outside).is_ok());
        all.pop();
        assert!(ports.permit(Resource::Sockets).is_ok());
    }

    #[tokio::test]
    async fn clients_wait_for_room_in_the_backlog_and_are_refused_when_the_port_closes() {
        let ports = ports();
        let port = ports
            .bind_tcp("0.0.0.0:80".parse().unwrap(), |_| false)
            .unwrap();
        assert!(
            ports.listener(SocketAddr::new(ports.pod, 80)).is_none(),
            "bound is not listening"
        );
        port.listen(1);
        let listener = ports.listener(SocketAddr::new(ports.pod, 80)).unwrap();
        let budget = Arc::default();
        let client = ("10.128.0.3:40000".parse().unwrap(), &budget);
        let server = ("10.128.0.2:80".parse().unwrap(), &budget);
        let first = listener.enter(client, server).await.unwrap();
        let second = listener.enter(client, server);
        tokio::pin!(second);
        assert!(futures::poll!(second.as_mut()).is_pending());
        let accepted = port.accept().unwrap();
        assert_eq!(accepted.peer(), client.0);
        let second = second.await.unwrap();
        drop(port);
        assert_eq!(
            second.read(1).unwrap_err().kind(),
            ErrorKind::ConnectionReset,
            "it was never accepted"
        );
        assert!(first.room().is_ok(), "and this one was");
        let late = listener.enter(client, server).await.err().unwrap();
        assert_eq!(late.kind(), ErrorKind::ConnectionRefused);
    }
}
