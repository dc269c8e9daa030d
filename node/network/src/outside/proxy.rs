//! Guests' requests through the node's forward proxy (`HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY`, `NO_PROXY`).
//!
//! HTTPS is tunnelled with CONNECT. Plain HTTP is sent in absolute form (RFC 9112, 3.2.2), because proxies commonly
//! allow CONNECT to port 443 only.

use super::connector::Tcp;
use super::{CONNECT_TIMEOUT, Forbidden};
use crate::body::{Body, BoxError};
use crate::policy;
use futures::future::BoxFuture;
use http::uri::Scheme;
use http::{Request, Uri, header};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::{Service, ServiceExt};

/// Behind a proxy, the node's resolver may never respond for external names.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Which proxy, if any, a destination is reached through.
#[derive(Clone)]
pub(super) struct Proxies(pub(super) Arc<Matcher>);

impl Proxies {
    /// Whether `request` goes through a proxy. Adds the proxy's credentials to one that is not tunnelled.
    pub(super) fn prepare(&self, request: &mut Request<Body>) -> bool {
        let Some(proxy) = self.0.intercept(request.uri()) else {
            return false;
        };
        if let (false, Some(credentials)) = (is_https(request.uri()), proxy.basic_auth()) {
            request
                .headers_mut()
                .insert(header::PROXY_AUTHORIZATION, credentials.clone());
        }
        true
    }
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme() == Some(&Scheme::HTTPS)
}

impl Service<Uri> for Proxies {
    type Response = Proxied;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Proxied, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let proxy = self.0.intercept(&uri);
        Box::pin(async move {
            let proxy = proxy.ok_or("no proxy is set for this destination")?;
            check_addresses(uri.host().unwrap_or_default()).await?;
            let absolute_form = !is_https(&uri);
            let io = match absolute_form {
                true => Tcp::new().oneshot(address(&proxy)?).await?,
                false => tunnel(&proxy, uri).await?,
            };
            Ok(Proxied { io, absolute_form })
        })
    }
}

/// The proxy picks the address, so every address of the name must be allowed. A name that only the proxy can resolve
/// is left to the proxy's rules.
async fn check_addresses(host: &str) -> Result<(), BoxError> {
    // Outside the timeout, or a tenant could skip the check by using up its lookups.
    let lookup = super::account::begin_lookup(host).await?;
    let lookup = timeout(LOOKUP_TIMEOUT, lookup).await;
    let mut addresses = lookup.ok().and_then(Result::ok).into_iter().flatten();
    addresses
        .try_for_each(|address| policy::outside(address.ip()).map_err(|why| Forbidden(why).into()))
}

/// A connection to `destination` through `proxy`.
pub(super) async fn tunnel(
    proxy: &Intercept,
    destination: Uri,
) -> Result<TokioIo<TcpStream>, BoxError> {
    let mut tunnel = Tunnel::new(address(proxy)?, Tcp::new());
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    Ok(timeout(CONNECT_TIMEOUT, tunnel.oneshot(destination)).await??)
}

fn address(proxy: &Intercept) -> Result<Uri, BoxError> {
    match proxy.uri().scheme_str() {
        Some("http") => Ok(proxy.uri().clone()),
        _ => Err("the node's proxy must have an http:// URL".into()),
    }
}

/// A connection to a proxy.
pub(super) struct Proxied {
    io: TokioIo<TcpStream>,
    absolute_form: bool,
}

impl Connection for Proxied {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.absolute_form)
    }
}

impl Read for Proxied {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Proxied {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
