//! The gateway's ports and connections.

use super::certs::Certificates;
use super::client::Client;
use super::forward::Connection;
use super::pipeline::Resources;
use super::proxy_protocol::{self, Start};
use super::routes::Routes;
use super::sockets::Sockets;
use crate::body::holding;
use crate::listeners::Listeners;
use crate::message::HEAD_BYTES_MAX;
use crate::podnet::PodNet;
use crate::server::{
    Acceptors, Admit, CONNECTION_WINDOW_BYTES, CROWDED_MIN, ConnectionLimit, HeadTimer, Progress,
    STREAM_WINDOW_BYTES, Slot, TimeoutStream, Trailers,
};
use euston_gateway::model::Socket;
use euston_tls::ResponseBody;
use futures::FutureExt;
use futures::future::{Abortable, BoxFuture};
use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

/// The timeout of a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The timeout for a request's head, and for idling between two requests.
const HEAD_MAX: Duration = Duration::from_secs(60);
/// The most headers that a request may have.
const HEADERS_MAX: usize = 100;
/// Requests of one HTTP/2 connection at a time; more wait in the client.
const STREAMS_MAX: u32 = 250;
/// Streams that a client may reset before they are served. More are treated as an attack
/// (CVE-2023-44487).
const RESETS_MAX: usize = 64;
/// How long open connections may finish their requests when the gateway stops.
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// How many further ports are tried, so that several clusters can share a machine.
const NEXT_PORTS: u16 = 100;

/// Which port to serve on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ListenPort {
    /// The standard port (80, 443) if this process can bind it; otherwise the first free one from
    /// 8080 or 8443.
    #[default]
    Auto,
    /// Exactly this port.
    Fixed(u16),
    /// Disabled.
    Off,
}

impl ListenPort {
    /// Listens at all addresses, on one port.
    async fn listen(
        self,
        sockets: &Listeners,
        at: &[IpAddr],
        usual: u16,
        high: u16,
    ) -> io::Result<Vec<TcpListener>> {
        let mut listeners = Vec::new();
        let mut port = self;
        for address in at {
            let Some(listener) = port.bind(sockets, *address, usual, high).await? else {
                break;
            };
            port = Self::Fixed(listener.local_addr()?.port());
            listeners.push(listener);
        }
        Ok(listeners)
    }

    async fn bind(
        self,
        sockets: &Listeners,
        address: IpAddr,
        usual: u16,
        high: u16,
    ) -> io::Result<Option<TcpListener>> {
        let mut ports = match self {
            Self::Off => return Ok(None),
            Self::Fixed(port) => vec![port],
            Self::Auto => [usual].into_iter().chain(high..high + NEXT_PORTS).collect(),
        };
        // The port of the previous process, even if an earlier one has become free.
        ports.sort_by_key(|port| !sockets.is_inherited(SocketAddr::new(address, *port)));
        let mut failure = None;
        for port in ports {
            let at = SocketAddr::new(address, port);
            match sockets.tcp(at).await {
                Ok(listener) => return Ok(Some(listener)),
                Err(error) => {
                    let why = format!("cannot listen on {at} for Ingresses: {error}");
                    failure = Some(io::Error::new(error.kind(), why));
                }
            }
        }
        Err(failure.unwrap_or_else(|| io::ErrorKind::AddrInUse.into()))
    }
}

/// A gateway's addresses, ports and limits.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// The node's addresses. Ports are chosen on the first, and the others use the same ones.
    pub addresses: Vec<IpAddr>,
    /// For HTTP.
    pub http: ListenPort,
    /// For HTTPS.
    pub https: ListenPort,
    /// Connections at one time. A request gets 503 if its Service has used its share, and has no idle one to close.
    pub connections_max: usize,
}

/// A node's gateway.
pub struct Gateway {
    shared: Arc<Shared>,
    addresses: Vec<IpAddr>,
}

/// What all sockets have in common.
pub(super) struct Shared {
    pub(super) net: Arc<PodNet>,
    routes: Arc<Routes>,
    resources: Arc<Resources>,
    /// The standard ports for HTTP and HTTPS.
    ports: [Option<u16>; 2],
    limit: Arc<ConnectionLimit>,
    pub(super) stop: CancellationToken,
    acceptors: Acceptors,
}

