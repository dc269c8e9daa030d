//! Probes and hooks over HTTP and HTTPS.

use bytes::Bytes;
use euston_network::internal::{Listener, listener_of};
use euston_network::sockets::Stream;
use euston_network::{Body, Caller, PodNet, SendOptions, Undelivered, empty};
use euston_tls::internal::{HandshakeError, PodClient, PodConnection, Usage};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// How much of a response is read, as in Kubernetes. A longer one still succeeds.
const BODY_BYTES_MAX: usize = 10 << 10;
/// The buffer of each direction of a TLS connection. The sender waits when it is full.
const BUFFER_BYTES: usize = 16 << 10;

/// A request.
pub(super) struct Get<'a> {
    pub(super) scheme: &'a str,
    pub(super) path: &'a str,
    pub(super) host: Option<&'a str>,
    pub(super) headers: &'a [(String, String)],
}

/// Sends the request to the pod. Any status from 200 to 399 is success.
///
/// # Errors
/// The message for the event.
pub(super) async fn get(
    net: &Arc<PodNet>,
    to: SocketAddr,
    get: Get<'_>,
    timeout: Duration,
) -> Result<(), String> {
    let authority = to.to_string();
    let mut request = get.request(&authority)?;
    request.extensions_mut().insert(euston_sandbox::Probe);
    let asking = ask(net, to, get.scheme, request);
    get.judge(&authority, asking, timeout).await
}

/// As [`get`], but the pod sends the request to `host`, so its NetworkPolicies apply.
pub(super) async fn get_from(
    net: &Arc<PodNet>,
    pod: &Caller,
    (host, port): (&str, u16),
    get: Get<'_>,
    timeout: Duration,
) -> Result<(), String> {
    let authority = match host.parse() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    };
    let request = get.request(&authority)?;
    let asking = async {
        if get.scheme == "https"
            && let Some(connection) = handshake(host, dial(net, pod, host, port).await?).await?
        {
            return ask_over(connection, request).await;
        }
        let answer = net.send(pod, request, SendOptions::default()).await;
        finish(answer.map_err(|error| error.to_string())?).await
    };
    get.judge(&authority, asking, timeout).await
}

impl Get<'_> {
    fn request(&self, authority: &str) -> Result<Request<Body>, String> {
        let mut request = Request::get(format!("http://{authority}{}", self.path))
            .header("user-agent", "kube-probe/1.37")
            .header("accept", "*/*")
            .header("host", self.host.unwrap_or(authority))
            .body(empty())
            .map_err(|error| format!("cannot build the request: {error}"))?;
        for (name, value) in self.headers {
            let name: HeaderName = name
                .parse()
                .map_err(|_| format!("{name:?} is not a valid header name"))?;
            let value = HeaderValue::from_str(value)
                .map_err(|_| format!("the header {name} has an invalid value"))?;
            request.headers_mut().insert(name, value);
        }
        Ok(request)
    }

    async fn judge(
        &self,
        authority: &str,
        asking: impl Future<Output = Result<StatusCode, String>>,
        timeout: Duration,
    ) -> Result<(), String> {
        let url = format!("Get \"{}://{authority}{}\"", self.scheme, self.path);
        match tokio::time::timeout(timeout, asking).await {
            Err(_) => Err(format!("{url}: no response within {timeout:?}")),
            Ok(Err(why)) => Err(format!("{url}: {why}")),
            Ok(Ok(status)) if (200..400).contains(&status.as_u16()) => Ok(()),
            Ok(Ok(status)) => Err(format!(
                "HTTP probe failed with statuscode: {}",
                status.as_u16()
            )),
        }
    }
}

async fn ask(
    net: &Arc<PodNet>,
    to: SocketAddr,
    scheme: &str,
    request: Request<Body>,
) -> Result<StatusCode, String> {
    if scheme.eq_ignore_ascii_case("https") && listener_of(net, to).await == Listener::Socket {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        tokio::spawn(net.clone().serve_port(to, far));
        if let Some(connection) = handshake(&to.ip().to_string(), near).await? {
            return ask_over(connection, request).await;
        }
    }
    match net.deliver_local(to, request).await {
        Ok(answer) => finish(answer).await,
        Err(Undelivered::Refused { why, .. }) => Err(format!("connection refused: {why}")),
        Err(Undelivered::Failed(error)) => Err(error.to_string()),
    }
}

/// Connects to the first address of `host` that accepts.
async fn dial(net: &Arc<PodNet>, pod: &Caller, host: &str, port: u16) -> Result<Stream, String> {
    let found = net.lookup(pod, host).await;
    let mut why = String::new();
    for ip in found.map_err(|error| error.to_string())? {
        match net.connect(pod, None, SocketAddr::new(ip, port)).await {
            Ok(stream) => return Ok(stream),
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}

/// Accepts any certificate, as Kubernetes does. `None` if the socket does not serve TLS.
async fn handshake(
    name: &str,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Option<PodConnection>, String> {
    let client = PodClient::trusting(name, None).map_err(|error| error.to_string())?;
    match client.connect(Box::new(stream), Usage::Once).await {
        Err(HandshakeError::NotTls) => Ok(None),
        other => other.map(Some).map_err(|error| error.to_string()),
    }
}

async fn ask_over(
    mut connection: PodConnection,
    mut request: Request<Body>,
) -> Result<StatusCode, String> {
    let close = HeaderValue::from_static("close");
    request
        .headers_mut()
        .insert(http::header::CONNECTION, close);
    let answer = connection.send(request).await;
    let answer = answer.map_err(|error| error.to_string())?;
    finish(answer.map(|body| body.map_err(Into::into).boxed_unsync())).await
}

/// Reads the response body, so that the guest can finish it.
async fn finish(answer: Response<Body>) -> Result<StatusCode, String> {
    let status = answer.status();
    let mut body = answer.into_body();
    let mut read = 0;
    while read < BODY_BYTES_MAX
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(|error| format!("the response was interrupted: {error}"))?;
        read += frame.data_ref().map_or(0, Bytes::len);
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_network::BoxError;
    use futures::{StreamExt, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;

    /// Checks a response of this size that is complete or fails at its end. `taken` is the expected
    /// number of kilobytes read.
    fn check(kilobytes: usize, whole: bool, expect: Result<u16, &str>, taken: usize) {
        let (count, counted) = std::sync::mpsc::channel();
        let chunks = stream::iter(0..kilobytes).map(move |_| {
            let _ = count.send(());
            Ok(Frame::data(Bytes::from_static(&[b'x'; 1024])))
        });
        let end = stream::iter((!whole).then(|| Err(BoxError::from("unreachable"))));
        let body = StreamBody::new(chunks.chain(end)).boxed_unsync();
        let answer = Response::builder().status(204).body(body).unwrap();
        let got = futures::executor::block_on(finish(answer)).map(|status| status.as_u16());
        let expect = expect.map_err(|why| format!("the response was interrupted: {why}"));
        assert_eq!(got, expect, "{kilobytes} KiB, whole: {whole}");
        assert_eq!(counted.try_iter().count(), taken, "{kilobytes} KiB");
    }

    #[test]
    fn an_answer_is_read_to_its_end_unless_it_is_long() {
        check(0, true, Ok(204), 0);
        check(3, true, Ok(204), 3);
        check(3, false, Err("unreachable"), 3);
        check(10_000, true, Ok(204), 10);
        check(10_000, false, Ok(204), 10);
    }
}
