//! UDP node ports.
//!
//! A client keeps its endpoint while it is active, and gets its replies from the port that it sent
//! to.

use super::returns::{IDLE_MAX, Way};
use crate::PodNet;
use crate::netpolicy::Peer;
use crate::table::{Endpoint, Scope, Service, Tried, Use};
use ahash::AHashMap;
use bytes::Bytes;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Bytes of the largest datagram.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// Clients of one port whose endpoints are remembered; others may get a new one with each datagram.
const CLIENTS_MAX: usize = 16_384;
/// The most clients with endpoints outside the cluster. Each needs a host socket and a datagram
/// buffer.
const PROGRAMS_MAX: usize = 256;
/// Datagrams that wait for the link to another node; then new ones are dropped.
const WAITING_MAX: usize = 64;
/// The pause after an error, which avoids a busy loop.
const PAUSE: Duration = Duration::from_millis(100);

/// A datagram for another node: sender, source address, destination pod and payload.
type Letter = (Peer, SocketAddr, SocketAddr, Bytes);

/// What is known of a client.
struct Client {
    endpoint: Arc<Endpoint>,
    last: Instant,
    /// The socket to an endpoint that is not a pod. It closes after a long time without replies.
    program: Weak<UdpSocket>,
}

/// A node port that is being served.
struct Port {
    net: Arc<PodNet>,
    socket: Arc<UdpSocket>,
    clients: AHashMap<SocketAddr, Client>,
    /// To the tasks that send to other nodes.
    nodes: AHashMap<Arc<str>, mpsc::Sender<Letter>>,
}

impl PodNet {
    /// Serves a node port for datagrams, until the future is dropped.
    pub(crate) async fn serve_datagrams(self: Arc<Self>, socket: UdpSocket, at: SocketAddr) {
        let mut port = Port {
            net: self,
            socket: Arc::new(socket),
            clients: AHashMap::new(),
            nodes: AHashMap::new(),
        };
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            // Errors here are caused by earlier sends.
            let Ok((length, from)) = port.socket.recv_from(&mut buffer).await else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            let bytes = Bytes::copy_from_slice(&buffer[..length]);
            if let Some((service, index)) = port.net.table().at(at, Use::Datagrams)
                && service.def.admits(from.ip())
            {
                port.pass(&service, index, from, bytes).await;
            }
        }
    }

    /// Sends a pod's reply to an external client. Returns `false` if no such client has sent to the
    /// pod.
    pub(super) fn answer_outside(
        &self,
        who: &Peer,
        (pod, client): (SocketAddr, SocketAddr),
        bytes: &Bytes,
    ) -> bool {
        match self.sockets.returns.way((pod, client), Instant::now()) {
            None => return false,
            Some(Way::Port(socket)) => {
                if let Some(socket) = socket.upgrade() {
                    // Dropped if the socket's buffer is full.
                    let _ = socket.try_send_to(bytes, client);
                }
            }
            Some(Way::Link(link)) => {
                if let Some(link) = link.upgrade() {
                    link.send_datagram((who, pod), client, bytes.clone());
                }
            }
        }
        true
    }
}

impl Port {
    async fn pass(&mut self, service: &Service, index: usize, from: SocketAddr, bytes: Bytes) {
        let Some(endpoint) = self.endpoint(service, index, from) else {
            // No endpoint: drop the datagram.
            return;
        };
        let to = endpoint.addr;
        let who = Peer::Address(from.ip());
        if !self.net.is_pod(to.ip()) {
            if let Ok(program) = self.program(from, to).await {
                let _ = program.send(&bytes).await;
            }
            return;
        }
        let Some(node) = self.net.node_of(to.ip()) else {
            return;
        };
        let way = Way::Port(Arc::downgrade(&self.socket));
        let returns = &self.net.sockets.returns;
        returns.note((to, from), way, Instant::now());
        match *node == *self.net.node_name() {
            true => self.net.take_datagram(&who, from, to, bytes),
            // Dropped if the queue is full.
            false => drop(self.way_to(&node).try_send((who, from, to, bytes))),
        }
    }

    /// The endpoint of a client: the one that it had, if that is still there.
    fn endpoint(
        &mut self,
        service: &Service,
        index: usize,
        from: SocketAddr,
    ) -> Option<Arc<Endpoint>> {
        let now = Instant::now();
        let lives = |client: &Client| now.saturating_duration_since(client.last) <= IDLE_MAX;
        if let Some(client) = self.clients.get_mut(&from)
            && lives(client)
            && service.has_endpoint(index, client.endpoint.addr)
        {
            client.last = now;
            return Some(client.endpoint.clone());
        }
        let asks = Some(from.ip());
        let endpoint = service.pick(Some(index), Scope::External, asks, &Tried::default())?;
        if self.clients.len() >= CLIENTS_MAX {
            self.clients.retain(|_, client| lives(client));
        }
        if self.clients.len() < CLIENTS_MAX {
            let client = Client {
                endpoint: endpoint.clone(),
                last: now,
                program: Weak::new(),
            };
            self.clients.insert(from, client);
        }
        Some(endpoint)
    }

    /// The socket that connects a client to an endpoint that is not a pod.
    async fn program(&mut self, from: SocketAddr, to: SocketAddr) -> io::Result<Arc<UdpSocket>> {
        let full = || io::Error::from(io::ErrorKind::QuotaExceeded);
        let known = self.clients.get(&from).ok_or_else(full)?;
        if let Some(socket) = known.program.upgrade() {
            return Ok(socket);
        }
        let programs = self.clients.values();
        let open = programs.filter(|client| client.program.strong_count() > 0);
        if open.count() >= PROGRAMS_MAX {
            return Err(full());
        }
        let socket = super::datagrams::open(to.ip()).await?;
        socket.connect(to).await?;
        let socket = Arc::new(socket);
        if let Some(client) = self.clients.get_mut(&from) {
            client.program = Arc::downgrade(&socket);
        }
        let (program, port) = (socket.clone(), Arc::downgrade(&self.socket));
        self.net.sockets.spawn(async move {
            let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
            while let Ok(Ok(length)) = timeout(IDLE_MAX, program.recv(&mut buffer)).await {
                let Some(port) = port.upgrade() else { return };
                let _ = port.send_to(&buffer[..length], from).await;
            }
        });
        Ok(socket)
    }

    /// The queue to another node. Each has its own task, so that an unresponsive node blocks no
    /// other.
    fn way_to(&mut self, node: &Arc<str>) -> &mpsc::Sender<Letter> {
        let net = &self.net;
        self.nodes.entry(node.clone()).or_insert_with(|| {
            let (sender, mut letters) = mpsc::channel::<Letter>(WAITING_MAX);
            let (me, node) = (net.clone(), node.clone());
            net.sockets.spawn(async move {
                while let Some((who, from, to, bytes)) = letters.recv().await {
                    // Datagrams to an unreachable node are dropped.
                    let _ = me.datagram_over_link(&node, (&who, from), to, bytes).await;
                }
            });
            sender
        })
    }
}
