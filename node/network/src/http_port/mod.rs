//! Passes requests to a guest that listens behind an HTTP port of a Service (`euston.dev/http-ports`).

mod driver;
mod first_calls;
mod pool;

use crate::body::{Body, empty, plain};
use crate::caller::POD_RESPONSE_MAX;
use crate::error::{SendError, chain};
use crate::extensions::sender;
use crate::handler::Undelivered;
use crate::protocol::BackendProtocol;
use crate::relay::Relay;
use crate::socket_table::{AcceptQueue, Client, PodPorts};
use first_calls::Recorder;
use http::{Request, Response, StatusCode};
use http_body::Body as _;
use pool::{Connection, Pool};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::time::timeout;

/// The node's state for one listening socket.
#[derive(Default)]
pub(crate) struct HttpPort {
    pool: Arc<Pool>,
    pub(crate) first_calls: Recorder,
}

impl HttpPort {
    /// Sends a request on a connection that has the address of its client.
    pub(crate) async fn send(
        &self,
        relay: &Relay,
        (listener, ports): (&AcceptQueue, &PodPorts),
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let from = sender(&request);
        let ip = from.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let key = (ip, BackendProtocol::of(&request) == BackendProtocol::H2c);
        let failed = |error: &hyper::Error| {
            let (to, why) = (to.to_string(), chain(error));
            Undelivered::Failed(SendError::Failed { to, why })
        };
        let (head, mut body) = request.into_parts();
        let mut reused = self.pool.take(key);
        loop {
            let is_new = reused.is_none();
            let mut lease = match reused.take() {
                Some(lease) => lease,
                None => {
                    let client =
                        Client::remote(SocketAddr::new(ip, ports.any_port()), from.clone());
                    let Ok(stream) = client.enter(listener, to, ports).await else {
                        break;
                    };
                    let opened = Box::pin(Connection::open(relay, stream, key.1)).await;
                    (self.pool).add(relay, key, opened.map_err(|error| failed(&error))?)
                }
            };
            let is_empty = body.is_end_stream();
            let (what, after) = ("the response of a pod", POD_RESPONSE_MAX);
            let mut error = match timeout(after, lease.send(relay, &head, body)).await {
                Ok(Ok(response)) => return Ok(response.map(|body| lease.until_end_of(relay, body))),
                Ok(Err(error)) => error,
                Err(_) => return Err(Undelivered::Failed(SendError::Timeout { what, after })),
            };
            // A server may close an idle connection at any time.
            body = match error.take_message() {
                Some(unsent) => unsent.into_body(),
                None if is_empty && lease.withdraw() => empty(),
                None if error.error().is_user() => {
                    return Ok(plain(StatusCode::BAD_REQUEST, &chain(error.error())));
                }
                None => return Err(failed(error.error())),
            };
            if is_new {
                break;
            }
        }
        Err(Undelivered::Refused {
            request: Box::new(Request::from_parts(head, body)),
            why: "the pod does not accept connections",
        })
    }
}
