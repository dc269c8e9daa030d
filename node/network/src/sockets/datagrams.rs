//! UDP for pods. Delivery is best effort.

use super::queries;
use super::router::SocketRouter;
use crate::caller::Caller;
use crate::netpolicy::Peer;
use crate::policy;
use crate::socket_table::{PodPorts, ReceiveQueue, Resource, SocketPermit, source};
use crate::table::{Scope, Service, Tried, Use};
use bytes::Bytes;
use euston_platform::descriptors::{self, Class};
use euston_shares::Permit;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

/// The largest UDP payload over IPv4.
const DATAGRAM_BYTES_MAX: usize = 65_507;
/// Datagrams that wait to leave the node from one socket; then new ones are dropped.
const OUTGOING_MAX: usize = 64;
/// Service endpoints that a socket remembers, so that it keeps using the same ones and sees their
/// replies as coming from the Service. The least recently used is evicted.
const ENDPOINTS_MAX: usize = 64;

/// A socket for datagrams, bound to a port of its pod until it is dropped.
pub struct UdpPort {
    router: Arc<SocketRouter>,
    caller: Caller,
    ports: Arc<PodPorts>,
    local: SocketAddr,
    queue: Arc<ReceiveQueue>,
    /// Service and endpoint addresses, most recently used last.
    endpoints: Mutex<VecDeque<(SocketAddr, SocketAddr)>>,
    /// The queue of the task that sends datagrams off the node. Created on first use.
    outgoing: OnceLock<mpsc::Sender<Datagram>>,
}

struct Datagram {
    sender: Peer,
    from: SocketAddr,
    to: SocketAddr,
    /// The destination is a Service's endpoint, which is exempt from the address restrictions.
    trusted: bool,
    bytes: Bytes,
}

impl SocketRouter {
    /// Binds a socket of a pod of this node for datagrams.
    pub(crate) fn bind_udp(
        self: &Arc<Self>,
        caller: &Caller,
        at: SocketAddr,
    ) -> io::Result<UdpPort> {
        let ports = self.sockets.enter(caller.ip);
        let queue = ReceiveQueue::new(ports.budget.clone());
        let local = ports.bind_udp(at, queue.clone())?;
        Ok(UdpPort {
            router: self.clone(),
            caller: caller.clone(),
            ports,
            local,
            queue,
            endpoints: Mutex::default(),
            outgoing: OnceLock::new(),
        })
    }
}

impl UdpPort {
    /// Its address, with the port that it got.
    /// A connected wildcard socket has the source address that its peer sees.
    pub fn local(&self) -> SocketAddr {
        match self.queue.peer() {
            Some(peer) if self.local.ip().is_unspecified() => {
                SocketAddr::new(source(self.caller.ip, None, peer.ip()), self.local.port())
            }
            _ => self.local,
        }
    }

    /// Sets or clears the peer, for [`UdpPort::local`] and [`UdpPort::take_error`].
    pub fn connect(&self, peer: Option<SocketAddr>) {
        self.queue.connect(peer);
    }

    /// `ConnectionRefused`, once, after a connected socket has sent to a closed port of its own pod.
    pub fn take_error(&self) -> Option<io::Error> {
        self.queue
            .take_refused()
            .then(|| ErrorKind::ConnectionRefused.into())
    }

    /// Ready when a datagram or an error waits.
    pub fn poll_receivable(&self, cx: &Context<'_>) -> Poll<()> {
        self.queue.poll_receivable(cx)
    }

    /// The oldest queued datagram and its source address.
    pub fn receive(&self) -> Option<(SocketAddr, Bytes)> {
        let (from, bytes) = self.queue.pop()?;
        let endpoints = self.endpoints.lock();
        let service = endpoints.iter().find(|(_, endpoint)| *endpoint == from);
        Some((service.map_or(from, |(service, _)| *service), bytes))
    }

