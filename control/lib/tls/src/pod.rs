//! HTTPS to a port of a pod, over a stream that the caller has opened.
//!
//! Releases before 0.5.0 called pods without TLS, so a port may turn out to serve plain HTTP. Only its first byte decides that. A
//! rejected certificate is therefore never [`HandshakeError::NotTls`].

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::header::{HOST, UPGRADE};
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_util::io::InspectReader;

use crate::config::{client_config, trusting_config};
use crate::{ClientBody, H2_CONNECTION_WINDOW, H2_STREAM_WINDOW, Identity, TlsError, chain};

/// The upgrade with which the API server asks a node for a [`Stream`].
pub const POD_SOCKET: &str = "euston-pod-socket";

/// The content types with which a TLS server can begin: an alert or a handshake (RFC 8446, 5.1).
const FIRST_RECORDS: [u8; 2] = [21, 22];
/// Offered as a protocol, which a TLS server ignores (RFC 7301, 3.2). An HTTP server that reads up to the empty line finds it in the
/// ClientHello, and responds instead of waiting.
const END_OF_HEAD: &[u8] = b"\r\n\r\n";
const HTTP1: &[u8] = b"http/1.1";
const HTTP2: &[u8] = b"h2";
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// A connection to a pod's port.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The port has sent something else, or has closed the connection without a byte.
    #[error("the port does not serve TLS")]
    NotTls,
    /// The port serves TLS.
    #[error("tls: {}", chain(.0))]
    Failed(io::Error),
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// One request over HTTP/1.1, which may be an upgrade.
    Once,
    /// Many requests, over HTTP/2 if the server offers it.
    Shared,
}

/// The trust settings for one server.
#[derive(Clone)]
pub struct PodClient {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl PodClient {
    /// A client that requires a certificate for `name` from a CA of `ca_pem`.
    ///
    /// # Errors
    /// When a PEM text or the name is not usable.
    pub fn verifying(
        ca_pem: &str,
        name: &str,
        identity: Option<&Identity>,
    ) -> Result<Self, TlsError> {
        Self::with(client_config(ca_pem, identity)?, name)
    }

    /// A client that accepts any certificate.
    ///
    /// # Errors
    /// When the identity or the name is not usable.
    pub fn trusting(name: &str, identity: Option<&Identity>) -> Result<Self, TlsError> {
        Self::with(trusting_config(identity)?, name)
    }

    fn with(config: ClientConfig, name: &str) -> Result<Self, TlsError> {
        let name = ServerName::try_from(name.to_owned())
            .map_err(|error| TlsError::unusable(format!("the server name {name:?}"), error))?;
        let config = Arc::new(config);
        Ok(Self { config, name })
    }

