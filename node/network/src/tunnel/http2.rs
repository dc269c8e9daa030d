//! Tunnels a request as an HTTP/2 request between two agents. Its destination pod, method and URI
//! travel in headers; bodies and trailers stream unchanged.

use super::lend::{Lender, lend};
use super::outcome::{Failure, REPLAY_BYTES_MAX};
use crate::body::{Body, BoxError, empty, full, plain};
use crate::error::{SendError, chain};
use crate::extensions::{ForHttpPort, ForStandby, Sender};
use crate::handler::Undelivered;
use crate::message::{ClientTls, strip_hop_by_hop};
use crate::netpolicy::Peer;
use crate::protocol::BackendProtocol;
use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use http_body::Body as _;
use http_body_util::BodyExt;
use std::future::Future;
use std::net::SocketAddr;

/// The path on the agent that takes requests from other nodes.
pub const PATH: &str = "/tunnel/http";

static TO: HeaderName = HeaderName::from_static("euston-tunnel-to");
/// The sender's identity, which the destination node checks against policies.
static FROM: HeaderName = HeaderName::from_static("euston-tunnel-from");
/// `NAMESPACE/NAME` of a ReplicaSet, if the request is for its warm standby instead of the pod at
/// the address.
static IN_PLACE_OF: HeaderName = HeaderName::from_static("euston-tunnel-in-place-of");
static METHOD: HeaderName = HeaderName::from_static("euston-tunnel-method");
static URI: HeaderName = HeaderName::from_static("euston-tunnel-uri");
/// Present if the client used TLS.
static TLS: HeaderName = HeaderName::from_static("euston-tunnel-tls");
/// Present if the request is for an HTTP port.
static HTTP_PORT: HeaderName = HeaderName::from_static("euston-tunnel-http-port");
/// `h2c` or `http1`, if the Service declares it.
static PROTOCOL: HeaderName = HeaderName::from_static("euston-tunnel-protocol");
/// On a response without content: the pod's `Content-Length`, or empty. HTTP/2 would compare it with the tunnel's content.
static LENGTH: HeaderName = HeaderName::from_static("euston-tunnel-length");
/// On a response: why the pod did not respond. Pods cannot set it.
static OUTCOME: HeaderName = HeaderName::from_static("euston-tunnel-outcome");

const REFUSED: HeaderValue = HeaderValue::from_static("refused");
const FAILED: HeaderValue = HeaderValue::from_static("failed");
const DENIED: HeaderValue = HeaderValue::from_static("denied");

/// How the exchange with the other agent broke.
#[derive(Debug)]
pub enum WireError {
    /// There was no connection, so nothing was sent.
    NotConnected(String),
    /// It failed after connecting, so the other side may have seen the request.
    Broken(String),
}

/// Sends a request to a pod of another node. `send` carries a request to that node's agent.
///
/// # Errors
/// [`Undelivered::Refused`] with the whole request if it can be retried: its body is still
/// available, and either no guest has seen it or its method is safe (RFC 9110, 9.2.1).
pub async fn exchange<F>(
    to: SocketAddr,
    request: Request<Body>,
    send: impl FnOnce(Request<Body>) -> F,
) -> Result<Response<Body>, Undelivered>
where
    F: Future<Output = Result<Response<Body>, WireError>>,
{
    let failed = move |why: String| {
        Undelivered::Failed(SendError::Failed {
            to: to.to_string(),
            why,
        })
    };
    let (head, body) = request.into_parts();
    let (body, kept) = keep(body).await.map_err(|e| failed(chain(e.as_ref())))?;
    let mut copy = Request::new(());
    *copy.method_mut() = head.method.clone();
    *copy.uri_mut() = head.uri.clone();
    *copy.headers_mut() = head.headers.clone();
    *copy.extensions_mut() = head.extensions.clone();
    let wire =
        encode(to, Request::from_parts(head, body)).map_err(|error| failed(error.to_string()))?;
    let failure = match send(wire).await {
        Err(WireError::Broken(why)) => Failure::Broken(why),
        Err(WireError::NotConnected(_)) => Failure::Unreachable,
        Ok(mut response) => match response.headers_mut().remove(&OUTCOME) {
            None => {
                restore_length(response.headers_mut());
                return Ok(response);
            }
            Some(outcome) if outcome == REFUSED => Failure::Refused,
            Some(outcome) if outcome == DENIED => {
                Failure::Denied(limited_text(response.into_body()).await)
            }
            Some(_) => Failure::Failed(limited_text(response.into_body()).await),
        },
    };
    Err(failure.undelivered(to, copy.map(|()| kept.give_back())))
}

