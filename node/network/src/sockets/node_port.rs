//! UDP node ports.
//!
//! A client keeps its endpoint while it is active, and gets its replies from the port that it sent
//! to.

use super::replies::{IDLE_MAX, TIDY_EVERY};
use super::router::SocketRouter;
use crate::netpolicy::Peer;
use crate::table::{Endpoint, Scope, Service, Tried, Use};
use ahash::AHashMap;
use bytes::Bytes;
use euston_shares::{Permit, Tenant};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Bytes of the largest datagram.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// Clients of all ports whose endpoints are remembered; others may get a new one with each datagram.
pub(super) const CLIENTS_MAX: usize = 65_536;
/// The most clients with endpoints outside the cluster. Each needs a host socket and a datagram
/// buffer.
const EXTERNAL_MAX: usize = 256;
/// Datagrams that wait for the link to another node; then new ones are dropped.
const WAITING_MAX: usize = 64;
/// The pause after an error, which avoids a busy loop.
const PAUSE: Duration = Duration::from_millis(100);

/// A datagram for another node: Service, sender, source address, destination pod and payload.
type Datagram = (Tenant, Peer, SocketAddr, SocketAddr, Bytes);

/// The state of a client.
struct Client {
    endpoint: Arc<Endpoint>,
    last: Instant,
    /// The socket to an endpoint that is not a pod. It closes after a long time without replies.
    external: Weak<UdpSocket>,
    _permit: Permit,
}

/// A node port that is being served.
struct Port {
    router: Arc<SocketRouter>,
    socket: Arc<UdpSocket>,
    clients: AHashMap<SocketAddr, Client>,
    /// Has one more reference for each socket to an external endpoint.
    externals: Arc<()>,
    /// To the tasks that send to other nodes.
    nodes: AHashMap<Arc<str>, mpsc::Sender<Datagram>>,
}

impl SocketRouter {
    /// Serves a node port for datagrams, until the future is dropped.
    pub(crate) async fn serve_datagrams(self: Arc<Self>, socket: UdpSocket, at: SocketAddr) {
        let mut port = Port {
            router: self,
            socket: Arc::new(socket),
            clients: AHashMap::new(),
            externals: Arc::default(),
            nodes: AHashMap::new(),
        };
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        let mut tidy = tokio::time::interval(10 * TIDY_EVERY);
        tidy.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let received = tokio::select! {
                received = port.socket.recv_from(&mut buffer) => received,
                _ = tidy.tick(), if !port.clients.is_empty() => {
                    port.clients.retain(|_, client| client.last.elapsed() <= IDLE_MAX);
                    continue;
                }
            };
            // Errors here are caused by earlier sends.
            let Ok((length, from)) = received else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            let bytes = Bytes::copy_from_slice(&buffer[..length]);
            if let Some((service, index)) = port.router.table.at(at, Use::Datagrams)
                && service.def.admits(from.ip())
            {
                port.pass(&service, index, from, bytes).await;
            }
        }
    }
}

