//! Serves a client's connection to a node port, as requests or as bytes.

use super::{DRAIN_MAX, ListeningPort, tenant};
use crate::body::{Body, holding};
use crate::identify;
use crate::server::{
    self, Progress, Slot, Switched, TimeoutStream, Upgrade, closing, failure, with_read_timeout,
};
use crate::socket_table::carry;
use crate::table::Use;
use http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// A client that is silent for this long may be waiting for its server's greeting.
const GREETING_WAIT: Duration = Duration::from_millis(500);

pub(super) async fn serve(
    stream: TcpStream,
    peer: SocketAddr,
    port: ListeningPort,
    close: CancellationToken,
    slot: Arc<Slot>,
    progress: Arc<Progress>,
) {
    // Responses are written whole; waiting to coalesce them only adds latency.
    let _ = stream.set_nodelay(true);
    let client = peer.ip().to_canonical();
    let from = SocketAddr::new(client, peer.port());
    // Only the guest knows when a connection of its own protocol is idle.
    let busy = slot.busy();
    let sockets = port.net.sockets();
    if let Some(guest) = sockets
        .connect_node_port(port.at, from, needs_server(&stream))
        .await
    {
        // Close denied connections without a response: the protocol is unknown.
        if let Ok((guest, _load)) = guest {
            until_drained(carry(guest, stream), &close).await;
        }
        return;
    }
    drop(busy);
    let Ok(forwarded_for) = HeaderValue::try_from(client.to_string()) else {
        return;
    };
    let service = port.net.table().at(port.at, Use::Connections);
    // Requests update only this reference count, which no other connection shares.
    let connection = Arc::new(Connection {
        is_http_port: service.is_some_and(|(service, index)| service.is_http_port(index)),
        port,
        client,
        forwarded_for,
        switched: Switched::default(),
        progress,
    });
    let stream = TimeoutStream::new(stream);
    let upload = stream.upload();
    let service = service_fn(|request| {
        upload.note(&request);
        let (connection, busy) = (connection.clone(), slot.busy());
        async move {
            let response = connection.respond(request).await;
            connection
                .progress
                .on_response(connection.overflows(&response));
            Ok::<_, Infallible>(response.map(|body| holding(body, busy)))
        }
    });
    server::serve(stream, service, false, close.clone(), DRAIN_MAX).await;
    let _busy = slot.busy();
    until_drained(connection.switched.relay(), &close).await;
}

/// Runs a relay, for at most [`DRAIN_MAX`] after its port has closed.
async fn until_drained(relay: impl Future<Output = ()>, close: &CancellationToken) {
    let mut relay = pin!(relay);
    tokio::select! {
        biased;
        () = relay.as_mut() => {}
        () = close.cancelled() => drop(timeout(DRAIN_MAX, relay).await),
    }
}

/// Whether a client wants something that no warm standby can serve. One that closes at once is a health check.
async fn needs_server(stream: &TcpStream) -> bool {
    let mut start = [0; 512];
    match timeout(GREETING_WAIT, stream.peek(&mut start)).await {
        Ok(Ok(0) | Err(_)) => false,
        Ok(Ok(length)) => !is_request(&start[..length]),
        Err(_) => true,
    }
}

/// Whether the first line ends in an HTTP version.
fn is_request(start: &[u8]) -> bool {
    let line = start
        .split(|byte| *byte == b'\n')
        .next()
        .unwrap_or_default();
    let versions = [b" HTTP/1.0", b" HTTP/1.1", b" HTTP/2.0"];
    versions
        .iter()
        .any(|version| line.trim_ascii_end().ends_with(*version))
}

struct Connection {
    port: ListeningPort,
    is_http_port: bool,
    client: IpAddr,
    forwarded_for: HeaderValue,
    switched: Switched,
    progress: Arc<Progress>,
}

impl Connection {
    /// Whether the connection continues on the overflow runtime.
    fn overflows(&self, response: &Response<Body>) -> bool {
        let ListeningPort { net, at, purpose } = &self.port;
        server::is_without_guest(response)
            && server::is_crowded(net.host(), &tenant(net, (*at, *purpose)))
    }

    async fn respond(&self, mut request: Request<Incoming>) -> Response<Body> {
        let ListeningPort { net, at, .. } = &self.port;
        let service = || Some(net.table().at(*at, Use::Connections)?.0);
        if let Some(response) = identify::respond(&request, service) {
            return closing(response);
        }
        // As at the gateway, close the connection after a chunked request, against request smuggling.
        let chunked = request.headers().contains_key(header::TRANSFER_ENCODING);
        let (version, upgrade) = (request.version(), Upgrade::of(&mut request));
        let response = match server::read_request(request, at.port(), Some(&self.forwarded_for)) {
            Ok(request) => {
                let (mut head, body) = request.into_parts();
                if let Some(upgrade) = &upgrade {
                    upgrade.restore(&mut head.headers);
                }
                let (body, activity) = match self.is_http_port {
                    // A stream may be silent for as long as its server allows.
                    true => (body, Default::default()),
                    false => with_read_timeout(body),
                };
                match net
                    .send_node_port(*at, self.client, Request::from_parts(head, body))
                    .await
                {
                    Ok(response) => activity.follow(self.switched.respond(upgrade, response)),
                    Err(error) => failure(&error),
                }
            }
            Err(response) => response,
        };
        let is_last = chunked || server::is_last(net.listeners(), version, &response);
        if is_last { closing(response) } else { response }
    }
}