fn restore_length(headers: &mut HeaderMap) {
    match headers.remove(&LENGTH) {
        Some(length) if length.is_empty() => headers.remove(header::CONTENT_LENGTH),
        Some(length) => headers.insert(header::CONTENT_LENGTH, length),
        None => None,
    };
}

/// How much of an error's text is read.
const TEXT_BYTES_MAX: usize = 8 * 1024;

/// The beginning of an error's text.
async fn limited_text(mut body: Body) -> String {
    let mut text = Vec::new();
    while text.len() < TEXT_BYTES_MAX {
        match body.frame().await {
            Some(Ok(frame)) => text.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
            _ => break,
        }
    }
    text.truncate(TEXT_BYTES_MAX);
    String::from_utf8_lossy(&text).trim_end().to_owned()
}

enum Kept {
    /// The content and the trailers.
    Bytes(Bytes, Option<HeaderMap>),
    Lent(Lender),
}

impl Kept {
    fn give_back(self) -> Option<Body> {
        match self {
            Kept::Bytes(bytes, trailers) => Some(replay(bytes, trailers)),
            Kept::Lent(lender) => lender.take_back(),
        }
    }
}

fn replay(bytes: Bytes, trailers: Option<HeaderMap>) -> Body {
    match trailers {
        Some(trailers) => full(bytes)
            .with_trailers(std::future::ready(Some(Ok(trailers))))
            .boxed_unsync(),
        None => full(bytes),
    }
}

async fn keep(body: Body) -> Result<(Body, Kept), BoxError> {
    if body.is_end_stream() {
        return Ok((body, Kept::Bytes(Bytes::new(), None)));
    }
    match body.size_hint().exact() {
        Some(length) if length <= REPLAY_BYTES_MAX as u64 => {
            let collected = body.collect().await?;
            let trailers = collected.trailers().cloned();
            let bytes = collected.to_bytes();
            let body = replay(bytes.clone(), trailers.clone());
            Ok((body, Kept::Bytes(bytes, trailers)))
        }
        _ => {
            let (body, lender) = lend(body);
            Ok((body, Kept::Lent(lender)))
        }
    }
}

/// The form in which a request travels. Its URI is [`PATH`] only; the transport adds the agent.
fn encode(to: SocketAddr, request: Request<Body>) -> Result<Request<Body>, http::Error> {
    let (mut head, body) = request.into_parts();
    strip_hop_by_hop(&mut head.headers);
    let headers = &mut head.headers;
    headers.remove(&FROM);
    if let Some(Sender(from)) = head.extensions.get() {
        headers.insert(&FROM, HeaderValue::try_from(from.to_wire())?);
    }
    headers.remove(&IN_PLACE_OF);
    if let Some(ForStandby((namespace, name))) = head.extensions.get() {
        let set = format!("{namespace}/{name}");
        headers.insert(&IN_PLACE_OF, HeaderValue::try_from(set)?);
    }
    match head.extensions.get() {
        Some(ClientTls) => headers.insert(&TLS, HeaderValue::from_static("1")),
        None => headers.remove(&TLS),
    };
    match head.extensions.get() {
        Some(BackendProtocol::H2c) => headers.insert(&PROTOCOL, HeaderValue::from_static("h2c")),
        Some(BackendProtocol::Http1) => {
            headers.insert(&PROTOCOL, HeaderValue::from_static("http1"))
        }
        None => headers.remove(&PROTOCOL),
    };
    match head.extensions.get() {
        Some(ForHttpPort) => headers.insert(&HTTP_PORT, HeaderValue::from_static("1")),
        None => headers.remove(&HTTP_PORT),
    };
    headers.insert(&TO, HeaderValue::try_from(to.to_string())?);
    headers.insert(&METHOD, HeaderValue::from_str(head.method.as_str())?);
    headers.insert(&URI, HeaderValue::try_from(head.uri.to_string())?);
    let mut wire = Request::new(body);
    *wire.method_mut() = Method::POST;
    *wire.uri_mut() = Uri::from_static(PATH);
    *wire.headers_mut() = head.headers;
    Ok(wire)
}