/// How one socket is served.
pub(super) struct Port {
    socket: Socket,
    tls: Option<TlsAcceptor>,
    close: CancellationToken,
}

impl Port {
    pub(super) fn new(
        socket: Socket,
        certificates: Arc<Certificates>,
        close: CancellationToken,
    ) -> io::Result<Self> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut tls = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(certificates);
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let tls = socket.tls.then(|| TlsAcceptor::from(Arc::new(tls)));
        Ok(Self { socket, tls, close })
    }
}

impl Gateway {
    /// Binds the ports and starts serving.
    ///
    /// # Errors
    /// A port cannot be bound. The message names the address.
    pub async fn start(
        config: GatewayConfig,
        net: Arc<PodNet>,
        routes: Arc<Routes>,
        certificates: Arc<Certificates>,
    ) -> io::Result<Self> {
        Self::with_overflow(config, net, routes, certificates, Handle::current()).await
    }

    /// The same, with another runtime for floods of connections.
    #[doc(hidden)]
    pub async fn with_overflow(
        config: GatewayConfig,
        net: Arc<PodNet>,
        routes: Arc<Routes>,
        certificates: Arc<Certificates>,
        overflow: Handle,
    ) -> io::Result<Self> {
        let (sockets, at) = (net.listeners(), &config.addresses);
        let http = config.http.listen(sockets, at, 80, 8080).await?;
        let https = config.https.listen(sockets, at, 443, 8443).await?;
        let port = |listeners: &[TcpListener]| {
            let address = listeners.first().and_then(|one| one.local_addr().ok());
            address.map(|address| address.port())
        };
        let shared = Arc::new(Shared {
            limit: ConnectionLimit::new(config.connections_max, net.host()),
            net,
            routes,
            resources: Arc::default(),
            ports: [port(&http), port(&https)],
            stop: CancellationToken::new(),
            acceptors: Acceptors::new(overflow),
        });
        for (socket, listeners) in [(Socket::HTTP, http), (Socket::HTTPS, https)] {
            shared.spawn(
                listeners,
                Port::new(socket, certificates.clone(), shared.stop.clone())?,
            );
        }
        Ok(Self {
            shared,
            addresses: config.addresses,
        })
    }

    /// The port of HTTP.
    pub fn http(&self) -> Option<u16> {
        self.shared.ports[0]
    }

    /// The port of HTTPS.
    pub fn https(&self) -> Option<u16> {
        self.shared.ports[1]
    }

    /// The handle for further sockets. They close with the gateway.
    #[doc(hidden)]
    pub fn sockets(&self) -> Sockets {
        Sockets::new(
            self.shared.clone(),
            self.addresses.clone(),
            self.shared.acceptors.main.clone(),
        )
    }

    /// Completes when the last connection has ended, after [`Listeners::hand_over`].
    pub async fn idle(&self) {
        self.shared.acceptors.tasks.close();
        self.shared.acceptors.tasks.wait().await;
    }

    /// Stops accepting connections, and waits up to `at_most` for in-flight requests.
    pub async fn shutdown(self, at_most: Duration) {
        self.shared.stop.cancel();
        // Remaining tasks are abandoned; their sockets close with the process.
        let _ = tokio::time::timeout(at_most, self.idle()).await;
    }
}

struct OpenPort {
    shared: Arc<Shared>,
    port: Arc<Port>,
}

impl Admit for OpenPort {
    fn listeners(&self) -> &Listeners {
        self.shared.net.listeners()
    }

    fn close(&self) -> &CancellationToken {
        &self.port.close
    }

    /// A new connection has no namespace, so the gateway is crowded if many have had no response.
    async fn admit(
        &self,
        (stream, peer): (TcpStream, SocketAddr),
        progress: Arc<Progress>,
    ) -> (BoxFuture<'static, ()>, bool) {
        let (shared, port, peer) = (&self.shared, self.port.clone(), peer.ip().to_canonical());
        let (slot, evicted) = shared.limit.admit(None).await;
        let serving = (shared.clone()).connection(stream, peer, port, slot, progress);
        let serving = Abortable::new(serving, evicted).map(drop).boxed();
        (serving, shared.acceptors.unanswered.count() >= CROWDED_MIN)
    }
}

