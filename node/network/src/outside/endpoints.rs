//! Clients for the endpoints of Services that are outside the cluster. Requests are addressed to the
//! endpoint's IP address; its certificate may be for the requested host name or for that address.

use super::account::Counting;
use super::connector::Tcp;
use super::{is_h2c, plain_version, pool, redirect};
use crate::body::{Body, BoxError};
use crate::error::SendError;
use ahash::AHashMap;
use futures::future::BoxFuture;
use http::uri::{Authority, Scheme};
use http::{Request, Uri, header};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, ResponseFuture};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use tower::{Service, ServiceExt};

/// Routes with a pool of their own. Beyond that, all idle connections are dropped.
const ROUTES_MAX: usize = 256;

/// What the connections of one pool are for. TLS verifies one name, and HTTP/2 takes `:authority` from the URI, so
/// these requests keep their URI and the connector supplies the address.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Route {
    address: SocketAddr,
    authority: Authority,
    tls: bool,
}

type Pooled = Client<Counting<Connector>, Body>;

pub(super) struct EndpointClients {
    tls: ClientConfig,
    /// `None` is the pool for plain HTTP/1.1, whose requests carry the address in their URI.
    clients: Mutex<AHashMap<Option<Route>, Pooled>>,
}

impl EndpointClients {
    pub(super) fn new(tls: ClientConfig) -> Self {
        Self {
            tls,
            clients: Mutex::default(),
        }
    }

    /// Sends a request to the endpoint at `address`.
    pub(super) fn request(
        &self,
        address: SocketAddr,
        mut request: Request<Body>,
    ) -> Result<ResponseFuture, SendError> {
        let tls = request.uri().scheme() == Some(&Scheme::HTTPS);
        let authority = request.uri().authority();
        let authority = authority.filter(|_| tls || is_h2c(&request)).cloned();
        let route = authority.map(|authority| Route {
            address,
            authority,
            tls,
        });
        match route {
            // Over HTTP/1.1, the client derives it from the URI again.
            Some(_) => drop(request.headers_mut().remove(header::HOST)),
            None => request = redirect(request, &address.to_string())?,
        }
        Ok(self.client(route).request(plain_version(request)))
    }

    fn client(&self, route: Option<Route>) -> Pooled {
        let mut clients = self.clients.lock();
        if clients.len() > ROUTES_MAX {
            clients.clear();
        }
        let client = clients.entry(route).or_insert_with_key(|route| {
            let route = route.as_ref();
            let name =
                route.and_then(|to| ServerName::try_from(to.authority.host().to_owned()).ok());
            pool(route.is_some_and(|route| !route.tls)).build(Counting(Connector {
                by_name: self.connector(name),
                by_address: self.connector(None),
                address: route.map(|route| route.address),
            }))
        });
        client.clone()
    }

    fn connector(&self, name: Option<ServerName<'static>>) -> HttpsConnector<Tcp> {
        let mut builder = HttpsConnectorBuilder::new()
            .with_tls_config(self.tls.clone())
            .https_or_http();
        if let Some(name) = name {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        builder
            .enable_http1()
            .enable_http2()
            .wrap_connector(Tcp::new())
    }
}

#[derive(Clone)]
pub(super) struct Connector {
    by_name: HttpsConnector<Tcp>,
    by_address: HttpsConnector<Tcp>,
    /// Replaces the authority of the URI.
    address: Option<SocketAddr>,
}

impl Service<Uri> for Connector {
    type Response = <HttpsConnector<Tcp> as Service<Uri>>::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self {
            by_name,
            by_address,
            address,
        } = self.clone();
        Box::pin(async move {
            let uri: Uri = match address {
                Some(address) => {
                    format!("{}://{address}", uri.scheme_str().unwrap_or("http")).parse()?
                }
                None => uri,
            };
            match by_name.oneshot(uri.clone()).await {
                Err(error) if euston_trust::Rejection::find(&*error).is_some() => {
                    by_address.oneshot(uri).await.map_err(|_| error)
                }
                connected => connected,
            }
        })
    }
}
