//! What an intermediary changes in an HTTP message (RFC 9110, 7.6; RFC 9113, 8.2). Every path uses these rules.

use crate::body::{Body, empty, plain};
use http::uri::{Authority, Parts, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http::{Version, header, request};
use std::net::IpAddr;

/// The limit on the head of a client's request. Browsers with many cookies send 16 KiB.
pub(crate) const HEAD_BYTES_MAX: u32 = 64 << 10;
/// The limit on the head of a backend's response over HTTP/2, close to hyper's for HTTP/1.1.
pub(crate) const RESPONSE_HEAD_BYTES_MAX: u32 = 400 << 10;

/// Fields that apply to one connection, besides those that `Connection` names.
static HOP_BY_HOP: [HeaderName; 7] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::TE,
    HeaderName::from_static("http2-settings"),
];

/// Marks a request whose client used TLS. Its URI keeps the scheme `http`, which selects the transport to the backend.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientTls;

/// Gives the URI the scheme that the client used. Call it only once the request can no longer go to another endpoint.
pub fn restore_scheme(request: &mut Request<Body>) {
    if request.extensions().get::<ClientTls>().is_some() {
        let mut parts = request.uri().clone().into_parts();
        parts.scheme = Some(Scheme::HTTPS);
        if let Ok(uri) = Uri::from_parts(parts) {
            *request.uri_mut() = uri;
        }
    }
}

/// The elements of a field whose value is a comma-separated list.
pub(crate) fn elements<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter();
    let values = values.filter_map(|value| value.to_str().ok());
    values.flat_map(|text| text.split(',')).map(str::trim)
}

/// Removes the fields that apply to one connection. `TE: trailers` stays, because trailers are forwarded.
pub fn strip_hop_by_hop(headers: &mut HeaderMap) {
    if !headers.keys().any(|name| HOP_BY_HOP.contains(name)) {
        return;
    }
    let trailers = elements(headers, &header::TE).any(|one| one.eq_ignore_ascii_case("trailers"));
    let named = elements(headers, &header::CONNECTION).filter_map(|name| name.parse().ok());
    let named: Vec<HeaderName> = named.collect();
    for name in named.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
    if trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
}

/// HTTP/1.1 requires `Connection` to name `TE` (RFC 9110, 10.1.4).
pub(crate) fn nominate_te(headers: &mut HeaderMap) {
    if headers.contains_key(header::TE) {
        headers.append(header::CONNECTION, HeaderValue::from_static("te"));
        join(headers, &header::CONNECTION, ", ");
    }
}

/// Replaces the lines of a repeated field by one.
pub(crate) fn join(headers: &mut HeaderMap, name: &HeaderName, separator: &str) {
    let lines = headers.get_all(name);
    if lines.iter().nth(1).is_none() {
        return;
    }
    let lines: Vec<&[u8]> = lines.iter().map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&lines.join(separator.as_bytes())) {
        headers.insert(name, joined);
    }
}

/// Appends an element for this hop to `Forwarded` (RFC 7239). `client` is a pod, whose address is IPv4.
pub(crate) fn add_forwarded(request: &mut Request<Body>, client: IpAddr) {
    let host = request.uri().authority().map_or("", Authority::as_str);
    if let Ok(element) = format!("for={client};host=\"{host}\";proto=http").try_into() {
        request.headers_mut().append(header::FORWARDED, element);
        join(request.headers_mut(), &header::FORWARDED, ", ");
    }
}

/// The host that a request names, if any. Conflicting names could bypass a routing rule, so they are rejected.
pub(crate) fn authority(head: &request::Parts) -> Result<Option<Authority>, &'static str> {
    let mut hosts = head.headers.get_all(header::HOST).iter();
    let host = hosts.next();
    if hosts.next().is_some() {
        return Err("a request has one Host header, not several");
    }
    let host = host
        .map(|host| Authority::try_from(host.as_bytes()))
        .transpose()
        .map_err(|_| "the Host header is not a host and port")?;
    let authority = match (head.uri.authority().cloned(), host) {
        (Some(target), Some(host)) if !target.host().eq_ignore_ascii_case(host.host()) => {
            return Err("the Host header and the request target name different hosts");
        }
        (Some(target), _) => Some(target),
        (None, host) => host,
    };
    if authority
        .as_ref()
        .is_some_and(|one| one.as_str().contains('@'))
    {
        return Err("the host must not include a user name");
    }
    Ok(authority)
}

