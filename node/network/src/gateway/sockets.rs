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

    /// Listens on exactly these, and returns the error of each that cannot be opened. Each has its certificates, which an open
    /// one keeps, and the creation time of its oldest Gateway. An older Service takes its port, so call this regularly.
    pub async fn listen(
        &mut self,
        wanted: &BTreeMap<Socket, (Arc<Certificates>, i64)>,
    ) -> BTreeMap<Socket, io::Error> {
        let (net, mut errors) = (&self.shared.net, BTreeMap::new());
        if net.listeners().is_handed_over() {
            return errors;
        }
        let shared = wanted.iter().filter(|(socket, _)| socket.address.is_none());
        net.table().set_listeners(
            shared
                .map(|(socket, (_, created))| (socket.port, *created))
                .collect(),
        );
        let is_free = |(socket, at): &(Socket, SocketAddr)| {
            socket.address.is_some() || net.table().is_for_listener(*at)
        };
        self.open.retain(|key, close| {
            let is_wanted = wanted.contains_key(&key.0) && is_free(key);
            if !is_wanted {
                close.cancel();
                net.listeners().close(SocketKey {
                    address: key.1,
                    is_udp: false,
                });
            }
            is_wanted
        });
        for (socket, (certificates, _)) in wanted {
            let own = socket.address.map(|address| vec![address]);
            for address in own.unwrap_or_else(|| self.addresses.clone()) {
                let key = (*socket, SocketAddr::new(address, socket.port));
                let opened = match is_free(&key) {
                    _ if self.open.contains_key(&key) => continue,
                    true => self.open(key, certificates.clone()).await,
                    false => Err(io::Error::other("an older Service has this port")),
                };
                match opened {
                    Ok(close) => drop(self.open.insert(key, close)),
                    Err(error) => drop(errors.insert(*socket, error)),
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
