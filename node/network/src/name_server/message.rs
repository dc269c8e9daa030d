//! Parses DNS queries and encodes responses.
//!
//! Every message gets a response or is ignored, as RFC 1035 and its successors specify. This module
//! has no state.

use super::zone::{RecordData, SERVER};
use crate::table::names::CLUSTER_DOMAIN;
use simple_dns::rdata::{A, AAAA, CNAME, NS, OPT, PTR, RData, SOA, SRV, TXT};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, RCODE, ResourceRecord, Result, SimpleDnsError,
    TYPE,
};
use std::io;
use std::net::IpAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size limit of a UDP response. Larger datagrams are fragmented, and then often lost.
const DATAGRAM_BYTES_MAX: u16 = 1232;
/// The limit for clients that advertise no size (RFC 1035, 4.2.1).
const PLAIN_BYTES_MAX: u16 = 512;
/// The size of a message header.
const HEAD_BYTES: usize = 12;
/// The smallest record: a two-byte name pointer, ten bytes for type, class, TTL and length, and an
/// IPv4 address.
const RECORD_BYTES_MIN: usize = 16;
/// Additional records that a query may have, such as EDNS options and a signature.
const EXTRAS_MAX: u16 = 4;
/// The TTL in seconds, as in CoreDNS. It is short because endpoints change.
const TTL: u32 = 5;

static AUTHORITY: RecordData = RecordData::Authority;

/// What carries a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// Reads a message from a TCP connection, where its length precedes it.
pub(super) async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

pub(super) async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let framed = [&length.to_be_bytes(), bytes].concat();
    stream.write_all(&framed).await
}

/// Whether `response` answers `query` with records, or says that there are none.
pub(super) fn resolves(response: &[u8], query: &[u8]) -> bool {
    response.first_chunk::<HEAD_BYTES>().is_some_and(|head| {
        let codes = [RCODE::NoError as u8, RCODE::NameError as u8];
        query.starts_with(&head[..2]) && head[2] & 0x80 != 0 && codes.contains(&(head[3] & 0x0f))
    })
}

/// A received message.
pub(super) enum Message<'a> {
    Question(Question<'a>),
    /// An invalid query, with the error response to send.
    Bad(Vec<u8>),
    /// Not a query. It is ignored, because two servers that replied to such messages would loop
    /// forever.
    Noise,
}

/// One question.
pub(super) struct Question<'a> {
    packet: Packet<'a>,
    /// In lower case, without a final dot.
    pub(super) name: String,
    kind: QTYPE,
    id: u16,
}

/// The content of a response.
#[derive(Debug, Default)]
pub(super) struct Sections {
    /// The answer records, each with its owner name unless that is the queried name.
    pub(super) records: Vec<(Option<String>, RecordData)>,
    /// The additional section: addresses of the hosts that the records name.
    pub(super) more: Vec<(String, IpAddr)>,
    /// There is no such name.
    pub(super) nxdomain: bool,
}

/// Parses a message.
pub(super) fn read(bytes: &[u8]) -> Message<'_> {
    let Some(head) = bytes.first_chunk::<HEAD_BYTES>() else {
        return Message::Noise;
    };
    if head[2] & 0x80 != 0 {
        return Message::Noise;
    }
    let bad = |code| Message::Bad(complaint(head, code));
    if head[2] & 0x78 != 0 {
        return bad(RCODE::NotImplemented);
    }
    let count = |at: usize| u16::from_be_bytes([head[at], head[at + 1]]);
    // Check the counts first, so that a client cannot make the server parse thousands of names.
    if (count(4), count(6), count(8)) != (1, 0, 0) || count(10) > EXTRAS_MAX {
        return bad(RCODE::FormatError);
    }
    let packet = match Packet::parse(bytes) {
        Ok(packet) => packet,
        Err(SimpleDnsError::InvalidQType(_)) => return bad(RCODE::NotImplemented),
        Err(SimpleDnsError::InvalidQClass(_) | SimpleDnsError::InvalidClass(_)) => {
            return bad(RCODE::Refused);
        }
        Err(_) => return bad(RCODE::FormatError),
    };
    let Some(question) = packet.questions.first() else {
        return bad(RCODE::FormatError);
    };
    let kind = question.qtype;
    let is_internet = matches!(question.qclass, QCLASS::CLASS(CLASS::IN) | QCLASS::ANY);
    // Zone transfers are refused.
    if !is_internet || matches!(kind, QTYPE::AXFR | QTYPE::IXFR) {
        return bad(RCODE::Refused);
    }
    Message::Question(Question {
        name: question.qname.to_string().to_ascii_lowercase(),
        kind,
        id: packet.id(),
        packet,
    })
}

