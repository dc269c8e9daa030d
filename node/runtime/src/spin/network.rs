//! A component's network: the pod's, restricted by `allowed_outbound_hosts`, and calls within the application.

use crate::response::error_response;
use crate::triggers::LOG_CONTEXT;
use crate::triggers::http::Dispatcher;
use async_trait::async_trait;
use bytes::Bytes;
use euston_sandbox::sockets::{Datagrams, NameError, Port, SocketPermit, Sockets, Stream};
use euston_sandbox::{
    Body, HandleError, LogLevel, OutboundError, OutboundHttp, OutboundOptions, Output,
};
use euston_spin::{AllowedHosts, chained_component, is_self_host};
use futures::future::BoxFuture;
use http::uri::Authority;
use http::{Request, Response, Uri};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

/// The authority that a relative URL gets.
const SELF_HOST: &str = "self.alt";

/// The destinations that one component may reach.
pub(super) struct HostPolicy {
    pub(super) component: String,
    pub(super) hosts: AllowedHosts,
    pub(super) output: Arc<dyn Output>,
}

impl HostPolicy {
    /// Logs a denial, since the guest's error code carries no reason.
    fn deny(&self, destination: &str) -> String {
        let message = format!(
            "component {:?} may not reach {destination}; add it to allowed_outbound_hosts",
            self.component
        );
        self.output.log(LogLevel::Warn, LOG_CONTEXT, &message);
        message
    }

    fn check_socket(&self, scheme: &str, to: SocketAddr) -> io::Result<()> {
        if self.hosts.allows(scheme, &to.ip().to_string(), to.port()) {
            return Ok(());
        }
        Err(io::Error::new(
            ErrorKind::PermissionDenied,
            self.deny(&format!("{scheme}://{to}")),
        ))
    }
}

/// Outgoing HTTP requests.
pub(super) struct RestrictedHttp {
    pub(super) policy: Arc<HostPolicy>,
    /// For requests that leave the container.
    pub(super) http: Arc<dyn OutboundHttp>,
    /// Weak, because the dispatcher holds the component that holds this.
    pub(super) dispatcher: Weak<Dispatcher>,
}

impl RestrictedHttp {
    async fn call(
        &self,
        id: Option<&str>,
        request: Request<Body>,
    ) -> Result<Response<Body>, OutboundError> {
        let dispatcher = self
            .dispatcher
            .upgrade()
            .ok_or(OutboundError::ConnectionRefused)?;
        match dispatcher.handle_internal(id, request).await {
            Err(HandleError::Stopped) => Err(OutboundError::ConnectionRefused),
            // As in Spin, the caller gets what a client would.
            response => Ok(response.unwrap_or_else(|error| error_response(&error))),
        }
    }
}

#[async_trait]
impl OutboundHttp for RestrictedHttp {
    fn default_authority(&self) -> Option<Authority> {
        Some(Authority::from_static(SELF_HOST))
    }

    async fn send(
        &self,
        mut request: Request<Body>,
        options: OutboundOptions,
    ) -> Result<Response<Body>, OutboundError> {
        let uri = request.uri().clone();
        let host = uri.host().unwrap_or_default();
        // Spin's SDKs send a relative URL with a port and no host.
        if host.is_empty() || is_self_host(host) {
            if !self.policy.hosts.allows_self() {
                return Err(OutboundError::Denied(self.policy.deny("http://self")));
            }
            let target = uri.path_and_query().map_or("/", |target| target.as_str());
            let own = Uri::builder()
                .scheme("http")
                .authority(SELF_HOST)
                .path_and_query(target)
                .build();
            *request.uri_mut() = own.map_err(|error| OutboundError::Other(error.to_string()))?;
            return self.call(None, request).await;
        }
        let (scheme, default_port) = if options.use_tls {
            ("https", 443)
        } else {
            ("http", 80)
        };
        let port = uri.port_u16().unwrap_or(default_port);
        if !self.policy.hosts.allows(scheme, host, port) {
            return Err(OutboundError::Denied(
                self.policy.deny(&format!("{scheme}://{host}:{port}")),
            ));
        }
        match chained_component(host) {
            Some(id) => self.call(Some(id), request).await,
            None => self.http.send(request, options).await,
        }
    }
}

/// TCP and UDP sockets.
pub(super) struct RestrictedSockets {
    pub(super) policy: Arc<HostPolicy>,
    pub(super) sockets: Arc<dyn Sockets>,
}

impl Sockets for RestrictedSockets {
    fn socket(&self) -> io::Result<SocketPermit> {
        self.sockets.socket()
    }

    fn bind(&self, _: SocketAddr) -> io::Result<Arc<dyn Port>> {
        Err(io::Error::new(
            ErrorKind::PermissionDenied,
            "a Spin component cannot bind a TCP port",
        ))
    }

    fn connect(
        &self,
        from: Option<SocketAddr>,
        to: SocketAddr,
    ) -> BoxFuture<'static, io::Result<Arc<dyn Stream>>> {
        match self.policy.check_socket("tcp", to) {
            Ok(()) => self.sockets.connect(from, to),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn bind_datagrams(&self, at: SocketAddr) -> io::Result<Arc<dyn Datagrams>> {
        let socket = self.sockets.bind_datagrams(at)?;
        Ok(Arc::new(RestrictedDatagrams {
            socket,
            policy: self.policy.clone(),
        }))
    }

    fn lookup(&self, name: String) -> BoxFuture<'static, Result<Vec<IpAddr>, NameError>> {
        self.sockets.lookup(name)
    }
}

struct RestrictedDatagrams {
    socket: Arc<dyn Datagrams>,
    policy: Arc<HostPolicy>,
}

impl Datagrams for RestrictedDatagrams {
    fn local(&self) -> SocketAddr {
        self.socket.local()
    }

    fn poll_receivable(&self, cx: &Context<'_>) -> Poll<()> {
        self.socket.poll_receivable(cx)
    }

    fn connect(&self, peer: Option<SocketAddr>) {
        self.socket.connect(peer);
    }

    fn take_error(&self) -> Option<io::Error> {
        self.socket.take_error()
    }

    fn receive(&self) -> Option<(SocketAddr, Bytes)> {
        self.socket.receive()
    }

    fn send(&self, to: SocketAddr, bytes: Bytes) -> io::Result<()> {
        self.policy.check_socket("udp", to)?;
        self.socket.send(to, bytes)
    }
}
