//! The DNS port: datagrams and connections.

use super::message::{self, Answer, Message, Question};
use super::zone::{self, Found, Says};
use crate::PodNet;
use crate::accept::ConnectionLimit;
use rand::seq::SliceRandom;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Bytes of a datagram that are read. Questions have some hundred at most.
const QUESTION_BYTES_MAX: usize = 4096;
/// Datagrams that are being answered at one time; others are dropped, and asked again. Nearly all take microseconds, and
/// those that wait for the host's resolver have a bound of their own.
const ANSWERS_MAX: usize = 1024;
/// Connections at one time; more wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 256;
/// How long a client may take for a question, and to read its answer.
const CLIENT_WAIT: Duration = Duration::from_secs(10);
/// Names outside, of Services that stand for one, that are looked up at one time. Each takes a thread of the host.
const OUTSIDE_MAX: usize = 32;
/// How long that may take: clients ask again after five seconds.
const OUTSIDE_WAIT: Duration = Duration::from_secs(4);
/// How many aliases are followed from one to the next.
const ALIASES_MAX: usize = 4;
/// How long a port rests after an error such as "too many open files", instead of spinning.
const PAUSE: Duration = Duration::from_millis(100);

/// A DNS server for the names of the cluster.
pub struct Dns {
    udp: Arc<UdpSocket>,
    tcp: TcpListener,
    names: Arc<Names>,
}

/// What answers are made from.
struct Names {
    net: Arc<PodNet>,
    address: IpAddr,
    outside: Arc<Semaphore>,
}

impl Dns {
    /// Takes the port, for datagrams and connections.
    ///
    /// # Errors
    /// When it cannot be had, with its address.
    pub async fn open(at: SocketAddr, net: Arc<PodNet>) -> io::Result<Self> {
        let failed = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot serve DNS on {at}: {error}"))
        };
        let tcp = TcpListener::bind(at).await.map_err(failed)?;
        // The same port, also where any would do.
        let at = tcp.local_addr().map_err(failed)?;
        let udp = UdpSocket::bind(at).await.map_err(failed)?;
        Ok(Self {
            udp: Arc::new(udp),
            tcp,
            names: Arc::new(Names {
                net,
                address: at.ip(),
                outside: Arc::new(Semaphore::new(OUTSIDE_MAX)),
            }),
        })
    }

    /// Where it listens.
    ///
    /// # Errors
    /// What the system says.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    /// Answers until it is told to stop.
    pub async fn serve(self, stop: CancellationToken) {
        let both = async {
            tokio::join!(
                datagrams(self.udp, self.names.clone()),
                connections(self.tcp, self.names),
            )
        };
        tokio::select! {
            _ = both => {}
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
                // Lost, as on any network.
                let _ = socket.send_to(&answer, client).await;
            }
        });
    }
}

async fn connections(listener: TcpListener, names: Arc<Names>) {
    let limit = ConnectionLimit::new(CONNECTIONS_MAX);
    let mut clients = JoinSet::new();
    loop {
        let (stream, _, permit) = limit.accept(&listener).await;
        while clients.try_join_next().is_some() {}
        let names = names.clone();
        clients.spawn(async move {
            // An error means that the client has disconnected.
            let _ = names.converse(stream).await;
            drop(permit);
        });
    }
}

impl Names {
    /// Answers one question after another (RFC 7766).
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

    /// The answer to a message, if it gets one.
    async fn answer(&self, bytes: &[u8], datagram: bool) -> Option<Vec<u8>> {
        let question = match message::read(bytes) {
            Message::Question(question) => question,
            Message::Bad(answer) => return Some(answer),
            Message::Noise => return None,
        };
        let mut answer = match self.look(&question.name) {
            Found::Known(records, more) => {
                let mut records: Vec<_> = records.into_iter().map(|says| (None, says)).collect();
                records.retain(|(_, says)| question.wants(says));
                // Clients take the first.
                records.shuffle(&mut rand::rng());
                Answer {
                    more: more.into_iter().filter(|_| !records.is_empty()).collect(),
                    records,
                    nobody: false,
                }
            }
            Found::Nobody => Answer {
                nobody: true,
                ..Answer::default()
            },
            Found::Elsewhere => return Some(question.refuse()),
        };
        match self.follow(&question, &mut answer).await {
            Ok(()) => Some(question.write(&answer, datagram)),
            Err(_) => Some(question.fail()),
        }
    }

    fn look(&self, name: &str) -> Found {
        let ours = |ip| self.net.is_service(ip) || self.net.is_pod(ip);
        zone::look(self.net.table(), self.address, ours, name)
    }

    /// Adds what an alias stands for: resolvers of programs do not look for it themselves.
    async fn follow(&self, question: &Question<'_>, answer: &mut Answer) -> io::Result<()> {
        for _ in 0..ALIASES_MAX {
            let Some((_, Says::Alias(alias))) = answer.records.last() else {
                return Ok(());
            };
            let alias = alias.clone();
            let mut owners = answer.records.iter().map(|(name, _)| name.as_ref());
            if alias == question.name || owners.any(|name| name == Some(&alias)) {
                // It leads back to where it came from. All of it has been said.
                return Ok(());
            }
            let says = match self.look(&alias) {
                Found::Known(records, _) => records,
                Found::Nobody => {
                    answer.nobody = true;
                    return Ok(());
                }
                Found::Elsewhere if question.wants_addresses() => {
                    let found = self.outside(&alias).await?;
                    found.into_iter().map(Says::Address).collect()
                }
                Found::Elsewhere => return Ok(()),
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

    /// What the host's resolver knows of a name; none where that has no address.
    async fn outside(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let place = self.outside.clone().try_acquire_owned();
        let place = place.map_err(|_| io::Error::from(io::ErrorKind::QuotaExceeded))?;
        let name = name.to_owned();
        // The host's resolver cannot be told to stop, so the place is taken until it answers.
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
