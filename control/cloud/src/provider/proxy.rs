//! The load balancers of the local provider: TCP proxies in the leader's process.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::{Error, LoadBalancer};

/// Connections of one port. Further ones wait in the listen queue.
const CONNECTIONS_MAX: usize = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// After `accept` failed, which mostly means that file descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

type Backends = Arc<Mutex<Arc<[SocketAddr]>>>;
type Listeners = HashMap<SocketAddr, (Backends, AbortOnDropHandle<()>)>;

/// The listeners of each load balancer.
#[derive(Default)]
pub(super) struct Proxies(Mutex<HashMap<String, Listeners>>);

impl Proxies {
    /// Serves exactly the balancer's ports at `address`.
    pub(super) fn ensure(&self, balancer: &LoadBalancer, address: IpAddr) -> Result<(), Error> {
        if balancer.ports.iter().any(|port| port.protocol != "TCP") {
            return Err(Error::invalid("the local provider balances only TCP"));
        }
        if let Some(key) = balancer.restrictions.first() {
            self.remove(&balancer.name);
            return Err(Error::invalid(format!(
                "the local provider cannot enforce the annotation {key}"
            )));
        }
        let mut all = self.0.lock();
        let listeners = all.entry(balancer.name.clone()).or_default();
        listeners.retain(|at, _| {
            at.ip() == address && balancer.ports.iter().any(|p| p.port == at.port())
        });
        for port in &balancer.ports {
            let nodes = balancer
                .nodes
                .iter()
                .filter_map(|node| node.address.parse().ok());
            let backends: Arc<[_]> = nodes
                .map(|ip| SocketAddr::new(ip, port.node_port))
                .collect();
            let at = SocketAddr::new(address, port.port);
            if let Some((current, _)) = listeners.get(&at) {
                *current.lock() = backends;
                continue;
            }
            let listener =
                listen(at).map_err(|e| Error::transient(format!("cannot listen on {at}: {e}")))?;
            let backends = Arc::new(Mutex::new(backends));
            let task = AbortOnDropHandle::new(tokio::spawn(serve(listener, backends.clone())));
            listeners.insert(at, (backends, task));
        }
        Ok(())
    }

    pub(super) fn remove(&self, name: &str) {
        self.0.lock().remove(name);
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

async fn serve(listener: TcpListener, backends: Backends) {
    let mut connections = JoinSet::new();
    let mut turn = 0_usize;
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                let Ok((client, from)) = accepted else {
                    tokio::time::sleep(ACCEPT_RETRY).await;
                    continue;
                };
                turn = turn.wrapping_add(1);
                let backends = backends.lock().clone();
                connections.spawn(forward(client, from.ip(), backends, turn));
            }
        }
    }
}

/// Tries each backend once, starting with the one whose turn it is.
async fn forward(mut client: TcpStream, from: IpAddr, backends: Arc<[SocketAddr]>, turn: usize) {
    let (later, first) = backends.split_at(turn % backends.len().max(1));
    for backend in first.iter().chain(later) {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect(from, *backend)).await;
        if let Ok(Ok(mut server)) = connected {
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            return;
        }
    }
}

/// Connects from the client's address, so that the nodes can enforce the Service's source ranges.
async fn connect(client: IpAddr, backend: SocketAddr) -> std::io::Result<TcpStream> {
    // That is the default source, and binding it would reserve a port for each connection.
    if client == Ipv4Addr::LOCALHOST || !client.is_ipv4() {
        return TcpStream::connect(backend).await;
    }
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(client, 0))?;
    socket.connect(backend).await
}
