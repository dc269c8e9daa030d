//! UDP for pods. Delivery is best effort.

use super::bindings::source;
use super::ports::Kind;
use super::{Budget, Place, PodPorts};
use crate::netpolicy::Peer;
use crate::table::{Scope, Service, Tried, Use};
use crate::{Caller, PodNet, policy};
use bytes::Bytes;
use euston_platform::descriptors::{self, Class};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

/// The largest UDP payload over IPv4.
const DATAGRAM_BYTES_MAX: usize = 65_507;
/// The length of a socket's receive queue; further datagrams are dropped. Linux queues as many
/// small ones.
const MAILBOX_MAX: usize = 256;
/// The same in bytes.
const MAILBOX_BYTES_MAX: usize = 256 << 10;
/// Datagrams that wait to leave the node from one socket; then new ones are dropped.
const LEAVING_MAX: usize = 64;
/// Service endpoints that a socket remembers, so that it keeps using the same ones and sees their
/// replies as coming from the Service. The least recently used is evicted.
const TALKS_MAX: usize = 64;

/// A socket's receive queue.
pub(crate) struct Mailbox {
    letters: Mutex<Letters>,
    budget: Arc<Budget>,
}

#[derive(Default)]
struct Letters {
    queue: VecDeque<(SocketAddr, Bytes)>,
    bytes: usize,
    reader: Option<Waker>,
    /// The peer of a connected socket.
    peer: Option<SocketAddr>,
    /// A datagram to the peer found its port closed.
    refused: bool,
}

impl Mailbox {
    fn new(budget: Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            letters: Mutex::default(),
            budget,
        })
    }

    /// Like an ICMP "port unreachable", this affects only a connected socket.
    fn refuse(&self) {
        let mut letters = self.letters.lock();
        letters.refused = letters.peer.is_some();
        let reader = letters.reader.take();
        drop(letters);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    fn put(&self, from: SocketAddr, bytes: Bytes) {
        let mut letters = self.letters.lock();
        if letters.queue.len() >= MAILBOX_MAX
            || letters.bytes + bytes.len() > MAILBOX_BYTES_MAX
            || self.budget.is_used_up()
        {
            return;
        }
        self.budget.take(bytes.len());
        letters.bytes += bytes.len();
        letters.queue.push_back((from, bytes));
        let reader = letters.reader.take();
        drop(letters);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.budget.give_back(self.letters.get_mut().bytes);
    }
}

/// A socket for datagrams, bound to a port of its pod until it is dropped.
pub struct UdpPort {
    net: Arc<PodNet>,
    caller: Caller,
    ports: Arc<PodPorts>,
    local: SocketAddr,
    mailbox: Arc<Mailbox>,
    /// Service and endpoint addresses, most recently used last.
    talks: Mutex<VecDeque<(SocketAddr, SocketAddr)>>,
    /// The queue of the task that sends datagrams off the node. Created on first use.
    leaving: OnceLock<mpsc::Sender<Letter>>,
}

struct Letter {
    who: Peer,
    from: SocketAddr,
    to: SocketAddr,
    /// The destination is a Service's endpoint, which is exempt from the address restrictions.
    trusted: bool,
    bytes: Bytes,
}

impl PodNet {
    /// Binds a socket of a pod of this node for datagrams.
    ///
    /// # Errors
    /// As [`PodNet::bind_tcp`].
    pub fn bind_udp(self: &Arc<Self>, caller: &Caller, at: SocketAddr) -> io::Result<UdpPort> {
        let ports = self.sockets.enter(caller.ip);
        let mailbox = Mailbox::new(ports.budget.clone());
        let local = ports.bind_udp(at, mailbox.clone())?;
        Ok(UdpPort {
            net: self.clone(),
            caller: caller.clone(),
            ports,
            local,
            mailbox,
            talks: Mutex::default(),
            leaving: OnceLock::new(),
        })
    }

    /// Delivers a datagram to a pod of this node, if policies allow it and a socket is bound.
    pub(super) fn take_datagram(&self, who: &Peer, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        if !self.may_pass(who, to) {
            return;
        }
        if let Some(ports) = self.sockets.find(to.ip())
            && let Some(mailbox) = ports.mailbox(to)
        {
            mailbox.put(from, bytes);
        }
    }
}

impl UdpPort {
    /// Its address, with the port that it got.
    /// A connected wildcard socket has the source address that its peer sees.
    pub fn local(&self) -> SocketAddr {
        match self.mailbox.letters.lock().peer {
            Some(peer) if self.local.ip().is_unspecified() => {
                SocketAddr::new(source(self.caller.ip, None, peer.ip()), self.local.port())
            }
            _ => self.local,
        }
    }

    /// Sets or clears the peer, for [`UdpPort::local`] and [`UdpPort::take_error`].
    pub fn connect(&self, peer: Option<SocketAddr>) {
        let mut letters = self.mailbox.letters.lock();
        (letters.peer, letters.refused) = (peer, false);
    }

    /// `ConnectionRefused`, once, after a connected socket has sent to a closed port of its own pod.
    pub fn take_error(&self) -> Option<io::Error> {
        std::mem::take(&mut self.mailbox.letters.lock().refused)
            .then(|| ErrorKind::ConnectionRefused.into())
    }

