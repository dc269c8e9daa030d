//! Requests pinned to one address of a name, for pods that may reach only some of its addresses.
//!
//! A pool keys connections by the URI's authority. The address is encoded into the authority here,
//! so that a request never uses a connection to an address that was not allowed for it.

use super::proxy::{self, Proxies};
use super::{
    CONNECT_TIMEOUT, EgressClient, Forbidden, Limits, Pooled, classify, exchange, plain_version,
    redirect,
};
use crate::body::Body;
use crate::error::SendError;
use crate::policy;
use crate::policy::GatewayPorts;
use euston_platform::descriptors::{self, Class};
use futures::future::BoxFuture;
use http::{Request, Response, Uri};
use hyper_rustls::ResolveServerName;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tower::Service;

/// The end of an authority that carries an address.
const MARK: &str = ".pinned";

/// `HOST.ADDRESS.pinned:PORT`; an address becomes a label of hexadecimal digits.
fn pin(host: &str, address: SocketAddr) -> String {
    let label: String = match address.ip() {
        IpAddr::V4(ip) => hex::encode(ip.octets()),
        IpAddr::V6(ip) => hex::encode(ip.octets()),
    };
    let host = host.trim_end_matches('.');
    format!("{host}.{label}{MARK}:{}", address.port())
}

fn unpin(authority: &str) -> Option<(&str, IpAddr)> {
    let (host, label) = authority.strip_suffix(MARK)?.rsplit_once('.')?;
    let ip = match label.len() {
        8 => IpAddr::from(u32::from_str_radix(label, 16).ok()?.to_be_bytes()),
        32 => IpAddr::from(u128::from_str_radix(label, 16).ok()?.to_be_bytes()),
        _ => return None,
    };
    Some((host, ip))
}

impl EgressClient {
    /// Sends a request to this address of the host that its URI names.
    pub(crate) async fn send_pinned(
        &self,
        address: SocketAddr,
        request: Request<Body>,
        limits: Limits,
    ) -> Result<Response<Body>, SendError> {
        let host = request.uri().host().unwrap_or_default();
        let to = format!("{host} ({address})");
        let authority = pin(host, address);
        let mut request = redirect(request, &authority)?;
        let clients = self.clients(&mut request).await?;
        let account = self.account(&request);
        let response = clients.pinned.request(plain_version(request));
        exchange(account, response, limits, |error| classify(error, to)).await
    }
}

/// Connects to the address that the authority carries.
#[derive(Clone)]
pub(super) struct Pinned(GatewayPorts, Proxies);

impl Service<Uri> for Pinned {
    type Response = TokioIo<TcpStream>;
    type Error = crate::body::BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self(gates, proxies) = self.clone();
        Box::pin(async move {
            let (host, ip) = uri.host().and_then(unpin).ok_or("no address is pinned")?;
            policy::outside(ip).map_err(Forbidden)?;
            let address = SocketAddr::new(ip, uri.port_u16().unwrap_or(80));
            let scheme = uri.scheme_str().unwrap_or("http");
            if let Some(proxy) = proxies.0.intercept(&format!("{scheme}://{host}").parse()?) {
                // Also for plain HTTP: in absolute form, the proxy would choose the address.
                return proxy::tunnel(&proxy, format!("{scheme}://{address}").parse()?).await;
            }
            let stream =
                tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
            descriptors::admit(&stream, Class::Application)?;
            if !gates.allow(&stream)? {
                return Err(Forbidden(policy::OWN_ADDRESS).into());
            }
            // A failure only costs latency.
            let _ = stream.set_nodelay(true);
            Ok(TokioIo::new(stream))
        })
    }
}

/// Verifies the certificate against the original host, not the encoded authority.
struct ByHost;

impl ResolveServerName for ByHost {
    fn resolve(&self, uri: &Uri) -> Result<ServerName<'static>, crate::body::BoxError> {
        let (host, _) = uri.host().and_then(unpin).ok_or("no address is pinned")?;
        Ok(ServerName::try_from(host.to_owned())?)
    }
}

/// HTTP/1.1 only, because it sends the host in a header that is independent of the encoded
/// authority.
pub(super) fn client(
    tls: &rustls::ClientConfig,
    gates: &GatewayPorts,
    proxies: &Proxies,
) -> Pooled<Pinned> {
    let connector = hyper_rustls::HttpsConnectorBuilder::new()
        .with_tls_config(tls.clone())
        .https_or_http()
        .with_server_name_resolver(ByHost)
        .enable_http1()
        .wrap_connector(Pinned(gates.clone(), proxies.clone()));
    super::pooled(connector)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_travel_in_the_authority() {
        for address in ["1.2.3.4:443", "[2606:2800::1]:80"] {
            let address: SocketAddr = address.parse().unwrap();
            let uri: Uri = format!("https://{}/a", pin("api.example.com.", address))
                .parse()
                .unwrap();
            let found = uri.host().and_then(unpin);
            assert_eq!(found, Some(("api.example.com", address.ip())));
            assert_eq!(uri.port_u16(), Some(address.port()));
        }
        assert_eq!(unpin("api.example.com"), None);
        assert_eq!(unpin("x.pinned"), None);
        assert_eq!(unpin("a.zzzzzzzz.pinned"), None);
    }
}