impl Shared {
    /// Not inlined, so that the request path is compiled in this crate and with its optimisation level.
    #[inline(never)]
    pub(super) fn spawn(self: &Arc<Self>, listeners: Vec<TcpListener>, port: Port) {
        let port = Arc::new(port);
        for listener in listeners {
            let (shared, port) = (self.clone(), port.clone());
            self.acceptors.start(listener, OpenPort { shared, port });
        }
    }

    /// Only a trusted proxy's PROXY header is read. That of any other peer is a malformed request.
    async fn start_of(&self, stream: &mut TcpStream, peer: IpAddr, port: &Port) -> Option<Start> {
        if !self.routes.is_trusted(peer) {
            return Some(Start::Direct);
        }
        let reading = tokio::time::timeout(HEAD_MAX, proxy_protocol::read(stream));
        Box::pin(port.close.run_until_cancelled(reading))
            .await?
            .ok()?
            .ok()
    }

    async fn connection(
        self: Arc<Self>,
        mut stream: TcpStream,
        peer: IpAddr,
        port: Arc<Port>,
        slot: Arc<Slot>,
        progress: Arc<Progress>,
    ) -> Option<()> {
        // Responses are written whole; waiting to coalesce them only adds latency.
        let _ = stream.set_nodelay(true);
        let (local, tls) = (stream.local_addr().ok()?, port.socket.tls);
        let start = self.start_of(&mut stream, peer, &port).await?;
        let connection = Connection {
            net: self.net.clone(),
            routes: self.routes.clone(),
            resources: self.resources.clone(),
            // The bytes that follow such a header may be any client's.
            may_forward: start != Start::Unknown,
            peer: match start {
                Start::Client(proxied) => Client::new(proxied.client, tls || proxied.tls, None)?,
                _ => Client::new(peer, tls, Some(local.port()))?,
            },
            local,
            socket: port.socket,
            ports: self.ports,
            // Polling a token locks it, so each connection has its own.
            close: port.close.child_token(),
            slot,
            progress,
            overflows: AtomicBool::new(true),
        };
        match &port.tls {
            None => serve(stream, connection).await,
            Some(tls) => {
                let handshake = tokio::time::timeout(HANDSHAKE_MAX, tls.accept(stream));
                // On failure, the client has received a TLS alert or has disconnected.
                serve(handshake.await.ok()?.ok()?, connection).await;
            }
        }
        Some(())
    }
}

async fn serve(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, connection: Connection) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(HeadTimer::default())
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEAD_BYTES_MAX as usize)
        .header_read_timeout(HEAD_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(HEAD_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .keep_alive_interval(HEAD_MAX);
    // Each poll locks the token, so connections must not share one.
    let close = connection.close.child_token();
    let connection = Arc::new(connection);
    let trailers = Trailers::default();
    let io = TimeoutStream::new(io);
    let (upload, io) = (io.upload(), TokioIo::new(trailers.stream(io)));
    let service = service_fn(move |request: Request<Incoming>| {
        upload.note(&request);
        let trailers = trailers.clone();
        let (connection, busy) = (connection.clone(), connection.slot.busy());
        async move {
            let (method, version) = (request.method().clone(), request.version());
            let response = trailers.divert(version, connection.handle(request).await);
            let response = response.map(|body| holding(body, busy));
            Ok::<_, Infallible>(ResponseBody::answer(&method, response))
        }
    });
    let serving = builder.serve_connection_with_upgrades(io, service);
    tokio::pin!(serving);
    tokio::select! {
        // Errors need no handling: hyper has reported them to the client if it could.
        _ = serving.as_mut() => return,
        () = close.cancelled() => serving.as_mut().graceful_shutdown(),
    }
    let _ = tokio::time::timeout(DRAIN_MAX, serving).await;
}
