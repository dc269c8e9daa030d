//! Serves DNS over UDP and TCP.

use super::message::{self, Message, Question, Sections};
use super::zone::{self, Lookup, RecordData};
use crate::podnet::PodNet;
use crate::server::{ConnectionLimit, accept};
use crate::table::ServiceTable;
use crate::topology::Topology;
use euston_shares::{Pool, Tenant};
use futures::future::Abortable;
use rand::seq::SliceRandom;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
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
/// How long a client may take to send a query, and to read the response.
const CLIENT_WAIT: Duration = Duration::from_secs(10);
/// Concurrent lookups of the targets of ExternalName Services. Each takes a thread of the host.
const OUTSIDE_MAX: usize = 32;
/// The timeout of such a lookup. Clients retry after five seconds.
const OUTSIDE_WAIT: Duration = Duration::from_secs(4);
/// How many aliases are followed from one to the next.
const ALIASES_MAX: usize = 4;
/// The pause after an error such as "too many open files", which avoids a busy loop.
const PAUSE: Duration = Duration::from_millis(100);

/// A DNS server for the names of the cluster.
pub struct Dns {
    udp: Arc<UdpSocket>,
    tcp: TcpListener,
    names: Arc<Names>,
    net: Arc<PodNet>,
}

/// The state for resolving queries.
struct Names {
    table: Arc<ServiceTable>,
    topology: Arc<Topology>,
    address: IpAddr,
    outside: Pool,
}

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
                outside: Pool::new(OUTSIDE_MAX),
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
            if let Some(answer) = names.answer(&bytes, true).await {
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
        let names = names.clone();
        clients.spawn(async move {
            // An error means that the client has disconnected.
            let _ = Abortable::new(names.converse(stream), evicted).await;
            drop(permit);
        });
    }
}

impl Names {
    /// Serves queries on a TCP connection, one after another (RFC 7766).
    async fn converse(&self, mut stream: TcpStream) -> io::Result<()> {
        let _ = stream.set_nodelay(true);
        loop {
            let question = async {
                let length = stream.read_u16().await?;
                let mut bytes = vec![0; usize::from(length)];
                stream.read_exact(&mut bytes).await?;
                Ok::<_, io::Error>(bytes)
            };
            let question = timeout(CLIENT_WAIT, question).await??;
            let Some(answer) = self.answer(&question, false).await else {
                return Ok(());
            };
            let Ok(length) = u16::try_from(answer.len()) else {
                return Ok(());
            };
            let mut bytes = Vec::with_capacity(answer.len() + 2);
            bytes.extend_from_slice(&length.to_be_bytes());
            bytes.extend_from_slice(&answer);
            timeout(CLIENT_WAIT, stream.write_all(&bytes)).await??;
        }
    }

    /// The response to a message, if it gets one.
    async fn answer(&self, bytes: &[u8], datagram: bool) -> Option<Vec<u8>> {
        let question = match message::read(bytes) {
            Message::Question(question) => question,
            Message::Bad(answer) => return Some(answer),
            Message::Noise => return None,
        };
        let mut answer = match self.look(&question.name) {
            Lookup::Records(records, more) => {
                let mut records: Vec<_> = records.into_iter().map(|says| (None, says)).collect();
                records.retain(|(_, says)| question.wants(says));
                // Shuffled, because clients use the first address.
                records.shuffle(&mut rand::rng());
                Sections {
                    more: more.into_iter().filter(|_| !records.is_empty()).collect(),
                    records,
                    nxdomain: false,
                }
            }
            Lookup::NxDomain => Sections {
                nxdomain: true,
                ..Sections::default()
            },
            Lookup::OtherZone => return Some(question.refuse()),
        };
        match self.follow(&question, &mut answer).await {
            Ok(()) => Some(question.write(&answer, datagram)),
            Err(_) => Some(question.fail()),
        }
    }

    fn look(&self, name: &str) -> Lookup {
        let ours = |ip| self.topology.is_service(ip) || self.topology.is_pod(ip);
        zone::look(&self.table, self.address, ours, name)
    }

    /// Follows CNAME records, because stub resolvers do not.
    async fn follow(&self, question: &Question<'_>, answer: &mut Sections) -> io::Result<()> {
        for _ in 0..ALIASES_MAX {
            let Some((_, RecordData::Alias(alias))) = answer.records.last() else {
                return Ok(());
            };
            let alias = alias.clone();
            let mut owners = answer.records.iter().map(|(name, _)| name.as_ref());
            if alias == question.name || owners.any(|name| name == Some(&alias)) {
                // A CNAME loop; all its records are already in the response.
                return Ok(());
            }
            let says = match self.look(&alias) {
                Lookup::Records(records, _) => records,
                Lookup::NxDomain => {
                    answer.nxdomain = true;
                    return Ok(());
                }
                Lookup::OtherZone if question.wants_addresses() => {
                    // The question is for `SERVICE.NAMESPACE.svc`.
                    let namespace = question.name.split('.').nth(1).unwrap_or_default();
                    let found = self.outside(namespace, &alias).await?;
                    found.into_iter().map(RecordData::Address).collect()
                }
                Lookup::OtherZone => return Ok(()),
            };
            let before = answer.records.len();
            let says = says.into_iter().filter(|says| question.wants(says));
            let records = says.map(|says| (Some(alias.clone()), says));
            answer.records.extend(records);
            if answer.records.len() == before {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Resolves a name with the host's resolver. Empty if the name has no address.
    async fn outside(&self, namespace: &str, name: &str) -> io::Result<Vec<IpAddr>> {
        let place = self
            .outside
            .try_acquire(&Tenant::namespace(namespace.to_ascii_lowercase()), 1);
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
    use crate::topology::PodNetConfig;

    #[tokio::test]
    async fn the_external_names_of_one_namespace_leave_lookups_for_another() {
        let config = PodNetConfig {
            node_name: "n1".into(),
            cluster_cidr: "10.128.0.0/9".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        };
        let names = Names {
            table: Arc::new(ServiceTable::new("n1")),
            topology: Arc::new(Topology::new(config)),
            address: [127, 0, 0, 1].into(),
            outside: Pool::new(8),
        };
        let lookups = ["greedy"; 8]
            .into_iter()
            .chain(["quiet"])
            .map(|namespace| names.outside(namespace, "127.0.0.1"));
        let results = futures::future::join_all(lookups).await;
        assert!(results[7].is_err() && results[8].is_ok(), "{results:?}");
    }
}
