//! Sends HTTP requests to guests that listen on sockets, so that node ports, probes, the API
//! server's proxy and other pods' `wasi:http` reach them like HTTP components.

use super::connect::Client;
use crate::error::chain;
use crate::message::{RESPONSE_HEAD_BYTES_MAX, nominate_te};
use crate::netpolicy::Peer;
use crate::route::POD_RESPONSE_MAX;
use crate::table::{Scope, Service};
use crate::{BackendProtocol, Body, PodNet, SendError, SendOptions, Undelivered};
use http::{HeaderValue, Request, Response, Uri, Version, header};
use http_body_util::BodyExt;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::future::Future;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::time::timeout;

impl PodNet {
    /// Sends a request over a connection of its own to a guest that listens at a port of a pod of this node.
    pub(crate) async fn ask_listener(
        &self,
        to: SocketAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let client = Client::node();
        let entered = match self.door(to, true) {
            Some((door, ports)) => client.enter(&door, to, &ports).await.ok(),
            None => None,
        };
        let Some(stream) = entered.map(TokioIo::new) else {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: "no container of a pod listens there",
            });
        };
        let failed = |error: hyper::Error| {
            Undelivered::Failed(SendError::Failed {
                to: to.to_string(),
                why: chain(&error),
            })
        };
        if let Peer::Pod(pod) = self.policies().peer(to.ip()) {
            let name = pod.tcp_port_name(to.port());
            BackendProtocol::declare(name.and_then(BackendProtocol::from_port_name), &mut request);
        }
        let after = POD_RESPONSE_MAX;
        let response = if BackendProtocol::of(&request) == BackendProtocol::H2c {
            let (mut sender, connection) = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .max_header_list_size(RESPONSE_HEAD_BYTES_MAX)
                .handshake(stream)
                .await
                .map_err(failed)?;
            self.sockets.spawn(drive(connection));
            request.headers_mut().remove(header::HOST);
            timeout(after, sender.send_request(request)).await
        } else {
            let (mut sender, connection) = http1::handshake(stream).await.map_err(failed)?;
            self.sockets.spawn(drive(connection));
            timeout(after, sender.send_request(origin_form(request))).await
        };
        let what = "the response of a pod";
        let response =
            response.map_err(|_| Undelivered::Failed(SendError::Timeout { what, after }))?;
        let response = response.map_err(failed)?;
        Ok(response.map(|body| body.map_err(Into::into).boxed_unsync()))
    }

    /// Sends an upgrade request, such as for WebSocket, to a Service's port. It gets its own
    /// connection, which the server may then take over. An HTTP component responds as usual.
    ///
    /// # Errors
    /// See [`SendError`].
    pub(crate) async fn ask_for_upgrade(
        self: &Arc<Self>,
        (service, port, scope): (&Service, usize, Scope),
        client: IpAddr,
        request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let client = Client::elsewhere(SocketAddr::new(client, 0), Peer::Address(client));
        let connecting = self.through(service, port, scope, &client, false).await;
        let (stream, load) = connecting.map_err(|error| unconnected(service, &error))?;
        // The load is counted while the connection is open, including after the upgrade.
        let to = stream.peer();
        let stream = TokioIo::new(stream.known_as(to, load));
        let failed = |error: hyper::Error| SendError::Failed {
            to: service.id(),
            why: chain(&error),
        };
        let (mut sender, connection) = http1::handshake(stream).await.map_err(failed)?;
        self.sockets.spawn(drive(connection.with_upgrades()));
        let after = options.first_byte_timeout;
        let response = timeout(after, sender.send_request(origin_form(request))).await;
        let response = response.map_err(|_| SendError::Timeout {
            what: "the response to an upgrade request",
            after,
        })?;
        Ok(response
            .map_err(failed)?
            .map(|body| body.map_err(Into::into).boxed_unsync()))
    }
}

/// Converts a connection error to a request error.
fn unconnected(service: &Service, error: &io::Error) -> SendError {
    let (to, why) = (service.id(), error.to_string());
    match error.kind() {
        ErrorKind::PermissionDenied => SendError::Denied { to, why },
        ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable => SendError::Refused { to, why },
        _ => SendError::Failed { to, why },
    }
}

/// Drives a connection until its response is read. The reader of the response sees any error.
async fn drive(connection: impl Future<Output = Result<(), hyper::Error>>) {
    let _ = connection.await;
}

/// Converts a request to origin form: only the path in the URI, and the host in a header.
fn origin_form(mut request: Request<Body>) -> Request<Body> {
    if let Some(authority) = request.uri().authority()
        && !request.headers().contains_key(header::HOST)
        && let Ok(host) = HeaderValue::from_str(authority.as_str())
    {
        request.headers_mut().insert(header::HOST, host);
    }
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = path.map_or_else(|| Uri::from_static("/"), Uri::from);
    *request.version_mut() = Version::HTTP_11;
    // The connection serves only this request, unless it is upgraded.
    let headers = request.headers_mut();
    if !headers.contains_key(header::UPGRADE) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    nominate_te(headers);
    request
}
