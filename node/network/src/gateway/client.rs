//! The address and scheme of a client, and the headers that tell a pod about them.

use crate::message;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use std::net::{IpAddr, SocketAddr};

/// Headers that identify the client to a pod. Values that the client sent are not trusted.
static FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
/// Headers that are added to a request.
const ADDED: usize = 6;
/// The entries of `X-Forwarded-For` that are read, from its end.
const HOPS_MAX: usize = 16;

/// A client, as the gateway or a trusted proxy saw it.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) ip: IpAddr,
    pub(super) tls: bool,
    /// The port that it connected to; `None` behind a proxy, where the request's host has it.
    pub(super) port: Option<u16>,
    text: HeaderValue,
    /// The node identifier of RFC 7239.
    node: Box<str>,
}

/// Some proxies add the client's port.
fn address(text: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(text.trim_ascii()).ok()?;
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    text.parse()
        .ok()
        .or_else(with_port)
        .map(|ip: IpAddr| ip.to_canonical())
}

impl Client {
    /// Never returns `None`, because addresses are visible ASCII.
    pub(super) fn new(ip: IpAddr, tls: bool, port: Option<u16>) -> Option<Self> {
        let text = ip.to_string();
        let node = match ip {
            IpAddr::V4(_) => text.clone(),
            IpAddr::V6(_) => format!("\"[{text}]\""),
        };
        Some(Self {
            ip,
            tls,
            port,
            text: HeaderValue::try_from(text).ok()?,
            node: node.into(),
        })
    }

    /// The client of a trusted proxy; `None` if the headers name none. Each proxy appends the address that it saw, so the last
    /// one that is not trusted is the client's, and all before it may be forged. Other headers are not read, because many
    /// proxies pass them on unchanged.
    pub(super) fn behind(
        &self,
        headers: &HeaderMap,
        is_trusted: impl Fn(IpAddr) -> bool,
    ) -> Option<Self> {
        if !headers.contains_key(&FOR) && !headers.contains_key(&PROTO) {
            return None;
        }
        let lines = headers.get_all(&FOR).into_iter().rev();
        let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut ip = self.ip;
        for hop in hops.take(HOPS_MAX).map_while(address) {
            ip = hop;
            if !is_trusted(hop) {
                break;
            }
        }
        let scheme = message::elements(headers, &PROTO).last();
        let is_tls = |name: &str| {
            ["https", "wss"]
                .iter()
                .any(|tls| name.eq_ignore_ascii_case(tls))
        };
        Self::new(ip, scheme.map_or(self.tls, is_tls), None)
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }

    /// The port that it used for a request to this host.
    pub(super) fn port_for(&self, authority: &Authority) -> u16 {
        let usual = if self.tls { 443 } else { 80 };
        self.port.or_else(|| authority.port_u16()).unwrap_or(usual)
    }

    /// Replaces the headers that identify it.
    pub(super) fn identify(
        &self,
        headers: &mut HeaderMap,
        authority: &Authority,
    ) -> Result<(), &'static str> {
        let value = |text: String| HeaderValue::try_from(text).map_err(|_| "the host is invalid");
        let (Self { text, node, .. }, proto) = (self, self.scheme());
        let host = match headers.get(header::HOST).cloned() {
            Some(host) => host,
            None => value(authority.as_str().to_owned())?,
        };
        // RFC 7239
        let forwarded = format!("for={node};host=\"{authority}\";proto={proto}");
        headers.reserve(ADDED);
        headers.insert(header::FORWARDED, value(forwarded)?);
        headers.insert(&FOR, text.clone());
        headers.insert(&REAL_IP, text.clone());
        headers.insert(&HOST, host);
        headers.insert(&PROTO, HeaderValue::from_static(proto));
        headers.insert(&PORT, HeaderValue::from(self.port_for(authority)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_is_the_last_address_that_is_not_trusted() {
        let proxy = Client::new([10, 0, 0, 1].into(), false, Some(80)).unwrap();
        for (lines, expect) in [
            ("192.0.2.1", "192.0.2.1"),
            ("10.9.9.9, 192.0.2.1, 10.0.0.2", "192.0.2.1"),
            ("198.51.100.1|192.0.2.1:4711", "192.0.2.1"),
            ("é, [2001:db8::1]:80", "2001:db8::1"),
            ("192.0.2.1, unknown, 10.0.0.2", "10.0.0.2"),
            ("", "10.0.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines.split('|') {
                headers.append(&FOR, HeaderValue::from_bytes(line.as_bytes()).unwrap());
            }
            let client = proxy.behind(&headers, |ip| ip.to_string().starts_with("10."));
            assert_eq!(client.unwrap().ip.to_string(), expect, "{lines}");
        }
    }
}
