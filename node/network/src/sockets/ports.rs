//! The ports of one pod.

use super::bindings::Bindings;
use super::datagrams::Mailbox;
use super::stream::Stream;
use super::{Budget, Pods};
use crate::{Body, BoxError};
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Sockets of a pod at a time, connections included; the next one is refused (`new-socket-limit`). Well
/// above what servers of one sandbox hold, and a million of them would cost gigabytes.
const POD_SOCKETS_MAX: usize = 8_192;
/// The most host sockets that a pod may use for external destinations. Descriptors are shared, so a
/// pod also gets no more than remain for all others, apart from a small minimum.
const POD_OUTSIDE_MAX: usize = 1_024;
const POD_OUTSIDE_MIN: usize = 8;
/// Concurrent external lookups per pod. Each takes a thread of the host, even after its caller has
/// left.
const POD_LOOKUPS_MAX: usize = 16;
/// The largest listen backlog, as Linux's default `somaxconn`. Further clients wait to connect.
const BACKLOG_MAX: usize = 4_096;
/// How long a client waits for room in the backlog.
const BACKLOG_WAIT: Duration = Duration::from_secs(10);
/// The ephemeral port range, as on Linux.
const EPHEMERAL: std::ops::Range<u16> = 32_768..61_000;

struct Space {
    tcp: Bindings<AcceptQueue>,
    udp: Bindings<Mailbox>,
    next: u16,
}

/// The ports of a pod that has sockets.
pub(crate) struct PodPorts {
    pub(super) pod: IpAddr,
    pub(super) budget: Arc<Budget>,
    counts: [AtomicUsize; 4],
    space: Mutex<Space>,
    pods: Arc<Pods>,
}

impl Drop for PodPorts {
    fn drop(&mut self) {
        self.pods.leave(self.pod);
    }
}

/// The resources that are limited per pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Sockets,
    /// Connections to other nodes, including abandoned ones that the other node has not closed yet.
    Carried,
    Outside,
    Lookups,
}

impl Kind {
    fn max(self) -> usize {
        match self {
            Self::Sockets | Self::Carried => POD_SOCKETS_MAX,
            Self::Outside => POD_OUTSIDE_MAX,
            Self::Lookups => POD_LOOKUPS_MAX,
        }
    }
}

