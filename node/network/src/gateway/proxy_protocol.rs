//! Reads the header that a TCP load balancer puts before a connection. Follows
//! <https://www.haproxy.org/download/3.2/doc/proxy-protocol.txt>.

use ppp::{v1, v2};
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const TEXT_BYTES_MAX: usize = 107;
/// The signature, the version, the family and the length.
const BINARY_START_BYTES: usize = 16;
/// Peeking does not wait for more bytes than have arrived. Senders write the header at once, so this is rare.
const PARTIAL_PAUSE: Duration = Duration::from_millis(20);
/// The bit of `PP2_TYPE_SSL` that says that the client used TLS.
const CLIENT_SSL: u8 = 1;

/// The connection that a proxy accepted.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Proxied {
    pub(super) client: IpAddr,
    /// Whether the proxy says that it ended TLS, or was reached on the port for HTTPS.
    pub(super) tls: bool,
}

/// Version 2 with the command `LOCAL`.
const LOCAL: u8 = 0x20;

/// How a connection starts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// Without a header.
    Direct,
    /// With one that names no client, as in a health check.
    Unknown,
    Client(Proxied),
}

/// The length of the header that these bytes start with: 0 for none, and `None` if more are needed to tell.
fn length(start: &[u8]) -> Option<usize> {
    let may_be = |prefix: &[u8]| start.iter().zip(prefix).all(|(a, b)| a == b);
    if may_be(b"PROXY ") {
        let end = start
            .iter()
            .position(|byte| *byte == b'\n')
            .map(|at| at + 1);
        end.or((start.len() >= TEXT_BYTES_MAX).then_some(TEXT_BYTES_MAX))
    } else if may_be(v2::PROTOCOL_PREFIX) {
        let [.., high, low] = *start.first_chunk::<BINARY_START_BYTES>()?;
        Some(BINARY_START_BYTES + usize::from(u16::from_be_bytes([high, low])))
    } else {
        Some(0)
    }
}

/// `None` if it is malformed.
pub(super) fn parse(header: &[u8]) -> Option<Start> {
    let (client, port, tls): (IpAddr, _, _) = if header.starts_with(b"PROXY") {
        // The parser slices text by byte offsets.
        let text = str::from_utf8(header).ok().filter(|text| text.is_ascii())?;
        match v1::Header::try_from(text).ok()?.addresses {
            v1::Addresses::Tcp4(both) => (both.source_address.into(), both.destination_port, false),
            v1::Addresses::Tcp6(both) => (both.source_address.into(), both.destination_port, false),
            v1::Addresses::Unknown => return Some(Start::Unknown),
        }
    } else if matches!(
        header.strip_prefix(v2::PROTOCOL_PREFIX),
        Some([LOCAL, _, _, _, ..])
    ) {
        // The parser would check the family, which this command ignores.
        return Some(Start::Unknown);
    } else {
        let header = v2::Header::try_from(header).ok()?;
        let tls = header.tlvs().map_while(Result::ok).any(|one| {
            one.kind == v2::Type::SSL as u8
                && one.value.first().is_some_and(|bits| bits & CLIENT_SSL != 0)
        });
        match header.addresses {
            v2::Addresses::IPv4(both) => (both.source_address.into(), both.destination_port, tls),
            v2::Addresses::IPv6(both) => (both.source_address.into(), both.destination_port, tls),
            _ => return Some(Start::Unknown),
        }
    };
    Some(Start::Client(Proxied {
        client: client.to_canonical(),
        tls: tls || port == 443,
    }))
}

/// Consumes the header, if the connection starts with one. The caller limits the time.
pub(super) async fn read(stream: &mut TcpStream) -> io::Result<Start> {
    let mut start = [0; TEXT_BYTES_MAX];
    let length = loop {
        let count = stream.peek(&mut start).await?;
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        match length(&start[..count]) {
            Some(0) => return Ok(Start::Direct),
            Some(length) => break length,
            None => tokio::time::sleep(PARTIAL_PAUSE).await,
        }
    };
    let mut header = vec![0; length];
    stream.read_exact(&mut header).await?;
    parse(&header).ok_or_else(|| ErrorKind::InvalidData.into())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use rand::prelude::*;

    pub(in crate::gateway) const TEXT: &[u8] = b"PROXY TCP4 192.0.2.1 10.0.0.1 4711 443\r\n";
    /// To port 80, with `PP2_TYPE_SSL`.
    pub(in crate::gateway) const BINARY: &[u8] =
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x14\xc0\0\x02\x01\x0a\0\0\x01\x12\x67\0\x50\x20\0\x05\x01\0\0\0\0";

    #[test]
    fn both_versions_name_the_client_and_end_before_the_request() {
        for header in [TEXT, BINARY] {
            assert_eq!(length(&[header, b"GET /"].concat()), Some(header.len()));
            assert_eq!(length(&header[..5]), None);
            let client = [192, 0, 2, 1].into();
            assert_eq!(
                parse(header),
                Some(Start::Client(Proxied { client, tls: true }))
            );
        }
        assert_eq!(parse(b"PROXY UNKNOWN\r\n"), Some(Start::Unknown));
        assert_eq!(
            parse(&[v2::PROTOCOL_PREFIX, b"\x20\x11\0\0"].concat()),
            Some(Start::Unknown)
        );
        for request in ["PROPFIND / HTTP/1.1", "PRI * HTTP/2.0", "\x16\x03\x01"] {
            assert_eq!(length(request.as_bytes()), Some(0));
        }
    }

    #[test]
    fn a_damaged_header_causes_no_panic() {
        let mut refused = 0;
        for seed in 0..20_000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut header = [TEXT, BINARY].choose(&mut rng).unwrap().to_vec();
            *header.choose_mut(&mut rng).unwrap() = rng.random();
            header.truncate(rng.random_range(1..100));
            refused += usize::from(parse(&header).is_none());
        }
        assert!((1..20_000).contains(&refused), "{refused}");
    }
}
