//! Clients for the endpoints of Services that are outside the cluster. Requests are addressed to the
//! endpoint's IP address; its certificate may be for the requested host name or for that address.

use super::connector::Tcp;
use super::pooled;
use super::trust::rejection;
use crate::{Body, BoxError};
use ahash::AHashMap;
use futures::future::BoxFuture;
use http::Uri;
use http::uri::Scheme;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::task::{Context, Poll};
use tower::{Service, ServiceExt};

/// Host names with a pool. Beyond that, all idle connections are dropped.
const NAMES_MAX: usize = 256;

pub(super) struct EndpointClients {
    tls: ClientConfig,
    /// One pool per name, because a connection is verified for one name. Plain HTTP has none.
    clients: Mutex<AHashMap<Option<ServerName<'static>>, Client<Connector, Body>>>,
}

impl EndpointClients {
    pub(super) fn new(tls: ClientConfig) -> Self {
        Self {
            tls,
            clients: Mutex::default(),
        }
    }

    /// The client for a request whose original URI is `uri`.
    pub(super) fn get(&self, uri: &Uri) -> Client<Connector, Body> {
        let host = uri.host().filter(|_| uri.scheme() == Some(&Scheme::HTTPS));
        let name = host.and_then(|host| ServerName::try_from(host.to_owned()).ok());
        let mut clients = self.clients.lock();
        if clients.len() > NAMES_MAX {
            clients.clear();
        }
        let client = clients.entry(name).or_insert_with_key(|name| {
            pooled(Connector {
                by_name: self.connector(name.clone()),
                by_address: self.connector(None),
            })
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
        } = self.clone();
        Box::pin(async move {
            match by_name.oneshot(uri.clone()).await {
                Err(error) if rejection(&*error).is_some() => {
                    by_address.oneshot(uri).await.map_err(|_| error)
                }
                connected => connected,
            }
        })
    }
}
