//! Finds out what serves an address. A node responds itself, so no request reaches a guest.

use std::time::{Duration, Instant};

use euston_api::ingress::{SERVICE_HEADER, SERVICE_MATCH, SERVICE_OTHER};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 4096;
/// How long a node may take to notice a change.
const SETTLE: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// A node that routes to the expected Service.
    Match,
    /// A node that routes to another Service, possibly of another cluster.
    OtherService,
    /// Something that is not a node, or a node of version 0.1.
    OtherProgram,
    /// Nothing responds.
    Unreachable,
}

pub(crate) async fn connect(address: &str) -> Option<TcpStream> {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    connected.ok()?.ok()
}

/// Asks whether requests to `address` for `host` reach the Service with this UID.
pub(crate) async fn once(address: &str, host: &str, uid: &str) -> Peer {
    let Some(mut stream) = connect(address).await else {
        return Peer::Unreachable;
    };
    let is_local = match (stream.local_addr(), stream.peer_addr()) {
        (Ok(local), Ok(peer)) => peer.ip().is_loopback() || peer.ip() == local.ip(),
        _ => false,
    };
    let request = format!(
        "OPTIONS * HTTP/1.1\r\nhost: {host}\r\n{SERVICE_HEADER}: {uid}\r\nconnection: close\r\n\r\n"
    );
    let mut response = Vec::new();
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        let mut limited = (&mut stream).take(RESPONSE_BYTES_MAX);
        limited.read_to_end(&mut response).await
    };
    let is_late = timeout(RESPONSE_TIMEOUT, exchange).await.is_err();
    // A firewall or port forwarder may accept a connection that leads nowhere.
    if response.is_empty() && !(is_late && is_local) {
        return Peer::Unreachable;
    }
    classify(&String::from_utf8_lossy(&response))
}

fn classify(response: &str) -> Peer {
    let head = response.lines().take_while(|line| !line.is_empty());
    let mut fields = head.filter_map(|line| line.split_once(':'));
    let field = fields.find(|(name, _)| name.eq_ignore_ascii_case(SERVICE_HEADER));
    match field.map(|(_, value)| value.trim()) {
        Some(SERVICE_MATCH) => Peer::Match,
        Some(SERVICE_OTHER) => Peer::OtherService,
        Some("none") => Peer::Unreachable,
        _ => Peer::OtherProgram,
    }
}

/// Repeats the probe for a short time, until it finds `expected` or another program.
pub(crate) async fn until(expected: Peer, address: &str, host: &str, uid: &str) -> Peer {
    let (started, mut found) = (Instant::now(), Peer::Unreachable);
    loop {
        match once(address, host, uid).await {
            peer if peer == expected || peer == Peer::OtherProgram => return peer,
            Peer::Unreachable => {}
            peer => found = peer,
        }
        if started.elapsed() >= SETTLE {
            return found;
        }
        sleep(RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_header_of_the_response_identifies_a_node() {
        for (response, expected) in [
            (
                "HTTP/1.1 200 OK\r\nEuston-Service: match\r\n\r\n",
                Peer::Match,
            ),
            (
                "HTTP/1.1 200 OK\r\neuston-service: other\r\n\r\n",
                Peer::OtherService,
            ),
            (
                "HTTP/1.1 200 OK\r\neuston-service: none\r\n\r\n",
                Peer::Unreachable,
            ),
            (
                "HTTP/1.1 200 OK\r\n\r\neuston-service: match",
                Peer::OtherProgram,
            ),
            (
                "OPTIONS * HTTP/1.1\r\neuston-service: 1f\r\n\r\n",
                Peer::OtherProgram,
            ),
            ("SSH-2.0\r\n", Peer::OtherProgram),
        ] {
            assert_eq!(classify(response), expected, "{response}");
        }
    }
}