impl Port {
    async fn pass(&mut self, service: &Service, index: usize, from: SocketAddr, bytes: Bytes) {
        let Some(endpoint) = self.endpoint(service, index, from) else {
            // No endpoint: drop the datagram.
            return;
        };
        let to = endpoint.addr;
        let sender = Peer::Address(from.ip());
        if !self.router.topology.is_pod(to.ip()) {
            if let Ok(external) = self.external(service, from, to).await {
                let _ = external.send(&bytes).await;
            }
            return;
        }
        let Some(node) = self.router.topology.node_of(to.ip()) else {
            return;
        };
        let path = Arc::downgrade(&self.socket);
        self.router
            .local
            .replies
            .note((to, from), path, || service.tenant(), Instant::now());
        match *node == *self.router.topology.node_name() {
            true => self.router.local.take_datagram(&sender, from, to, bytes),
            // Dropped if the queue is full.
            false => {
                drop(
                    self.queue_to(&node)
                        .try_send((service.tenant(), sender, from, to, bytes)),
                )
            }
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
        let client_ip = Some(from.ip());
        let endpoint = service.pick(Some(index), Scope::External, client_ip, &Tried::default())?;
        self.clients.remove(&from);
        if let Some(permit) = self.router.udp_clients.try_acquire(&service.tenant(), 1) {
            let client = Client {
                endpoint: endpoint.clone(),
                last: now,
                external: Weak::new(),
                _permit: permit,
            };
            self.clients.insert(from, client);
        }
        Some(endpoint)
    }

    /// The socket that connects a client to an endpoint that is not a pod.
    async fn external(
        &mut self,
        service: &Service,
        from: SocketAddr,
        to: SocketAddr,
    ) -> io::Result<Arc<UdpSocket>> {
        let full = || io::Error::from(io::ErrorKind::QuotaExceeded);
        let known = self.clients.get(&from).ok_or_else(full)?;
        if let Some(socket) = known.external.upgrade() {
            return Ok(socket);
        }
        if Arc::strong_count(&self.externals) > EXTERNAL_MAX {
            return Err(full());
        }
        let permits = (
            self.externals.clone(),
            self.router.host.socket(&service.tenant())?,
        );
        let socket = super::datagrams::open(to.ip()).await?;
        socket.connect(to).await?;
        let socket = Arc::new(socket);
        if let Some(client) = self.clients.get_mut(&from) {
            client.external = Arc::downgrade(&socket);
        }
        let (external, port) = (socket.clone(), Arc::downgrade(&self.socket));
        self.router.relay.spawn(async move {
            let _permits = permits;
            let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
            while let Ok(Ok(length)) = timeout(IDLE_MAX, external.recv(&mut buffer)).await {
                let Some(port) = port.upgrade() else { return };
                let _ = port.send_to(&buffer[..length], from).await;
            }
        });
        Ok(socket)
    }

    /// The queue to another node. Each has its own task, so that an unresponsive node blocks no
    /// other.
    fn queue_to(&mut self, node: &Arc<str>) -> &mpsc::Sender<Datagram> {
        let router = &self.router;
        self.nodes.entry(node.clone()).or_insert_with(|| {
            let (sender, mut datagrams) = mpsc::channel::<Datagram>(WAITING_MAX);
            let (me, node) = (router.clone(), node.clone());
            router.relay.spawn(async move {
                while let Some((tenant, sender, from, to, bytes)) = datagrams.recv().await {
                    // Datagrams to an unreachable node are dropped.
                    let _ = me
                        .links
                        .send_datagram(&node, &tenant, (&sender, from), to, bytes)
                        .await;
                }
            });
            sender
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[tokio::test]
    async fn the_clients_of_one_port_leave_entries_and_sockets_for_another() {
        let router = Arc::new(SocketRouter {
            udp_clients: euston_shares::Pool::new(16),
            ..SocketRouter::for_tests()
        });
        let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let (backend, mut ports) = (socket.local_addr().unwrap(), Vec::new());
        for (namespace, expect) in [("greedy", (12, 6)), ("quiet", (3, 1))] {
            let meta = json!({"namespace": namespace, "name": "dns", "labels": {"kubernetes.io/service-name": "dns"}});
            let udp = json!([{"port": backend.port(), "protocol": "UDP"}]);
            let service =
                json!({"metadata": meta, "spec": {"clusterIP": "10.96.0.7", "ports": udp}});
            let slice = json!({"metadata": meta, "addressType": "IPv4", "ports": udp, "endpoints": [{"addresses": [backend.ip()]}]});
            router.table.apply_service(&from_value(service).unwrap());
            router.table.apply_slice(&from_value(slice).unwrap());
            let service = router.table.by_name(namespace, "dns").unwrap();
            let mut port = Port {
                router: router.clone(),
                socket: socket.clone(),
                clients: AHashMap::new(),
                externals: Arc::default(),
                nodes: AHashMap::new(),
            };
            for client in 1..20 {
                port.pass(
                    &service,
                    0,
                    SocketAddr::new(backend.ip(), client),
                    Bytes::new(),
                )
                .await;
            }
            assert_eq!(
                (port.clients.len(), Arc::strong_count(&port.externals) - 1),
                expect
            );
            ports.push(port);
        }
    }
}
