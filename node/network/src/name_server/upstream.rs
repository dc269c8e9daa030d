//! Forwards a query to the host's name servers. Nothing is cached, so a forged response reaches only the query's sender.

use super::message::{self, Transport};
use euston_platform::descriptors::{self, Class};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

pub(crate) const PORT: u16 = 53;
/// The C library also ignores further servers.
const SERVERS_MAX: usize = 3;
/// The timeout of each server. Clients retry after five seconds.
const SERVER_WAIT: Duration = Duration::from_millis(1500);

/// The servers in the host's `/etc/resolv.conf`, which is read again for each query.
pub(crate) async fn servers() -> Vec<SocketAddr> {
    let text = tokio::fs::read("/etc/resolv.conf").await;
    servers_in(&String::from_utf8_lossy(&text.unwrap_or_default()))
}

fn servers_in(text: &str) -> Vec<SocketAddr> {
    let server = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        words.next().filter(|key| *key == "nameserver")?;
        Some(SocketAddr::new(words.next()?.parse().ok()?, PORT))
    };
    let servers = Vec::from_iter(text.lines().filter_map(server).take(SERVERS_MAX));
    match servers.is_empty() {
        true => vec![(Ipv4Addr::LOCALHOST, PORT).into()],
        false => servers,
    }
}

/// The first response that is not a refusal or a failure.
pub(crate) async fn ask(
    servers: &[SocketAddr],
    query: &[u8],
    transport: Transport,
) -> io::Result<Vec<u8>> {
    for server in servers {
        if let Ok(Ok(response)) = timeout(SERVER_WAIT, exchange(*server, query, transport)).await
            && message::resolves(&response, query)
        {
            return Ok(response);
        }
    }
    Err(ErrorKind::HostUnreachable.into())
}

async fn exchange(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(server).await?;
        descriptors::admit(&stream, Class::Application)?;
        message::send(&mut stream, query).await?;
        return message::receive(&mut stream).await;
    }
    let any = match server {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    descriptors::admit(&socket, Class::Application)?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(u16::MAX.into());
    socket.recv_buf(&mut response).await?;
    response.shrink_to_fit();
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;

    #[test]
    fn servers_are_read_as_the_c_library_reads_them() {
        let read = |text| Vec::from_iter(servers_in(text).iter().map(ToString::to_string));
        assert_eq!(read("search a\n#nameserver 10.0.0.1"), ["127.0.0.1:53"]);
        let text = "nameserver x\nnameserver\t10.0.0.1 # first\r\nnameserver ::1\nnameserver 10.0.0.3\nnameserver 10.0.0.4";
        assert_eq!(read(text), ["10.0.0.1:53", "[::1]:53", "10.0.0.3:53"]);
        let words = ["nameserver", " ", "\n", "10.0.0.1", "::", "#", "é", "\0"];
        let mut rng = StdRng::seed_from_u64(53);
        for _ in 0..10_000 {
            let length = rng.random_range(0..40);
            let text = String::from_iter((0..length).map(|_| *words.choose(&mut rng).unwrap()));
            assert!((1..=SERVERS_MAX).contains(&servers_in(&text).len()));
        }
    }

    /// A server that responds once, with this header.
    async fn server(id: u8, code: u8) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let (_, client) = socket.recv_from(&mut [0; 512]).await.unwrap();
            let response = [0, id, 0x80, code, 0, 0, 0, 0, 0, 0, 0, 0];
            socket.send_to(&response, client).await.unwrap();
        });
        address
    }

    #[tokio::test]
    async fn a_server_that_refuses_or_fails_is_skipped() {
        let query = [0, 7, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let (failure, nxdomain, refused) = (2, 3, 5);
        let servers = [server(7, refused).await, server(7, nxdomain).await];
        let response = ask(&servers, &query, Transport::Udp).await.unwrap();
        assert_eq!((response.len(), response[3]), (12, nxdomain));
        let servers = [server(7, failure).await, server(8, 0).await];
        assert!(ask(&servers, &query, Transport::Udp).await.is_err());
    }

    #[tokio::test]
    async fn a_query_over_tcp_is_forwarded_over_tcp() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = [listener.local_addr().unwrap()];
        let response = [&[0, 7, 0x80, 0][..], &[0; 5000]].concat();
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_eq!(message::receive(&mut stream).await.unwrap(), [0, 7, 1]);
            message::send(&mut stream, &response).await.unwrap();
        };
        let (got, ()) = tokio::join!(ask(&servers, &[0, 7, 1], Transport::Tcp), serving);
        assert_eq!(got.unwrap(), response);
    }
}