/// An error response that has only a header.
fn complaint(head: &[u8; HEAD_BYTES], code: RCODE) -> Vec<u8> {
    let mut answer = vec![0; HEAD_BYTES];
    answer[..2].copy_from_slice(&head[..2]);
    answer[2] = 0x80 | (head[2] & 0x79);
    answer[3] = code as u8 & 0x0f;
    answer
}

impl Question<'_> {
    /// Whether the record matches the query's type. A CNAME matches every type.
    pub(super) fn wants(&self, says: &RecordData) -> bool {
        let kind = match says {
            RecordData::Alias(_) => return true,
            RecordData::Address(IpAddr::V4(_)) => TYPE::A,
            RecordData::Address(IpAddr::V6(_)) => TYPE::AAAA,
            RecordData::Port { .. } => TYPE::SRV,
            RecordData::Name(_) => TYPE::PTR,
            RecordData::Text(_) => TYPE::TXT,
            RecordData::Authority => TYPE::SOA,
            RecordData::Server => TYPE::NS,
        };
        self.kind == QTYPE::ANY || self.kind == QTYPE::TYPE(kind)
    }

    /// Whether it asks for addresses.
    pub(super) fn wants_addresses(&self) -> bool {
        let known = [QTYPE::TYPE(TYPE::A), QTYPE::TYPE(TYPE::AAAA), QTYPE::ANY];
        known.contains(&self.kind)
    }

    /// A REFUSED response, which sends the client to another server.
    pub(super) fn refuse(&self) -> Vec<u8> {
        self.only(RCODE::Refused)
    }

    /// A SERVFAIL response.
    pub(super) fn fail(&self) -> Vec<u8> {
        self.only(RCODE::ServerFailure)
    }

    fn only(&self, code: RCODE) -> Vec<u8> {
        let mut packet = self.reply();
        *packet.rcode_mut() = code;
        finish(&packet)
    }

    /// Encodes a response for UDP or TCP. Records that do not fit are omitted and the response is
    /// marked as truncated, so that clients retry over TCP.
    pub(super) fn write(&self, answer: &Sections, datagram: bool) -> Vec<u8> {
        let max = match self.packet.opt() {
            _ if !datagram => u16::MAX,
            Some(opt) => opt
                .udp_packet_size
                .clamp(PLAIN_BYTES_MAX, DATAGRAM_BYTES_MAX),
            None => PLAIN_BYTES_MAX,
        };
        let max = usize::from(max);
        let mut records = answer.records.len().min(max / RECORD_BYTES_MIN);
        let mut more = answer.more.len().min(max / RECORD_BYTES_MIN);
        loop {
            let bytes = match self.fill(answer, records, more) {
                Ok(packet) => finish(&packet),
                Err(_) => return self.fail(),
            };
            if bytes.len() <= max || records + more == 0 {
                return bytes;
            }
            // Estimate how many records fit from the excess size.
            let fewer = |count: usize| (count * max / bytes.len()).min(count.saturating_sub(1));
            match more {
                0 => records = fewer(records),
                _ => more = fewer(more),
            }
        }
    }

    fn fill<'a>(&'a self, answer: &'a Sections, records: usize, more: usize) -> Result<Packet<'a>> {
        let mut packet = self.reply();
        packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        if answer.nxdomain {
            *packet.rcode_mut() = RCODE::NameError;
        }
        if records < answer.records.len() {
            packet.set_flags(PacketFlag::TRUNCATION);
        }
        for (name, says) in &answer.records[..records] {
            let name = match name {
                Some(name) => Name::new(name)?,
                None => self.asked(),
            };
            packet.answers.push(record(name, says)?);
        }
        for (host, ip) in &answer.more[..more] {
            let says = address(*ip);
            let host = Name::new(host)?;
            let record = ResourceRecord::new(host, CLASS::IN, TTL, says);
            packet.additional_records.push(record);
        }
        if answer.records.is_empty() {
            // The SOA record tells how long a negative response may be cached (RFC 2308).
            let zone = Name::new(zone_of(&self.name))?;
            packet.name_servers.push(record(zone, &AUTHORITY)?);
        }
        Ok(packet)
    }

    fn asked(&self) -> Name<'_> {
        let question = self.packet.questions.first();
        question.map_or_else(|| Name::new_with_labels(&[]), |one| one.qname.clone())
    }

    fn reply(&self) -> Packet<'_> {
        let mut packet = Packet::new_reply(self.id);
        packet.questions.clone_from(&self.packet.questions);
        if self.packet.has_flags(PacketFlag::RECURSION_DESIRED) {
            packet.set_flags(PacketFlag::RECURSION_DESIRED);
        }
        if self.packet.opt().is_some() {
            *packet.opt_mut() = Some(OPT {
                opt_codes: Vec::new(),
                udp_packet_size: DATAGRAM_BYTES_MAX,
                version: 0,
            });
        }
        packet
    }
}