    /// Sends a datagram. It is dropped if any queue on its way is full.
    ///
    /// # Errors
    /// `InvalidInput` if it is too large, `PermissionDenied` if the destination is not allowed.
    pub fn send(&self, to: SocketAddr, bytes: Bytes) -> io::Result<()> {
        if bytes.len() > DATAGRAM_BYTES_MAX {
            // `ErrorKind` has no variant for EMSGSIZE.
            return Err(io::Error::from_raw_os_error(90));
        }
        let ip = to.ip().to_canonical();
        let own = |ip| SocketAddr::new(ip, self.local.port());
        let sender = self.router.policies.peer(self.caller.ip);
        // Checked first: an external client on this machine may have an address that would
        // otherwise mean the pod itself.
        let reply = (own(self.caller.ip), SocketAddr::new(ip, to.port()));
        if self.router.local.replies.reply(&sender, reply, &bytes) {
            return Ok(());
        }
        if ip.is_loopback() || ip == self.caller.ip {
            let from = own(source(self.caller.ip, Some(self.local.ip()), ip));
            match self.ports.queue(SocketAddr::new(ip, to.port())) {
                Some(queue) => queue.put(from, bytes),
                None => self.queue.refuse(),
            }
            return Ok(());
        }
        let from = own(self.caller.ip);
        let at = SocketAddr::new(ip, to.port());
        if at == queries::ADDRESS {
            let replies = self.queue.clone();
            self.router
                .take_query(&self.caller, &self.ports, bytes, replies);
            return Ok(());
        }
        let table = &self.router.table;
        let own = table.by_cluster_ip(ip);
        let found = match &own {
            Some(own) => own
                .udp_port_index(at.port())
                .map(|index| (own.clone(), index, Scope::Internal)),
            None => table
                .published(at, Use::Datagrams)
                .map(|(service, index)| (service, index, Scope::External)),
        };
        let (to, trusted) = match found {
            Some((service, _, Scope::External)) if !service.def.admits(self.caller.ip) => {
                return Ok(());
            }
            Some(found) => match self.endpoint(at, found) {
                Some(endpoint) => (endpoint, true),
                // No endpoint: drop the datagram.
                None => return Ok(()),
            },
            // No such Service or port: drop the datagram.
            None if own.is_some() || self.router.topology.is_service(ip) => return Ok(()),
            None if let Some(host) = table.on_host(ip, at.port()) => {
                let mut endpoints = self.endpoints.lock();
                endpoints.retain(|(known, _)| *known != at);
                if endpoints.len() >= ENDPOINTS_MAX {
                    endpoints.pop_front();
                }
                // So that replies come from the address that the guest used.
                endpoints.push_back((at, host));
                (host, true)
            }
            None => (at, false),
        };
        if self.router.topology.is_pod(to.ip())
            && self.router.topology.node_of(to.ip()).as_deref()
                == Some(self.router.topology.node_name())
        {
            self.router.local.take_datagram(&sender, from, to, bytes);
            return Ok(());
        }
        if !self.router.topology.is_pod(to.ip()) {
            let denied = |why: &str| io::Error::new(ErrorKind::PermissionDenied, why.to_owned());
            if !trusted {
                policy::outside(to.ip()).map_err(denied)?;
            }
            if !self.router.local.flows.may_pass(&sender, to) {
                return Err(denied("network policies do not allow it"));
            }
        }
        let datagram = Datagram {
            sender,
            from,
            to,
            trusted,
            bytes,
        };
        let outgoing = self.outgoing.get_or_init(|| {
            let (outgoing, datagrams) = mpsc::channel(OUTGOING_MAX);
            let (ports, queue) = (self.ports.clone(), self.queue.clone());
            let sending = send_out(self.router.clone(), ports, datagrams, queue);
            self.router.relay.spawn(sending);
            outgoing
        });
        // Dropped if the queue is full.
        let _ = outgoing.try_send(datagram);
        Ok(())
    }