/// Reads a request from another node: the pod it is for, and the request as its sender made it.
///
/// # Errors
/// A 400 response that names the header that is missing or wrong.
#[allow(clippy::result_large_err)] // the error is the response to send, made once per broken peer
pub fn decode(wire: Request<Body>) -> Result<(SocketAddr, Request<Body>), Response<Body>> {
    let (mut head, body) = wire.into_parts();
    let from = head.headers.remove(&FROM);
    let from = from.as_ref().and_then(|value| value.to_str().ok());
    let from = from.and_then(Peer::from_wire);
    let set = head.headers.remove(&IN_PLACE_OF);
    let tls = head.headers.remove(&TLS).is_some();
    let protocol = head.headers.remove(&PROTOCOL);
    let protocol = protocol.and_then(|value| BackendProtocol::from_port_name(value.to_str().ok()?));
    let mut take = |name: &HeaderName| {
        head.headers
            .remove(name)
            // A path may be UTF-8.
            .and_then(|value| String::from_utf8(value.as_bytes().to_vec()).ok())
            .ok_or_else(|| bad_request(name))
    };
    let to = take(&TO)?.parse().map_err(|_| bad_request(&TO))?;
    let method = take(&METHOD)?.parse().map_err(|_| bad_request(&METHOD))?;
    let uri: Uri = take(&URI)?.parse().map_err(|_| bad_request(&URI))?;
    if uri.authority().is_none() {
        return Err(bad_request(&URI));
    }
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    *request.headers_mut() = head.headers;
    if request.headers_mut().remove(&HTTP_PORT).is_some() {
        request.extensions_mut().insert(ForHttpPort);
    }
    if tls {
        request.extensions_mut().insert(ClientTls);
    }
    BackendProtocol::declare(protocol, &mut request);
    if let Some(from) = from {
        request.extensions_mut().insert(Sender(from));
    }
    if let Some(set) = set {
        let set = set.to_str().ok().and_then(|set| set.split_once('/'));
        let (namespace, name) = set.ok_or_else(|| bad_request(&IN_PLACE_OF))?;
        let set = ForStandby((namespace.into(), name.into()));
        request.extensions_mut().insert(set);
    }
    Ok((to, request))
}

fn bad_request(name: &HeaderName) -> Response<Body> {
    plain(
        StatusCode::BAD_REQUEST,
        &format!("the header {name} is missing or cannot be read"),
    )
}

/// Serves a request from another node. `deliver` passes it to a pod of this node.
pub async fn serve<F>(
    wire: Request<Body>,
    deliver: impl FnOnce(SocketAddr, Request<Body>) -> F,
) -> Response<Body>
where
    F: Future<Output = Result<Response<Body>, Undelivered>>,
{
    let (to, request) = match decode(wire) {
        Ok(decoded) => decoded,
        Err(invalid) => return invalid,
    };
    let is_head = request.method() == Method::HEAD;
    let mut response = answer(deliver(to, request).await);
    let has_no_content = is_head || response.status() == StatusCode::NOT_MODIFIED;
    if !has_no_content || response.headers().contains_key(&OUTCOME) {
        return response;
    }
    let produced = response
        .body()
        .size_hint()
        .exact()
        .filter(|length| *length > 0);
    let length = response.headers_mut().remove(header::CONTENT_LENGTH);
    let length = length.or(produced.filter(|_| is_head).map(HeaderValue::from));
    let length = length.unwrap_or(HeaderValue::from_static(""));
    response.headers_mut().insert(&LENGTH, length);
    response.map(|_| empty())
}

