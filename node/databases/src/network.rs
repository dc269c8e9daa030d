//! TCP and TLS connections to database servers, through the caller's network.

use crate::Error;
use futures::future::BoxFuture;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A byte stream to a server.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// The only way in which this crate reaches a server.
pub trait Network: Send + Sync {
    /// Resolves `host`, a name or an IP address, and connects to it.
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Transport>>>;

    /// Reports a denied address or a rejected certificate to the operator.
    fn log(&self, message: &str);
}

/// Decides whether a scheme, host and port may be used. IPv6 hosts have no brackets.
pub type Allow = dyn Fn(&str, &str, u16) -> bool + Send + Sync;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Escaped, because the host comes from the guest and is logged.
        let (host, port) = (self.host.escape_debug(), self.port);
        match self.host.contains(':') {
            true => write!(f, "[{host}]:{port}"),
            false => write!(f, "{host}:{port}"),
        }
    }
}

#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) tls: Arc<ClientConfig>,
}

impl Dialer {
    pub(crate) fn authorize(
        &self,
        allow: &Allow,
        scheme: &str,
        to: &Endpoint,
    ) -> Result<(), Error> {
        if allow(scheme, &to.host, to.port) {
            return Ok(());
        }
        let denied = Error::Denied(format!("{scheme}://{to}"));
        self.network.log(&denied.to_string());
        Err(denied)
    }

    pub(crate) async fn connect(&self, to: &Endpoint) -> Result<Box<dyn Transport>, Error> {
        let connected = self.network.connect(&to.host, to.port).await;
        connected.map_err(|error| Error::Connection(format!("cannot connect to {to}: {error}")))
    }

    pub(crate) async fn start_tls(
        &self,
        host: &str,
        transport: Box<dyn Transport>,
    ) -> Result<TlsStream<Box<dyn Transport>>, Error> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| Error::Address(format!("{host:?} is not a valid TLS server name")))?;
        let handshake = TlsConnector::from(self.tls.clone()).connect(name, transport);
        handshake.await.map_err(|error| {
            let message = format!("TLS handshake with {host} failed: {error}");
            self.network.log(&message);
            Error::Connection(message)
        })
    }
}