/// Counts one resource against a pod's limit until it is dropped.
pub struct Place {
    ports: Arc<PodPorts>,
    kind: Kind,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.ports.counts[self.kind as usize].fetch_sub(1, Ordering::Relaxed);
        if self.kind == Kind::Outside {
            self.ports.pods.outside.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Place {
    /// Keeps the resource counted until the body is dropped.
    pub(crate) fn until_end_of(self, body: Body) -> Body {
        if body.is_end_stream() {
            return body;
        }
        Coming { body, _place: self }.boxed_unsync()
    }
}

/// A body that keeps its socket counted.
struct Coming {
    body: Body,
    _place: Place,
}

impl http_body::Body for Coming {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl PodPorts {
    pub(super) fn new(pod: IpAddr, pods: Arc<Pods>) -> Self {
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

    pub(super) fn place(self: &Arc<Self>, kind: Kind) -> io::Result<Place> {
        // Over the limit, dropping `place` undoes the increment.
        let before = self.counts[kind as usize].fetch_add(1, Ordering::Relaxed);
        let place = Place {
            ports: self.clone(),
            kind,
        };
        let mut max = kind.max();
        if kind == Kind::Outside {
            let others = self.pods.outside.fetch_add(1, Ordering::Relaxed);
            let left = self.pods.outside_max.saturating_sub(others);
            max = max.min(left.max(POD_OUTSIDE_MIN));
        }
        match before < max {
            true => Ok(place),
            false => Err(io::Error::new(
                ErrorKind::QuotaExceeded,
                format!("{kind:?}: the pod has {before}, and its current limit is {max}"),
            )),
        }
    }

    /// Whether it has sockets besides those that are bound: connections.
    pub(super) fn is_connected(&self) -> bool {
        let space = self.space.lock();
        let sockets = self.counts[Kind::Sockets as usize].load(Ordering::Relaxed);
        sockets > space.tcp.len() + space.udp.len()
    }

    /// An ephemeral port for an outgoing connection. It is not reserved.
    pub(super) fn any_port(&self) -> u16 {
        let mut space = self.space.lock();
        space.step()
    }

    pub(super) fn bind_tcp(
        self: &Arc<Self>,
        at: SocketAddr,
        taken: impl Fn(u16) -> bool,
    ) -> io::Result<TcpPort> {
        let door = Arc::new(AcceptQueue::default());
        let mut space = self.space.lock();
        let local = space.choose(self.pod, at, |space, at| {
            space.tcp.is_free(at) && !taken(at.port())
        })?;
        space.tcp.insert(local, door.clone());
        drop(space);
        Ok(TcpPort {
            ports: self.clone(),
            local,
            door,
        })
    }

    /// Gives a mailbox its port and keeps it there until [`PodPorts::unbind_udp`].
    pub(super) fn bind_udp(&self, at: SocketAddr, mailbox: Arc<Mailbox>) -> io::Result<SocketAddr> {
        let mut space = self.space.lock();
        let local = space.choose(self.pod, at, |space, at| space.udp.is_free(at))?;
        space.udp.insert(local, mailbox);
        Ok(local)
    }

    pub(super) fn unbind_udp(&self, at: SocketAddr) {
        self.space.lock().udp.remove(at);
    }

    /// The accept queue of the listener for this address.
    pub(super) fn door(&self, to: SocketAddr) -> Option<Arc<AcceptQueue>> {
        let door = self.space.lock().tcp.find(to)?;
        door.is_open().then_some(door)
    }

    /// The receive queue of the UDP socket for this address.
    pub(super) fn mailbox(&self, to: SocketAddr) -> Option<Arc<Mailbox>> {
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

/// A listener's accept queue.
#[derive(Default)]
pub(crate) struct AcceptQueue {
    waiting: Mutex<Waiting>,
    /// The free backlog; set when the socket starts listening.
    room: OnceLock<Arc<Semaphore>>,
}

#[derive(Default)]
struct Waiting {
    queue: VecDeque<(Stream, OwnedSemaphorePermit)>,
    acceptor: Option<Waker>,
    closed: bool,
}

impl AcceptQueue {
    fn is_open(&self) -> bool {
        self.room.get().is_some_and(|room| !room.is_closed())
    }

    /// Queues a client's connection, and returns the client's end.
    pub(super) async fn enter(
        &self,
        client: (SocketAddr, &Arc<Budget>),
        server: (SocketAddr, &Arc<Budget>),
    ) -> io::Result<Stream> {
        let refused = || refused(server.0);
        let room = self.room.get().cloned().ok_or_else(refused)?;
        let place = match tokio::time::timeout(BACKLOG_WAIT, room.acquire_owned()).await {
            Ok(place) => place.map_err(|_| refused())?,
            Err(_) => {
                return Err(io::Error::new(
                    ErrorKind::TimedOut,
                    format!("{} is not accepting connections", server.0),
                ));
            }
        };
        let (near, far) = Stream::pair(client, server);
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Err(refused());
        }
        waiting.queue.push_back((far, place));
        let acceptor = waiting.acceptor.take();
        drop(waiting);
        if let Some(acceptor) = acceptor {
            acceptor.wake();
        }
        Ok(near)
    }
}

/// The error for an address where nothing listens.
pub(super) fn refused(to: SocketAddr) -> io::Error {
    io::Error::new(
        ErrorKind::ConnectionRefused,
        format!("nothing is listening at {to}"),
    )
}

/// A guest's bound TCP port, released on drop. That resets queued connections; accepted ones
/// continue.
pub struct TcpPort {
    ports: Arc<PodPorts>,
    local: SocketAddr,
    door: Arc<AcceptQueue>,
}

impl TcpPort {
    /// The bound address, including the assigned port.
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Starts listening. Up to `backlog` connections may wait to be accepted.
    pub fn listen(&self, backlog: usize) {
        let room = Semaphore::new(backlog.clamp(1, BACKLOG_MAX));
        self.door.room.get_or_init(|| Arc::new(room));
    }

    /// Ready when a connection waits.
    pub fn poll_acceptable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut waiting = self.door.waiting.lock();
        if !waiting.queue.is_empty() {
            return Poll::Ready(());
        }
        waiting.acceptor = Some(cx.waker().clone());
        Poll::Pending
    }

    /// The connection that has waited longest.
    pub fn accept(&self) -> Option<Stream> {
        let mut waiting = self.door.waiting.lock();
        waiting.queue.pop_front().map(|(stream, _)| stream)
    }
}

impl Drop for TcpPort {
    fn drop(&mut self) {
        self.ports.space.lock().tcp.remove(self.local);
        if let Some(room) = self.door.room.get() {
            room.close();
        }
        let mut waiting = self.door.waiting.lock();
        waiting.closed = true;
        let left = std::mem::take(&mut waiting.queue);
        drop(waiting);
        for (stream, _) in left {
            stream.reset();
        }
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
    fn ports_are_given_to_who_asks_for_any_and_come_back() {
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
            .map(|_| ports.place(Kind::Sockets).unwrap())
            .collect();
        assert!(ports.place(Kind::Sockets).is_err());
        assert!(ports.place(Kind::Sockets).is_err());
        assert!(ports.place(Kind::Outside).is_ok());
        all.pop();
        assert!(ports.place(Kind::Sockets).is_ok());
    }

    #[test]
    fn a_pod_has_no_more_of_the_hosts_sockets_than_are_left_for_others() {
        let pods = Arc::new(Pods {
            outside_max: 100,
            ..Pods::default()
        });
        let mut kept = Vec::new();
        let taken = (2..6).map(|number| {
            let ports = Arc::new(PodPorts::new([10, 128, 0, number].into(), pods.clone()));
            let places = std::iter::from_fn(|| ports.place(Kind::Outside).ok());
            let places: Vec<_> = places.collect();
            let count = places.len();
            kept.push(places);
            count
        });
        assert_eq!(taken.collect::<Vec<_>>(), [50, 25, 13, POD_OUTSIDE_MIN]);
        drop(kept);
        assert_eq!(pods.outside.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn clients_wait_for_room_in_the_backlog_and_are_refused_when_the_port_closes() {
        let ports = ports();
        let port = ports
            .bind_tcp("0.0.0.0:80".parse().unwrap(), |_| false)
            .unwrap();
        assert!(
            ports.door(SocketAddr::new(ports.pod, 80)).is_none(),
            "bound is not listening"
        );
        port.listen(1);
        let door = ports.door(SocketAddr::new(ports.pod, 80)).unwrap();
        let budget = Arc::default();
        let client = ("10.128.0.3:40000".parse().unwrap(), &budget);
        let server = ("10.128.0.2:80".parse().unwrap(), &budget);
        let first = door.enter(client, server).await.unwrap();
        let second = door.enter(client, server);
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
        let late = door.enter(client, server).await.err().unwrap();
        assert_eq!(late.kind(), ErrorKind::ConnectionRefused);
    }
}