/// Encodes a local pod's result as the tunnel's response.
pub fn answer(outcome: Result<Response<Body>, Undelivered>) -> Response<Body> {
    let (value, text) = match outcome {
        Ok(mut response) => {
            response.headers_mut().remove(&OUTCOME);
            response.headers_mut().remove(&LENGTH);
            strip_hop_by_hop(response.headers_mut());
            return response;
        }
        Err(Undelivered::Refused { why, .. }) => (REFUSED, why.to_owned()),
        Err(Undelivered::Failed(SendError::Denied { why, .. })) => (DENIED, why),
        Err(Undelivered::Failed(error)) => (FAILED, error.to_string()),
    };
    let mut response = plain(StatusCode::BAD_GATEWAY, &text);
    response.headers_mut().insert(&OUTCOME, value);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to() -> SocketAddr {
        "10.128.64.7:8080".parse().unwrap()
    }

    fn request(body: Body) -> Request<Body> {
        Request::builder()
            .method("PUT")
            .uri("http://backend.shop:8080/cookies?kind=oat")
            .header("x-trace", "1")
            .header("connection", "close")
            .body(body)
            .unwrap()
    }

    #[tokio::test]
    async fn a_request_arrives_as_it_was_sent() {
        let response = exchange(to(), request(full("abc")), |wire| async {
            assert_eq!((wire.method(), wire.uri().path()), (&Method::POST, PATH));
            let (target, request) = decode(wire).unwrap();
            assert_eq!(target, to());
            assert_eq!(request.method(), "PUT");
            assert_eq!(request.uri(), "http://backend.shop:8080/cookies?kind=oat");
            assert_eq!(request.headers().get("x-trace").unwrap(), "1");
            assert_eq!(request.headers().len(), 1, "{:?}", request.headers());
            let echoed = request.into_body();
            let mut response = Response::new(echoed);
            response
                .headers_mut()
                .insert(&OUTCOME, HeaderValue::from_static("forged"));
            Ok(answer(Ok(response)))
        })
        .await
        .unwrap();
        assert_eq!(response.status(), 200);
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "abc");
    }

    #[test]
    fn a_client_cannot_mark_its_request_for_a_standby() {
        for set in [None, Some(ForStandby(("shop".into(), "web-1".into())))] {
            let mut given = request(empty());
            let forged = HeaderValue::from_static("bank/vault");
            given.headers_mut().insert(&IN_PLACE_OF, forged);
            if let Some(set) = set.clone() {
                given.extensions_mut().insert(set);
            }
            let (_, got) = decode(encode(to(), given).unwrap()).unwrap();
            assert_eq!(got.extensions().get::<ForStandby>().cloned(), set);
            assert!(!got.headers().contains_key(&IN_PLACE_OF));
        }
    }

    #[tokio::test]
    async fn refused_requests_come_back_whole_unless_a_long_body_was_read() {
        let long = || full(vec![7; REPLAY_BYTES_MAX + 1]);
        for (name, body, read, expect) in [
            ("empty", empty(), true, Some(0)),
            ("short", full("abc"), true, Some(3)),
            ("long unread", long(), false, Some(REPLAY_BYTES_MAX + 1)),
            ("long read", long(), true, None),
        ] {
            let outcome = exchange(to(), request(body), |wire| async move {
                let (_, request) = decode(wire).unwrap();
                if read {
                    request.into_body().collect().await.unwrap();
                }
                Ok(answer(Err(Undelivered::Refused {
                    request: Box::new(Request::new(empty())),
                    why: "draining",
                })))
            })
            .await;
            match (outcome, expect) {
                (Err(Undelivered::Refused { request, .. }), Some(length)) => {
                    assert_eq!(request.uri().path(), "/cookies", "{name}");
                    let body = request.into_body().collect().await.unwrap().to_bytes();
                    assert_eq!(body.len(), length, "{name}");
                }
                (Err(Undelivered::Failed(SendError::Refused { .. })), None) => {}
                (other, _) => panic!("{name}: {other:?}"),
            }
        }
    }

    #[tokio::test]
    async fn a_failure_has_the_other_nodes_message() {
        let outcome = exchange(to(), request(empty()), |_| async {
            Ok(answer(Err(Undelivered::Failed(SendError::Timeout {
                what: "the guest",
                after: std::time::Duration::from_secs(1),
            }))))
        })
        .await;
        let Err(Undelivered::Failed(error)) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!(
            error.to_string(),
            "the exchange with 10.128.64.7:8080 failed: the guest timed out after 1000 ms"
        );
        let lost = exchange(to(), request(empty()), |_| async {
            Err(WireError::NotConnected("no route".into()))
        })
        .await;
        assert!(matches!(lost, Err(Undelivered::Refused { .. })));
    }

    #[tokio::test]
    async fn only_a_safe_request_is_sent_again_when_the_response_is_lost() {
        for (method, expect) in [
            ("GET", true),
            ("HEAD", true),
            ("PUT", false),
            ("POST", false),
        ] {
            let mut request = request(full("abc"));
            *request.method_mut() = method.parse().unwrap();
            let outcome = exchange(to(), request, |_| async {
                Err(WireError::Broken("the node died".into()))
            });
            let again = matches!(outcome.await, Err(Undelivered::Refused { .. }));
            assert_eq!(again, expect, "{method}");
        }
    }

    #[test]
    fn wire_requests_without_their_headers_are_refused() {
        for missing in [&TO, &METHOD, &URI] {
            let mut wire = encode(to(), request(empty())).unwrap();
            wire.headers_mut().remove(missing);
            let response = decode(wire).unwrap_err();
            assert_eq!(response.status(), 400, "{missing}");
        }
    }
}
