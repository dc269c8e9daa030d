//! Answers DNS queries from the tables that also serve guests' address lookups.
//!
//! - [`zone`] finds all records of a name, whatever the query's type.
//! - [`message`] parses queries and encodes responses.
//! - [`upstream`] forwards a query to the host's name servers.
//!
//! The caller provides the transport, and decides what [`Outside`] names get.

mod message;
pub(crate) mod upstream;
mod zone;

use crate::table::ServiceTable;
use crate::topology::Topology;
use message::{Message, Question, Sections};
use rand::seq::SliceRandom;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use zone::{Lookup, RecordData};

pub(crate) use message::Transport;

/// How long a client may take to send a query, and to read the response.
const CLIENT_WAIT: Duration = Duration::from_secs(10);
/// How many aliases are followed from one to the next.
const ALIASES_MAX: usize = 4;

/// Resolves the names outside the cluster's zones.
pub(crate) trait Outside: Sync {
    /// If `false`, only the targets of ExternalName Services are resolved, and other queries are refused.
    const RECURSES: bool;

    /// The addresses of `name`, or none if it does not exist. `asked` is the query's name, of which `name` may be the alias.
    fn addresses(
        &self,
        asked: &str,
        name: &str,
    ) -> impl Future<Output = io::Result<Vec<IpAddr>>> + Send;

    /// Another server's response to a query for other records than addresses.
    fn forward(
        &self,
        _query: &[u8],
        _transport: Transport,
    ) -> impl Future<Output = io::Result<Vec<u8>>> + Send {
        std::future::ready(Err(io::ErrorKind::Unsupported.into()))
    }
}

/// A DNS server without a socket.
pub(crate) struct NameServer<O> {
    pub(crate) table: Arc<ServiceTable>,
    pub(crate) topology: Arc<Topology>,
    /// The address at which its clients reach it.
    pub(crate) address: IpAddr,
    pub(crate) outside: O,
}

impl<O: Outside> NameServer<O> {
    /// Serves queries on a TCP connection, one after another (RFC 7766).
    pub(crate) async fn converse(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> io::Result<()> {
        loop {
            let query = timeout(CLIENT_WAIT, message::receive(&mut stream)).await??;
            let Some(response) = self.answer(&query, Transport::Tcp).await else {
                return Ok(());
            };
            timeout(CLIENT_WAIT, message::send(&mut stream, &response)).await??;
        }
    }

    /// The response to a message, if it gets one.
    pub(crate) async fn answer(&self, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let question = match message::read(bytes) {
            Message::Question(question) => question,
            Message::Bad(answer) => return Some(answer),
            Message::Noise => return None,
        };
        let response = self.respond(&question, bytes, transport).await;
        Some(response.unwrap_or_else(|_| question.fail()))
    }

    async fn respond(
        &self,
        question: &Question<'_>,
        bytes: &[u8],
        transport: Transport,
    ) -> io::Result<Vec<u8>> {
        let mut answer = Sections::default();
        let (found, more) = match self.look(&question.name) {
            Lookup::Records(records, more) => (Some(records), more),
            Lookup::NxDomain => (None, Vec::new()),
            Lookup::OtherZone if !O::RECURSES => return Ok(question.refuse()),
            Lookup::OtherZone if !question.wants_addresses() => {
                return self.outside.forward(bytes, transport).await;
            }
            Lookup::OtherZone => {
                let found = self.addresses(question, &question.name).await?;
                (Some(found).filter(|found| !found.is_empty()), Vec::new())
            }
        };
        answer.nxdomain = found.is_none();
        let wanted = found.into_iter().flatten();
        let wanted = wanted.filter(|says| question.wants(says));
        answer.records = wanted.map(|says| (None, says)).collect();
        // Shuffled, because clients use the first address.
        answer.records.shuffle(&mut rand::rng());
        if !answer.records.is_empty() {
            answer.more = more;
        }
        self.follow(question, &mut answer).await?;
        Ok(question.write(&answer, transport == Transport::Udp))
    }

    fn look(&self, name: &str) -> Lookup {
        let ours = |ip| self.topology.is_service(ip) || self.topology.is_pod(ip);
        zone::look(&self.table, self.address, ours, name)
    }

    async fn addresses(&self, question: &Question<'_>, name: &str) -> io::Result<Vec<RecordData>> {
        let found = self.outside.addresses(&question.name, name).await?;
        Ok(found.into_iter().map(RecordData::Address).collect())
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
                    self.addresses(question, &alias).await?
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
}