fn finish(packet: &Packet<'_>) -> Vec<u8> {
    // Cannot fail: a vector is never full.
    packet.build_bytes_vec_compressed().unwrap_or_default()
}

/// The zone of a name. For reverse lookups, each network of 256 addresses is a zone.
fn zone_of(name: &str) -> &str {
    match name.ends_with(CLUSTER_DOMAIN) {
        true => CLUSTER_DOMAIN,
        false => name.split_once('.').map_or(name, |(_, zone)| zone),
    }
}

fn address<'a>(ip: IpAddr) -> RData<'a> {
    match ip {
        IpAddr::V4(ip) => RData::A(A::from(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA::from(ip)),
    }
}

fn record<'a>(name: Name<'a>, says: &'a RecordData) -> Result<ResourceRecord<'a>> {
    let data = match says {
        RecordData::Address(ip) => address(*ip),
        RecordData::Alias(other) => RData::CNAME(CNAME(Name::new(other)?)),
        RecordData::Port { port, host } => RData::SRV(SRV {
            priority: 0,
            weight: 100,
            port: *port,
            target: Name::new(host)?,
        }),
        RecordData::Name(name) => RData::PTR(PTR(Name::new(name)?)),
        RecordData::Text(text) => RData::TXT(TXT::new().with_string(text)?),
        RecordData::Server => RData::NS(NS(Name::new(SERVER)?)),
        RecordData::Authority => RData::SOA(SOA {
            mname: Name::new(SERVER)?,
            rname: Name::new("hostmaster.cluster.local")?,
            // There are no zone transfers, so the serial need not change.
            serial: 1,
            refresh: 7200,
            retry: 1800,
            expire: 86_400,
            minimum: TTL,
        }),
    };
    Ok(ResourceRecord::new(name, CLASS::IN, TTL, data))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(name: &str, kind: TYPE, edns: Option<u16>) -> Vec<u8> {
        let mut packet = Packet::new_query(7);
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        let name = Name::new(name).unwrap();
        let question = simple_dns::Question::new(name, kind.into(), CLASS::IN.into(), false);
        packet.questions.push(question);
        *packet.opt_mut() = edns.map(|size| OPT {
            opt_codes: Vec::new(),
            udp_packet_size: size,
            version: 0,
        });
        packet.build_bytes_vec().unwrap()
    }

    fn question(bytes: &[u8]) -> Question<'_> {
        match read(bytes) {
            Message::Question(question) => question,
            Message::Bad(answer) => panic!("refused: {answer:?}"),
            Message::Noise => panic!("not heard"),
        }
    }

    #[test]
    fn an_answer_repeats_the_question_as_it_was_written() {
        let bytes = ask("Web.Shop.svc.Cluster.Local", TYPE::A, None);
        let question = question(&bytes);
        assert_eq!(question.name, "web.shop.svc.cluster.local");
        let ip = RecordData::Address([10, 96, 0, 7].into());
        assert!(question.wants(&ip) && !question.wants(&RecordData::Server));
        let answer = Sections {
            records: vec![(None, ip)],
            ..Sections::default()
        };
        let bytes = question.write(&answer, true);
        let answer = Packet::parse(&bytes).unwrap();
        assert_eq!((answer.id(), answer.rcode()), (7, RCODE::NoError));
        let flags =
            PacketFlag::RESPONSE | PacketFlag::AUTHORITATIVE_ANSWER | PacketFlag::RECURSION_DESIRED;
        assert!(answer.has_flags(flags) && !answer.has_flags(PacketFlag::TRUNCATION));
        let name = answer.answers[0].name.to_string();
        assert_eq!(name, "Web.Shop.svc.Cluster.Local");
        assert!(answer.name_servers.is_empty());
    }

    #[test]
    fn what_there_is_not_comes_with_how_long_that_holds() {
        let name = "a.svc.cluster.local";
        for (name, nxdomain, zone) in [
            (name, true, CLUSTER_DOMAIN),
            (name, false, CLUSTER_DOMAIN),
            ("7.0.96.10.in-addr.arpa", true, "0.96.10.in-addr.arpa"),
        ] {
            let bytes = ask(name, TYPE::A, Some(4096));
            let answer = Sections {
                nxdomain,
                ..Sections::default()
            };
            let bytes = question(&bytes).write(&answer, true);
            let answer = Packet::parse(&bytes).unwrap();
            assert_eq!(answer.rcode() == RCODE::NameError, nxdomain, "{name}");
            assert_eq!(answer.name_servers[0].name.to_string(), zone);
            assert!(answer.opt().is_some(), "the client sent one");
        }
    }

    #[test]
    fn long_answers_are_cut_to_what_the_client_takes_and_say_so() {
        let address = |number: u16| {
            let [high, low] = number.to_be_bytes();
            (None, RecordData::Address([10, 128, high, low].into()))
        };
        for (records, edns, datagram, cut) in [
            (20, None, true, false),
            (40, None, true, true),
            (40, Some(4096), true, false),
            (40, Some(100), true, true),
            (500, Some(4096), true, true),
            (3000, None, false, false),
            (9000, None, false, true),
        ] {
            let bytes = ask("db.shop.svc.cluster.local", TYPE::A, edns);
            let answer = Sections {
                records: (0..records).map(address).collect(),
                ..Sections::default()
            };
            let max = match (datagram, edns) {
                (false, _) => 65_535,
                (true, Some(4096)) => 1232,
                (true, _) => 512,
            };
            let bytes = question(&bytes).write(&answer, datagram);
            assert!(bytes.len() <= max, "{records}: {}", bytes.len());
            let answer = Packet::parse(&bytes).unwrap();
            let case = (records, answer.answers.len());
            assert_eq!(answer.has_flags(PacketFlag::TRUNCATION), cut, "{case:?}");
            // A partial response helps clients that cannot retry over TCP.
            assert!(answer.answers.len() > 20 || !cut, "{case:?}");
        }
    }

    #[test]
    fn additional_addresses_go_first() {
        let host = |number: usize| format!("pod-{number}.db.shop.svc.cluster.local");
        let ports = (0..8).map(|number| {
            let (port, host) = (80, host(number));
            (None, RecordData::Port { port, host })
        });
        let answer = Sections {
            records: ports.collect(),
            more: (0..8).map(|n| (host(n), [10, 0, 0, 1].into())).collect(),
            nxdomain: false,
        };
        let bytes = ask("_a._tcp.db.shop.svc.cluster.local", TYPE::SRV, None);
        let bytes = question(&bytes).write(&answer, true);
        let answer = Packet::parse(&bytes).unwrap();
        assert_eq!(answer.answers.len(), 8);
        assert!(answer.additional_records.len() < 8);
        assert!(!answer.has_flags(PacketFlag::TRUNCATION));
    }

    #[test]
    fn strange_messages_are_refused_or_not_heard() {
        let plain = ask("a.cluster.local", TYPE::A, None);
        let with = |at: usize, value: u8| {
            let mut bytes = plain.clone();
            bytes[at] = value;
            bytes
        };
        let last = plain.len() - 1;
        for (what, bytes, expect) in [
            ("nothing", Vec::new(), None),
            ("a piece of a head", plain[..11].to_vec(), None),
            ("an answer", with(2, 0x81), None),
            ("a notification", with(2, 0x20), Some(RCODE::NotImplemented)),
            ("two questions", with(5, 2), Some(RCODE::FormatError)),
            ("no question", with(5, 0), Some(RCODE::FormatError)),
            ("with an answer", with(7, 1), Some(RCODE::FormatError)),
            ("much besides", with(10, 0xff), Some(RCODE::FormatError)),
            (
                "cut short",
                plain[..last].to_vec(),
                Some(RCODE::FormatError),
            ),
            ("another class", with(last, 3), Some(RCODE::Refused)),
            ("the whole zone", with(last - 2, 252), Some(RCODE::Refused)),
            (
                "an odd type",
                with(last - 3, 0x7f),
                Some(RCODE::NotImplemented),
            ),
            ("a name in itself", with(12, 0xc0), Some(RCODE::FormatError)),
        ] {
            let got = match read(&bytes) {
                Message::Question(_) => panic!("{what} was taken for a question"),
                Message::Bad(answer) => Some(Packet::parse(&answer).unwrap().rcode()),
                Message::Noise => None,
            };
            assert_eq!(got, expect, "{what}");
        }
    }

    #[test]
    fn no_message_breaks_the_server() {
        let plain = ask("db-0.db.shop.svc.cluster.local", TYPE::SRV, Some(1232));
        let answer = Sections::default();
        let hear = |bytes: &[u8]| {
            if let Message::Question(question) = read(bytes) {
                question.write(&answer, true);
                question.refuse();
            }
        };
        for at in 0..plain.len() {
            hear(&plain[..at]);
            for value in 0..=u8::MAX {
                let mut bytes = plain.clone();
                bytes[at] = value;
                hear(&bytes);
                // The same with another fault, which depends on the first.
                let second = (at * 31 + usize::from(value) * 7) % plain.len();
                bytes[second] = value.wrapping_mul(13) ^ 0xc0;
                hear(&bytes);
            }
        }
    }
}
