//! Passes upgrade requests, such as for WebSocket, from a container's HTTP handler to the loopback sockets of its workers.
//!
//! Such a request always arrives on a connection, and passes the same checks as any other. The sockets cannot be reached
//! in another way from outside the pod.

use crate::body::{Body, plain, shed};
use crate::error::{SendError, failure_status};
use crate::extensions::source_address;
use crate::message::ClientTls;
use crate::netpolicy::Peer;
use crate::relay::Relay;
use crate::socket_table::{AcceptQueue, Client, PodPorts, SocketTable, refused};
use crate::stream_client;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};
use parking_lot::Mutex;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The connections of one container. Half of a pod's sockets remain for other uses.
const CONNECTIONS_MAX: usize = 4_096;

static PEER: HeaderName = HeaderName::from_static("euston-peer");
static SCHEME: HeaderName = HeaderName::from_static("euston-scheme");
static HTTPS: HeaderValue = HeaderValue::from_static("https");

/// Removes the headers that tell a worker about its client. CGI and WSGI read an underscore as a hyphen.
pub fn strip_client_headers(headers: &mut HeaderMap) {
    for name in [
        PEER.as_str(),
        SCHEME.as_str(),
        "euston_peer",
        "euston_scheme",
    ] {
        headers.remove(name);
    }
}

/// Prepares a request for a connection to the pod's node, which carries no extensions.
pub(crate) fn declare_scheme(request: &mut Request<Body>) {
    strip_client_headers(request.headers_mut());
    if request.extensions().get::<ClientTls>().is_some() {
        request.headers_mut().insert(&SCHEME, HTTPS.clone());
    }
}

/// The extension of a request that asks for an upgrade, on a connection that can have one.
#[derive(Clone)]
pub(crate) struct Asked {
    protocol: HeaderValue,
    is_https: bool,
    relay: Relay,
}

impl Asked {
    /// A client outside the pod network never writes to a handler's connection itself, so its scheme is from [`declare_scheme`].
    pub(crate) fn new(
        protocol: HeaderValue,
        from: Option<&Peer>,
        headers: &HeaderMap,
        relay: Relay,
    ) -> Self {
        let is_routed = matches!(from, Some(Peer::Address(_)));
        Self {
            protocol,
            is_https: is_routed && headers.get(&SCHEME) == Some(&HTTPS),
            relay,
        }
    }
}

/// Each connection holds a reference.
struct Socket {
    at: SocketAddr,
    listener: Arc<AcceptQueue>,
    ports: Weak<PodPorts>,
}

fn connections(socket: &Arc<Socket>) -> usize {
    Arc::strong_count(socket) - 1
}

/// The sockets on which a container's workers take upgrade requests.
#[derive(Default)]
pub struct UpgradePorts(Mutex<Vec<Arc<Socket>>>);

impl UpgradePorts {
    /// Adds the socket that listens on a port of the pod's loopback, until it is closed.
    pub(crate) fn add(&self, table: &SocketTable, pod: IpAddr, port: u16) -> io::Result<()> {
        let addresses = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
            .map(|ip: IpAddr| SocketAddr::new(ip, port));
        let found = table.find(pod).and_then(|ports| {
            addresses.into_iter().find_map(|at| {
                Some(Socket {
                    at,
                    listener: ports.listener(at)?,
                    ports: Arc::downgrade(&ports),
                })
            })
        });
        let socket = found.ok_or_else(|| refused(addresses[0]))?;
        let mut all = self.0.lock();
        all.retain(|one| one.listener.is_open() || connections(one) > 0);
        if !socket.listener.hide() {
            all.push(Arc::new(socket));
        }
        Ok(())
    }