    /// Starts TLS and HTTP. The caller applies the timeout.
    ///
    /// # Errors
    /// See [`HandshakeError`].
    #[inline(never)]
    pub fn connect(
        &self,
        stream: Box<dyn Stream>,
        usage: Usage,
    ) -> Boxed<Result<PodConnection, HandshakeError>> {
        let protocols: &[&[u8]] = match usage {
            Usage::Once => &[HTTP1, END_OF_HEAD],
            Usage::Shared => &[HTTP2, HTTP1, END_OF_HEAD],
        };
        let mut config = ClientConfig::clone(&self.config);
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        let name = self.name.clone();
        Box::pin(async move {
            let first = Arc::new(OnceLock::new());
            let noted = first.clone();
            let stream = InspectReader::new(stream, move |bytes: &[u8]| {
                if let Some(byte) = bytes.first() {
                    noted.get_or_init(|| *byte);
                }
            });
            let connecting = TlsConnector::from(Arc::new(config)).connect(name, stream);
            let tls = connecting.await.map_err(|error| match first.get() {
                Some(byte) if FIRST_RECORDS.contains(byte) => HandshakeError::Failed(error),
                _ => HandshakeError::NotTls,
            })?;
            let is_http2 = tls.get_ref().1.alpn_protocol() == Some(HTTP2);
            let sender = start_http(Box::new(tls), is_http2).await;
            sender
                .map(PodConnection)
                .map_err(|error| HandshakeError::Failed(io::Error::other(error)))
        })
    }
}

type Boxed<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send>>;

/// The reader of a response sees any error of the connection's task.
async fn start_http(stream: Box<dyn Stream>, is_http2: bool) -> hyper::Result<Sender> {
    let stream = TokioIo::new(stream);
    if !is_http2 {
        let (sender, connection) = http1::handshake(stream).await?;
        tokio::spawn(connection.with_upgrades());
        return Ok(Sender::Http1(sender));
    }
    let (sender, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .initial_stream_window_size(H2_STREAM_WINDOW)
        .initial_connection_window_size(H2_CONNECTION_WINDOW)
        .handshake(stream)
        .await?;
    tokio::spawn(connection);
    Ok(Sender::Http2(sender))
}

enum Sender {
    Http1(http1::SendRequest<ClientBody>),
    Http2(http2::SendRequest<ClientBody>),
}

/// An HTTPS connection. It closes when it is dropped and its responses are read.
pub struct PodConnection(Sender);

/// A request without a response.
#[derive(Debug, thiserror::Error)]
#[error("{}", chain(.error))]
pub struct Unanswered {
    error: hyper::Error,
    /// The request, if the connection had closed before any of it was sent.
    pub unsent: Option<Box<Request<ClientBody>>>,
}

impl PodConnection {
    /// Another handle, if the connection carries concurrent requests.
    pub fn share(&self) -> Option<Self> {
        match &self.0 {
            Sender::Http1(_) => None,
            Sender::Http2(sender) => Some(Self(Sender::Http2(sender.clone()))),
        }
    }

    /// Whether it takes a request now.
    pub fn is_ready(&self) -> bool {
        match &self.0 {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }

    /// Whether it will never take one.
    pub fn is_closed(&self) -> bool {
        match &self.0 {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }

    /// Sends a request whose URI is absolute. The caller applies the timeout.
    ///
    /// # Errors
    /// When the connection breaks before the response head.
    #[inline(never)]
    pub fn send(
        &mut self,
        request: Request<ClientBody>,
    ) -> Boxed<Result<Response<Incoming>, Unanswered>> {
        let uri = request.uri().clone();
        let response: Boxed<_> = match &mut self.0 {
            Sender::Http1(sender) => Box::pin(sender.try_send_request(origin_form(request))),
            Sender::Http2(sender) => Box::pin(sender.try_send_request(request)),
        };
        Box::pin(async move {
            response.await.map_err(|mut failure| {
                let unsent = failure.take_message().map(|mut request| {
                    *request.uri_mut() = uri;
                    Box::new(request)
                });
                let error = failure.into_error();
                Unanswered { error, unsent }
            })
        })
    }
}

/// What a request needs of its connection.
pub fn usage_of(request: &Request<ClientBody>) -> Usage {
    match request.headers().contains_key(UPGRADE) {
        true => Usage::Once,
        false => Usage::Shared,
    }
}

/// Converts a request to HTTP/1.1's origin form: only the path in the URI, and the host in a header, unless that is set.
pub fn origin_form<B>(mut request: Request<B>) -> Request<B> {
    if let Some(authority) = request.uri().authority()
        && !request.headers().contains_key(HOST)
        && let Ok(host) = HeaderValue::from_str(authority.as_str())
    {
        request.headers_mut().insert(HOST, host);
    }
    *request.version_mut() = http::Version::HTTP_11;
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = Uri::from(path.unwrap_or(PathAndQuery::from_static("/")));
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    const NAME: &str = "hook.shop.svc";

    fn certificate(name: &str) -> Identity {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        Identity {
            cert_pem: made.cert.pem(),
            key_pem: made.signing_key.serialize_pem(),
        }
    }

    /// Connects to a server, and returns the error's text or "connected".
    async fn outcome<F: Future<Output = ()> + Send + 'static>(
        client: &PodClient,
        serve: impl FnOnce(DuplexStream) -> F,
    ) -> String {
        let (near, far) = duplex(1 << 16);
        tokio::spawn(serve(far));
        let connecting = client.connect(Box::new(near), Usage::Once);
        match tokio::time::timeout(Duration::from_secs(60), connecting).await {
            Ok(Ok(_)) => "connected".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response".to_owned(),
        }
    }

    async fn serve_tls(identity: Identity, stream: DuplexStream) {
        let config =
            crate::server_config(&identity.cert_pem, &identity, crate::ClientAuth::Optional);
        let accepted = tokio_rustls::TlsAcceptor::from(config.unwrap()).accept(stream);
        if let Ok(mut stream) = accepted.await {
            let _ = stream.read(&mut [0]).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejected_certificate_is_not_taken_for_plain_http() {
        let (right, unknown, misnamed) = (certificate(NAME), certificate(NAME), certificate("a"));
        let bundle = right.cert_pem.clone() + &misnamed.cert_pem;
        let verifying = PodClient::verifying(&bundle, NAME, None).unwrap();
        let trusting = PodClient::trusting(NAME, None).unwrap();
        for (client, identity, expect) in [
            (&verifying, &right, "connected"),
            (&verifying, &unknown, "invalid peer certificate"),
            (&verifying, &misnamed, "invalid peer certificate"),
            (&trusting, &unknown, "connected"),
        ] {
            let got = outcome(client, |stream| serve_tls(identity.clone(), stream)).await;
            assert!(got.contains(expect), "{got}, not {expect}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_waits_for_the_empty_line_is_recognized() {
        let client = PodClient::trusting(NAME, None).unwrap();
        for (reply, expect) in [
            (
                &b"HTTP/1.1 400 Bad Request\r\n\r\n"[..],
                "the port does not",
            ),
            (b"<!DOCTYPE HTML>", "the port does not"),
            (b"", "the port does not"),
            // An alert, and a handshake that breaks off.
            (b"\x15\x03\x03\x00\x02\x02\x50", "tls: "),
            (b"\x16\x03", "tls: "),
        ] {
            let got = outcome(&client, |mut stream| async move {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                stream.write_all(reply).await.unwrap();
            });
            let got = got.await;
            assert!(got.starts_with(expect), "{reply:?}: {got}");
        }
    }
}
