//! Opens and closes the sockets of Gateways' listeners, beside the standard ones.

use super::certs::Certificates;
use super::listen::{Port, Shared};
use crate::listeners::SocketKey;
use euston_gateway::model::Socket;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The further sockets of a node's gateway.
#[doc(hidden)]
pub struct Sockets {
    shared: Arc<Shared>,
    /// The node's own.
    addresses: Vec<IpAddr>,
    /// That of the standard sockets.
    runtime: Handle,
    open: BTreeMap<(Socket, SocketAddr), CancellationToken>,
}

impl Sockets {
    pub(super) fn new(shared: Arc<Shared>, addresses: Vec<IpAddr>, runtime: Handle) -> Self {
        let open = BTreeMap::new();
        Self {
            shared,
            addresses,
            runtime,
            open,
        }
    }

    /// Listens on exactly these, and returns the error of each that cannot be opened. An open one keeps its certificates.
    pub async fn listen(
        &mut self,
        wanted: &BTreeMap<Socket, Arc<Certificates>>,
    ) -> BTreeMap<Socket, io::Error> {
        let (listeners, mut errors) = (self.shared.net.listeners(), BTreeMap::new());
        if listeners.is_handed_over() {
            return errors;
        }
        self.open.retain(|(socket, address), close| {
            let is_wanted = wanted.contains_key(socket);
            if !is_wanted {
                close.cancel();
                listeners.close(SocketKey {
                    address: *address,
                    is_udp: false,
                });
            }
            is_wanted
        });
        for (socket, certificates) in wanted {
            let own = socket.address.map(|address| vec![address]);
            for address in own.unwrap_or_else(|| self.addresses.clone()) {
                let key = (*socket, SocketAddr::new(address, socket.port));
                if !self.open.contains_key(&key) {
                    match self.open(key, certificates.clone()).await {
                        Ok(close) => drop(self.open.insert(key, close)),
                        Err(error) => drop(errors.insert(*socket, error)),
                    }
                }
            }
        }
        errors
    }

    async fn open(
        &self,
        (socket, at): (Socket, SocketAddr),
        certificates: Arc<Certificates>,
    ) -> io::Result<CancellationToken> {
        let (shared, close) = (self.shared.clone(), self.shared.stop.child_token());
        let port = Port::new(socket, certificates, close.clone())?;
        // A socket belongs to the runtime that binds it.
        let opening = self.runtime.spawn(async move {
            let listener = shared.net.listeners().tcp(at).await?;
            shared.spawn(vec![listener], port);
            Ok(close)
        });
        opening.await.map_err(io::Error::other)?
    }
}