/// The node's own response to a request that cannot be forwarded.
pub(crate) fn own_response(head: &request::Parts) -> Option<Response<Body>> {
    if head.method == Method::CONNECT {
        let why = "CONNECT is not supported";
        return Some(plain(StatusCode::NOT_IMPLEMENTED, why));
    }
    let mut codings = elements(&head.headers, &header::TRANSFER_ENCODING);
    if codings.any(|coding| !coding.eq_ignore_ascii_case("chunked")) {
        let why = "the only supported transfer coding is chunked";
        return Some(plain(StatusCode::NOT_IMPLEMENTED, why));
    }
    // The target `*` addresses the server and no resource (RFC 9112, 3.2.4).
    (head.uri.path() == "*").then(|| match head.method {
        Method::OPTIONS => Response::new(empty()),
        _ => plain(StatusCode::BAD_REQUEST, "only OPTIONS has the target *"),
    })
}

/// Turns a client's request into the form that backends get: an absolute `http` URI, one `Cookie` field, and no
/// hop-by-hop fields.
pub(crate) fn normalize_request(
    head: &mut request::Parts,
    authority: Authority,
) -> Result<(), &'static str> {
    // The target's port takes precedence (RFC 9112, 3.2.2).
    if let Some(host) = head.headers.get_mut(header::HOST)
        && host.as_bytes() != authority.as_str().as_bytes()
    {
        *host = HeaderValue::from_str(authority.as_str()).map_err(|_| "the host is invalid")?;
    }
    let path = head.uri.path_and_query().cloned();
    let mut uri = Parts::default();
    uri.scheme = Some(Scheme::HTTP);
    uri.authority = Some(authority);
    uri.path_and_query = Some(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
    head.uri = Uri::from_parts(uri).map_err(|_| "the request target is not a path")?;
    strip_hop_by_hop(&mut head.headers);
    join(&mut head.headers, &header::COOKIE, "; ");
    Ok(())
}

/// The status that a response counts as. gRPC sends failures with status 200.
#[inline]
pub(crate) fn effective_status(response: &Response<Body>) -> StatusCode {
    static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
    match response
        .headers()
        .get(&GRPC_STATUS)
        .map(HeaderValue::as_bytes)
    {
        // UNKNOWN, INTERNAL and DATA_LOSS
        Some(b"2" | b"13" | b"15") => StatusCode::INTERNAL_SERVER_ERROR,
        Some(b"14") => StatusCode::SERVICE_UNAVAILABLE,
        _ => response.status(),
    }
}

/// Turns a backend's response into the form that clients get. An intermediary sends its own HTTP version (RFC 9110, 6.2).
pub(crate) fn normalize_response(mut response: Response<Body>) -> Response<Body> {
    *response.version_mut() = Version::HTTP_11;
    strip_hop_by_hop(response.headers_mut());
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hop_by_hop_fields_are_removed_and_trailers_stay_accepted() {
        for (given, expect) in [
            ("a: 1|te: gzip", "a: 1"),
            ("te: gzip;q=0.5, Trailers", "te: trailers"),
            ("connection: TE|te: trailers", "te: trailers"),
            (
                "connection: a,, B|connection: c|a: 1|b: 2|c: 3|d: 4",
                "d: 4",
            ),
            ("keep-alive: timeout=5|upgrade: h2c|http2-settings: x", ""),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in given.split('|').filter_map(|line| line.split_once(": ")) {
                headers.append(name, HeaderValue::from_static(value));
            }
            strip_hop_by_hop(&mut headers);
            let lines = headers.iter();
            let lines = lines.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
            assert_eq!(lines.collect::<Vec<_>>().join("|"), expect, "{given}");
        }
    }
}