    /// Ready when a datagram or an error waits.
    pub fn poll_receivable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut letters = self.mailbox.letters.lock();
        if !letters.queue.is_empty() || letters.refused {
            return Poll::Ready(());
        }
        letters.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// The oldest queued datagram and its source address.
    pub fn receive(&self) -> Option<(SocketAddr, Bytes)> {
        let mut letters = self.mailbox.letters.lock();
        let (from, bytes) = letters.queue.pop_front()?;
        letters.bytes -= bytes.len();
        drop(letters);
        self.ports.budget.give_back(bytes.len());
        let talks = self.talks.lock();
        let service = talks.iter().find(|(_, endpoint)| *endpoint == from);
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
        let who = self.net.policies().peer(self.caller.ip);
        // Checked first: an external client on this machine may have an address that would
        // otherwise mean the pod itself.
        let answer = (own(self.caller.ip), SocketAddr::new(ip, to.port()));
        if self.net.answer_outside(&who, answer, &bytes) {
            return Ok(());
        }
        if ip.is_loopback() || ip == self.caller.ip {
            let from = own(source(self.caller.ip, Some(self.local.ip()), ip));
            match self.ports.mailbox(SocketAddr::new(ip, to.port())) {
                Some(mailbox) => mailbox.put(from, bytes),
                None => self.mailbox.refuse(),
            }
            return Ok(());
        }
        let from = own(self.caller.ip);
        let at = SocketAddr::new(ip, to.port());
        let table = self.net.table();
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
            None if own.is_some() || self.net.is_service(ip) => return Ok(()),
            None => (at, false),
        };
        if self.net.is_pod(to.ip())
            && self.net.node_of(to.ip()).as_deref() == Some(self.net.node_name())
        {
            self.net.take_datagram(&who, from, to, bytes);
            return Ok(());
        }
        if !self.net.is_pod(to.ip()) {
            let denied = |why: &str| io::Error::new(ErrorKind::PermissionDenied, why.to_owned());
            if !trusted {
                policy::outside(to.ip()).map_err(denied)?;
            }
            if !self.net.may_pass(&who, to) {
                return Err(denied("network policies do not allow it"));
            }
        }
        let letter = Letter {
            who,
            from,
            to,
            trusted,
            bytes,
        };
        let leaving = self.leaving.get_or_init(|| {
            let (leaving, letters) = mpsc::channel(LEAVING_MAX);
            let (ports, mailbox) = (self.ports.clone(), self.mailbox.clone());
            let sending = send_out(self.net.clone(), ports, letters, mailbox);
            self.net.sockets.spawn(sending);
            leaving
        });
        // Dropped if the queue is full.
        let _ = leaving.try_send(letter);
        Ok(())
    }

    /// The endpoint that this socket uses for the Service at this address.
    fn endpoint(
        &self,
        service: SocketAddr,
        (found, index, scope): (Arc<Service>, usize, Scope),
    ) -> Option<SocketAddr> {
        let mut talks = self.talks.lock();
        let known = talks.iter().position(|(known, _)| *known == service);
        if let Some(talk) = known.and_then(|at| talks.remove(at))
            && found.has_endpoint(index, talk.1)
        {
            talks.push_back(talk);
            return Some(talk.1);
        }
        let asks = Some(self.caller.ip);
        let endpoint = found.pick(Some(index), scope, asks, &Tried::default())?;
        if talks.len() >= TALKS_MAX {
            talks.pop_front();
        }
        talks.push_back((service, endpoint.addr));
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
    net: Arc<PodNet>,
    ports: Arc<PodPorts>,
    mut letters: mpsc::Receiver<Letter>,
    mailbox: Arc<Mailbox>,
) {
    // The host socket, counted against the pod's limit.
    let mut outside: Option<(UdpSocket, Place)> = None;
    let mut buffer = Vec::new();
    // The last destination that was checked. Most sockets use only one.
    let mut checked = None;
    loop {
        let letter = tokio::select! {
            letter = letters.recv() => letter,
            came = receive(outside.as_ref().map(|(socket, _)| socket), &mut buffer) => {
                if let Ok((length, from)) = came {
                    let from = SocketAddr::new(from.ip().to_canonical(), from.port());
                    mailbox.put(from, Bytes::copy_from_slice(&buffer[..length]));
                }
                continue;
            }
        };
        let Some(letter) = letter else { return };
        if net.is_pod(letter.to.ip()) {
            if let Some(node) = net.node_of(letter.to.ip()) {
                // Datagrams to an unreachable node are dropped.
                let _ = net
                    .datagram_over_link(&node, (&letter.who, letter.from), letter.to, letter.bytes)
                    .await;
            }
            continue;
        }
        if !letter.trusted && checked != Some(letter.to.ip()) {
            if is_own(letter.to).await {
                continue;
            }
            checked = Some(letter.to.ip());
        }
        if outside.is_none()
            && let Ok(place) = ports.place(Kind::Outside)
            && let Ok(socket) = open(letter.to.ip()).await
        {
            buffer = vec![0; 64 << 10];
            outside = Some((socket, place));
        }
        if let Some((socket, _)) = &outside {
            // A failed send is a lost datagram.
            let _ = socket.send_to(&letter.bytes, letter.to).await;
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