    /// The endpoint that this socket uses for the Service at this address.
    fn endpoint(
        &self,
        service: SocketAddr,
        (found, index, scope): (Arc<Service>, usize, Scope),
    ) -> Option<SocketAddr> {
        let mut endpoints = self.endpoints.lock();
        let known = endpoints.iter().position(|(known, _)| *known == service);
        if let Some(pair) = known.and_then(|at| endpoints.remove(at))
            && found.has_endpoint(index, pair.1)
        {
            endpoints.push_back(pair);
            return Some(pair.1);
        }
        let client_ip = Some(self.caller.ip);
        let endpoint = found.pick(Some(index), scope, client_ip, &Tried::default())?;
        if endpoints.len() >= ENDPOINTS_MAX {
            endpoints.pop_front();
        }
        endpoints.push_back((service, endpoint.addr));
        Some(endpoint.addr)
    }
}

impl Drop for UdpPort {
    fn drop(&mut self) {
        self.ports.unbind_udp(self.local);
    }
}

/// Sends datagrams that leave the node, and receives external replies, until the guest's socket is
/// dropped.
async fn send_out(
    router: Arc<SocketRouter>,
    ports: Arc<PodPorts>,
    mut datagrams: mpsc::Receiver<Datagram>,
    queue: Arc<ReceiveQueue>,
) {
    // The host socket, counted against the pod's limit.
    let mut outside: Option<(UdpSocket, (SocketPermit, Permit))> = None;
    let mut buffer = Vec::new();
    // The last destination that was checked. Most sockets use only one.
    let mut checked = None;
    loop {
        let datagram = tokio::select! {
            datagram = datagrams.recv() => datagram,
            came = receive(outside.as_ref().map(|(socket, _)| socket), &mut buffer) => {
                if let Ok((length, from)) = came {
                    let from = SocketAddr::new(from.ip().to_canonical(), from.port());
                    queue.put(from, Bytes::copy_from_slice(&buffer[..length]));
                }
                continue;
            }
        };
        let Some(datagram) = datagram else { return };
        if router.topology.is_pod(datagram.to.ip()) {
            if let Some(node) = router.topology.node_of(datagram.to.ip()) {
                // Datagrams to an unreachable node are dropped.
                let _ = router
                    .links
                    .send_datagram(
                        &node,
                        &datagram.sender.tenant(),
                        (&datagram.sender, datagram.from),
                        datagram.to,
                        datagram.bytes,
                    )
                    .await;
            }
            continue;
        }
        if !datagram.trusted && checked != Some(datagram.to.ip()) {
            if is_own(datagram.to).await {
                continue;
            }
            checked = Some(datagram.to.ip());
        }
        if outside.is_none()
            && let Ok(permit) = ports.permit(Resource::Outside)
            && let Ok(share) = router.host.socket(&datagram.sender.tenant())
            && let Ok(socket) = open(datagram.to.ip()).await
        {
            buffer = vec![0; 64 << 10];
            outside = Some((socket, (permit, share)));
        }
        if let Some((socket, _)) = &outside {
            // A failed send is a lost datagram.
            let _ = socket.send_to(&datagram.bytes, datagram.to).await;
        }
    }
}

async fn receive(socket: Option<&UdpSocket>, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
    match socket {
        Some(socket) => socket.recv_from(buffer).await,
        None => std::future::pending().await,
    }
}

/// A socket of the host for datagrams to `to`.
pub(super) async fn open(to: IpAddr) -> io::Result<UdpSocket> {
    let any = match to {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    descriptors::admit(&socket, Class::Application)?;
    Ok(socket)
}

/// Whether an address is this host's own: a socket that is connected to one has it on both ends.
async fn is_own(to: SocketAddr) -> bool {
    let look = async {
        let socket = open(to.ip()).await?;
        socket.connect(to).await?;
        Ok::<_, io::Error>(socket.local_addr()?.ip() == to.ip())
    };
    // If connecting fails, sending would fail too.
    look.await.unwrap_or(true)
}
