//! Sends an HTTP request over a connection of the pod network. Each connection carries one request.

use crate::body::Body;
use crate::caller::POD_RESPONSE_MAX;
use crate::error::{SendError, chain};
use crate::message::{RESPONSE_HEAD_BYTES_MAX, nominate_te};
use crate::protocol::BackendProtocol;
use crate::relay::Relay;
use crate::socket_table::Stream;
use euston_tls::internal::origin_form;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, header};
use http_body_util::BodyExt;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::time::Duration;
use tokio::time::timeout;

/// Sends a request in the HTTP version that it needs.
#[inline(never)]
pub(crate) fn send(
    relay: &Relay,
    stream: Stream,
    mut request: Request<Body>,
) -> BoxFuture<'_, Result<Response<Body>, SendError>> {
    Box::pin(async move {
        let to = stream.peer();
        let stream = TokioIo::new(stream);
        let failed = |error: hyper::Error| SendError::Failed {
            to: to.to_string(),
            why: chain(&error),
        };
        let after = POD_RESPONSE_MAX;
        let response = if BackendProtocol::of(&request) == BackendProtocol::H2c {
            let (mut sender, connection) = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .max_header_list_size(RESPONSE_HEAD_BYTES_MAX)
                .handshake(stream)
                .await
                .map_err(failed)?;
            relay.spawn(drive(connection));
            request.headers_mut().remove(header::HOST);
            timeout(after, sender.send_request(request)).await
        } else {
            let (mut sender, connection) = http1::handshake(stream).await.map_err(failed)?;
            relay.spawn(drive(connection));
            timeout(after, sender.send_request(only_request(request))).await
        };
        let what = "the response of a pod";
        let response = response.map_err(|_| SendError::Timeout { what, after })?;
        let response = response.map_err(failed)?;
        Ok(response.map(|body| body.map_err(Into::into).boxed_unsync()))
    })
}

/// Sends an upgrade request, such as for WebSocket, and waits `after` for the response. `to` names the server in errors.
#[inline(never)]
pub(crate) fn upgrade<'a>(
    relay: &'a Relay,
    stream: Stream,
    to: &'a str,
    request: Request<Body>,
    after: Duration,
) -> BoxFuture<'a, Result<Response<Body>, SendError>> {
    Box::pin(async move {
        let stream = TokioIo::new(stream);
        let failed = |error: hyper::Error| SendError::Failed {
            to: to.to_owned(),
            why: chain(&error),
        };
        let (mut sender, connection) = http1::handshake(stream).await.map_err(failed)?;
        relay.spawn(drive(connection.with_upgrades()));
        let response = timeout(after, sender.send_request(only_request(request))).await;
        let response = response.map_err(|_| SendError::Timeout {
            what: "the response to an upgrade request",
            after,
        })?;
        Ok(response
            .map_err(failed)?
            .map(|body| body.map_err(Into::into).boxed_unsync()))
    })
}

/// Drives a connection until its response is read. The reader of the response sees any error.
pub(crate) async fn drive(connection: impl Future<Output = Result<(), hyper::Error>>) {
    let _ = connection.await;
}

/// Prepares the only request of a connection, which is then closed or upgraded.
fn only_request(request: Request<Body>) -> Request<Body> {
    let mut request = origin_form(request);
    let headers = request.headers_mut();
    if !headers.contains_key(header::UPGRADE) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    nominate_te(headers);
    request
}
