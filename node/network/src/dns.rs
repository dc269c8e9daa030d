//! An optional DNS server on the node's address, which resolves cluster names for programs outside pods.
//!
//! Queries for other names are refused, so resolvers try their next server. They are not forwarded:
//! the host's resolver does that better, and may itself query this server.

use crate::name_server::{NameServer, Outside, Transport};
use crate::podnet::PodNet;
use crate::server::{ConnectionLimit, accept};
use euston_shares::{Pool, Tenant};
use futures::future::Abortable;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The read buffer for a datagram. Queries have a few hundred bytes at most.
const QUESTION_BYTES_MAX: usize = 4096;
/// UDP queries that are handled concurrently; others are dropped, and clients retry. Nearly all
/// take microseconds, and those that wait for the host's resolver have their own limit.
const ANSWERS_MAX: usize = 1024;
/// Connections at one time; a further one replaces the oldest.
const CONNECTIONS_MAX: usize = 256;
/// Concurrent lookups of the targets of ExternalName Services. Each takes a thread of the host.
const OUTSIDE_MAX: usize = 32;
/// The timeout of such a lookup. Clients retry after five seconds.
const OUTSIDE_WAIT: Duration = Duration::from_secs(4);
/// The pause after an error such as "too many open files", which avoids a busy loop.
const PAUSE: Duration = Duration::from_millis(100);

/// A DNS server for the names of the cluster.
pub struct Dns {
    udp: Arc<UdpSocket>,
    tcp: TcpListener,
    names: Arc<Names>,
    net: Arc<PodNet>,
}

type Names = NameServer<AliasTargets>;

/// Resolves the targets of ExternalName Services with the host's resolver.
struct AliasTargets(Pool);

impl Dns {
    /// Binds the port for UDP and TCP.
    ///
    /// # Errors
    /// Binding fails. The message names the address.
    pub async fn open(at: SocketAddr, net: Arc<PodNet>) -> io::Result<Self> {
        let failed = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot serve DNS on {at}: {error}"))
        };
        let tcp = net.listeners().tcp(at).await.map_err(failed)?;
        // UDP uses the same port as TCP, also if port 0 was requested.
        let at = tcp.local_addr().map_err(failed)?;
        let udp = net.listeners().udp(at).await.map_err(failed)?;
        Ok(Self {
            udp: Arc::new(udp),
            tcp,
            names: Arc::new(Names {
                table: net.table().clone(),
                topology: net.topology().clone(),
                address: at.ip(),
                outside: AliasTargets(Pool::new(OUTSIDE_MAX)),
            }),
            net,
        })
    }

    /// The bound address.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    /// Serves until `stop` is cancelled.
    pub async fn serve(self, stop: CancellationToken) {
        let limit = ConnectionLimit::new(CONNECTIONS_MAX, self.net.host());
        let both = async {
            tokio::join!(
                datagrams(self.udp, self.names.clone()),
                connections(self.tcp, self.names, limit),
            )
        };
        tokio::select! {
            () = self.net.listeners().serve(both) => {}
            () = stop.cancelled() => {}
        }
    }
}

async fn datagrams(socket: Arc<UdpSocket>, names: Arc<Names>) {
    let mut buffer = vec![0; QUESTION_BYTES_MAX];
    let mut answers = JoinSet::new();
    loop {
        while answers.try_join_next().is_some() {}
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(came) => came,
            Err(_) => {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        if answers.len() >= ANSWERS_MAX {
            continue;
        }
        let (socket, names) = (socket.clone(), names.clone());
        let bytes = buffer[..length].to_vec();
        answers.spawn(async move {
            if let Some(answer) = names.answer(&bytes, Transport::Udp).await {
                // A failed send is a lost datagram.
                let _ = socket.send_to(&answer, client).await;
            }
        });
    }
}

async fn connections(listener: TcpListener, names: Arc<Names>, limit: Arc<ConnectionLimit>) {
    let mut clients = JoinSet::new();
    loop {
        let (stream, _) = accept(&listener).await;
        let (permit, evicted) = limit.admit(None).await;
        while clients.try_join_next().is_some() {}
        let _ = stream.set_nodelay(true);
        let names = names.clone();
        clients.spawn(async move {
            // An error means that the client has disconnected.
            let _ = Abortable::new(names.converse(stream), evicted).await;
            drop(permit);
        });
    }
}

impl Outside for AliasTargets {
    const RECURSES: bool = false;

    async fn addresses(&self, asked: &str, name: &str) -> io::Result<Vec<IpAddr>> {
        // The query is for `SERVICE.NAMESPACE.svc`.
        let namespace = asked.split('.').nth(1).unwrap_or_default();
        let place = self
            .0
            .try_acquire(&Tenant::namespace(namespace.to_owned()), 1);
        let place = place.ok_or(io::ErrorKind::QuotaExceeded)?;
        let name = name.to_owned();
        // The lookup cannot be cancelled, so it holds the permit until it returns.
        let asking = tokio::spawn(async move {
            let found = tokio::net::lookup_host((name, 0)).await;
            drop(place);
            found.map(|all| all.map(|one| one.ip().to_canonical()).collect::<Vec<_>>())
        });
        let found = timeout(OUTSIDE_WAIT, asking).await?;
        let mut ips = found.map_err(io::Error::other)?.unwrap_or_default();
        ips.sort_unstable();
        ips.dedup();
        Ok(ips)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_external_names_of_one_namespace_leave_lookups_for_another() {
        let targets = AliasTargets(Pool::new(8));
        let lookups = ["db.greedy.svc"; 8]
            .into_iter()
            .chain(["db.quiet.svc"])
            .map(|asked| targets.addresses(asked, "127.0.0.1"));
        let results = futures::future::join_all(lookups).await;
        assert!(results[7].is_err() && results[8].is_ok(), "{results:?}");
    }
}
