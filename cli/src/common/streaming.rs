//! Requests to the cluster whose bodies are streams, and which are sent only once.

use std::io;
use std::time::Duration;

use anyhow::{Context, bail};
use euston_backup::volume_transfer::Chunks;
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Empty, Limited, StreamBody};
use kube::client::Body;

const ERROR_BYTES_MAX: usize = 64 << 10;

/// Sends a request, and returns the body of a successful response; `None` if the server lacks the route.
///
/// # Errors
/// With the server's message for any other status, or if the response does not begin within `limit`.
pub(crate) async fn send(
    client: &kube::Client,
    request: (Method, &str),
    body: Option<Chunks>,
    limit: Duration,
) -> anyhow::Result<Option<Chunks>> {
    let response = exchange(client, request, body, limit).await?;
    Ok(response.map(|(_, chunks)| chunks))
}

/// The next chunk of a response.
///
/// # Errors
/// If the response fails, or nothing arrives within `limit`.
pub(crate) async fn next(
    chunks: &mut Chunks,
    limit: Duration,
) -> anyhow::Result<Option<bytes::Bytes>> {
    let chunk = tokio::time::timeout(limit, chunks.next()).await.ok();
    Ok(chunk
        .with_context(|| format!("no data arrived for {limit:?}"))?
        .transpose()?)
}

/// As [`send`], with the response's headers.
pub(crate) async fn exchange(
    client: &kube::Client,
    (method, path): (Method, &str),
    body: Option<Chunks>,
    limit: Duration,
) -> anyhow::Result<Option<(HeaderMap, Chunks)>> {
    let exchange = async {
        let request = Request::builder().method(method).uri(path);
        let request = request.body(unrepeatable(body).await?)?;
        let (head, body) = client.send(request).await?.into_parts();
        match head.status {
            StatusCode::OK => Ok(Some((
                head.headers,
                body.into_data_stream().map_err(io::Error::other).boxed(),
            ))),
            StatusCode::NOT_FOUND => Ok(None),
            status => bail!(error_message(status, body).await),
        }
    };
    let outcome = tokio::time::timeout(limit, Box::pin(exchange)).await;
    outcome
        .ok()
        .with_context(|| format!("no response within {limit:?}"))?
}

/// The server's message in a failed response.
pub(crate) async fn error_message(status: StatusCode, body: Body) -> String {
    let text = Limited::new(body, ERROR_BYTES_MAX).collect().await;
    let text = text.map(|all| all.to_bytes()).unwrap_or_default();
    match serde_json::from_slice::<kube::core::Status>(&text) {
        Ok(failure) if !failure.message.is_empty() => failure.message,
        _ => format!("{status} {}", String::from_utf8_lossy(&text).trim()),
    }
}

/// A streaming body. `kube` has no public constructor for one, but wraps the response of any service in it. It does not
/// retry a request with such a body, where it would otherwise repeat one that got 503.
pub(crate) async fn unrepeatable(chunks: Option<Chunks>) -> anyhow::Result<Body> {
    let mut body = Some(match chunks {
        Some(chunks) => BodyExt::boxed_unsync(StreamBody::new(chunks.map_ok(Frame::data))),
        None => Empty::new().map_err(|never| match never {}).boxed_unsync(),
    });
    let service = tower::service_fn(move |_: Request<Body>| {
        let response = body.take().map(Response::new);
        std::future::ready(response.ok_or_else(|| io::Error::other("the body is gone")))
    });
    let response = kube::Client::new(service, "")
        .send(Request::new(Body::empty()))
        .await;
    Ok(response?.into_body())
}