    /// Whether a socket was ever added.
    pub fn is_used(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Whether a request asks for an upgrade that its connection can have. Some Java clients offer one to TLS with every
    /// ordinary request.
    pub fn is_asked(request: &Request<Body>) -> bool {
        let asked = request.extensions().get::<Asked>();
        asked.is_some_and(|one| !one.protocol.as_bytes().starts_with(b"TLS/"))
    }

    /// Sends an upgrade request to the socket with the fewest connections, and waits `after` for its response.
    ///
    /// # Errors
    /// The request is returned if it asks for no upgrade, or if no socket listens.
    pub fn send(
        &self,
        mut request: Request<Body>,
        after: Duration,
    ) -> Result<BoxFuture<'static, Response<Body>>, Box<Request<Body>>> {
        let all = self.0.lock();
        let open = all.iter().filter(|one| one.listener.is_open());
        let socket = open.min_by_key(|one| connections(one));
        let Some((socket, asked)) = socket.zip(request.extensions_mut().remove::<Asked>()) else {
            return Err(Box::new(request));
        };
        if all.iter().map(connections).sum::<usize>() >= CONNECTIONS_MAX {
            let why = "the pod has too many upgraded connections";
            return Ok(Box::pin(async { shed(why) }));
        }
        let socket = socket.clone();
        Ok(Box::pin(async move {
            let response = handshake(socket, asked, request, after).await;
            response.unwrap_or_else(|error| plain(failure_status(&error), &error.to_string()))
        }))
    }
}

async fn handshake(
    socket: Arc<Socket>,
    asked: Asked,
    mut request: Request<Body>,
    after: Duration,
) -> Result<Response<Body>, SendError> {
    const TO: &str = "the pod's socket for upgrades";
    let peer = source_address(&request).and_then(|ip| ip.to_string().try_into().ok());
    let headers = request.headers_mut();
    strip_client_headers(headers);
    headers.extend(peer.map(|peer| (PEER.clone(), peer)));
    let scheme = if asked.is_https { "https" } else { "http" };
    headers.insert(&SCHEME, HeaderValue::from_static(scheme));
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, asked.protocol);
    let connect = async {
        let ports = socket.ports.upgrade().ok_or_else(|| refused(socket.at))?;
        // Servers tell their connections apart by the client's port.
        let from = SocketAddr::new(socket.at.ip(), ports.any_port());
        let client = Client::remote(from, Peer::Address(from.ip()));
        client.enter(&socket.listener, socket.at, &ports).await
    };
    let stream = connect.await.map_err(|error| SendError::Refused {
        to: TO.to_owned(),
        why: error.to_string(),
    })?;
    stream_client::upgrade(&asked.relay, stream.holding(socket), TO, request, after).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::empty;
    use http::StatusCode;

    const POD: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 128, 0, 2));
    const PATIENCE: Duration = Duration::from_secs(5);

    fn request() -> Request<Body> {
        let mut request = Request::get("http://web/").body(empty()).unwrap();
        let protocol = HeaderValue::from_static("websocket");
        let asked = Asked::new(protocol, None, request.headers(), Relay::current());
        request.extensions_mut().insert(asked);
        request
    }

    #[tokio::test(start_paused = true)]
    async fn a_socket_is_hidden_and_gets_a_bounded_number_of_requests_while_it_listens() {
        let (table, upgrades) = (Arc::<SocketTable>::default(), UpgradePorts::default());
        let any = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 81);
        let port = table.enter(POD).bind_tcp(any, |_| false).unwrap();
        assert!(upgrades.add(&table, POD, 81).is_err(), "it is only bound");
        port.listen(1);
        upgrades.add(&table, POD, 81).unwrap();
        assert!(table.listener(SocketAddr::new(POD, 81), true).is_none());

        let send = || upgrades.send(request(), PATIENCE).unwrap();
        let mut open = Vec::from_iter((0..CONNECTIONS_MAX).map(|_| send()));
        assert_eq!(send().await.status(), StatusCode::SERVICE_UNAVAILABLE);
        open.pop();
        assert_eq!(send().await.status(), StatusCode::GATEWAY_TIMEOUT);
        drop(port);
        assert!(upgrades.send(request(), PATIENCE).is_err());
    }
}
