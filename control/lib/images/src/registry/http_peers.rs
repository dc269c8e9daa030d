//! The HTTP client for [`super::peer_api`] on other servers.

use std::error::Error;

use async_trait::async_trait;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures::StreamExt;
use http::header::CONTENT_LENGTH;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};

use super::peer_api;
use super::peers::{BlobStream, PeerError, RegistryPeers};
use crate::Digest;

/// The body of a request to another server.
pub type PeerBody = http_body_util::combinators::UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// The most bytes of an error response that are read.
const ERROR_BYTES_MAX: usize = 4 << 10;

/// Peers, identified by their base URL (`https://10.0.0.2:6443`).
pub struct HttpPeers<L, S> {
    list: L,
    send: S,
}

impl<L, S> std::fmt::Debug for HttpPeers<L, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpPeers").finish_non_exhaustive()
    }
}

impl<L, S> HttpPeers<L, S> {
    /// `list` returns the peers' addresses (see [`RegistryPeers::list`]). `send` sends requests,
    /// whose URIs are absolute, with this server's client certificate.
    pub fn new(list: L, send: S) -> Self {
        Self { list, send }
    }
}

impl<L, S, F, B, E> HttpPeers<L, S>
where
    S: Fn(Request<PeerBody>) -> F + Send + Sync,
    F: Future<Output = Result<Response<B>, E>> + Send,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
    E: std::fmt::Display,
{
    async fn call(
        &self,
        method: Method,
        peer: &str,
        digest: Digest,
        content: Option<(u64, BlobStream)>,
    ) -> Result<Response<Body>, PeerError> {
        let mut request = Request::builder()
            .method(method)
            .uri(peer_api::path(&digest));
        let body = match content {
            Some((size, content)) => {
                request = request.header(CONTENT_LENGTH, size);
                Body::from_stream(content)
            }
            None => Body::empty(),
        };
        let request = request.body(body);
        let request = request.map_err(|e| PeerError::new(e.to_string()))?;
        self.send_to(peer, request).await
    }

    async fn send_to(
        &self,
        peer: &str,
        request: Request<Body>,
    ) -> Result<Response<Body>, PeerError> {
        let mut request = request.map(|body| body.map_err(Into::into).boxed_unsync());
        let uri = format!("{}{}", peer.trim_end_matches('/'), request.uri());
        *request.uri_mut() = uri
            .parse()
            .map_err(|e| PeerError::new(format!("its address cannot be used: {e}")))?;
        let answered = (self.send)(request).await;
        answered
            .map(|response| response.map(Body::new))
            .map_err(|e| PeerError::new(e.to_string()))
    }
}

#[async_trait]
impl<L, S, F, B, E> RegistryPeers for HttpPeers<L, S>
where
    L: Fn() -> Vec<String> + Send + Sync + 'static,
    S: Fn(Request<PeerBody>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Response<B>, E>> + Send + 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
    E: std::fmt::Display + 'static,
{
    fn list(&self) -> Vec<String> {
        (self.list)()
    }

    async fn has(&self, peer: &str, digest: Digest) -> Result<Option<u64>, PeerError> {
        let response = self.call(Method::HEAD, peer, digest, None).await?;
        match response.status() {
            StatusCode::OK => size(&response).map(Some),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(refusal(response).await),
        }
    }

    async fn fetch(
        &self,
        peer: &str,
        digest: Digest,
    ) -> Result<Option<(u64, BlobStream)>, PeerError> {
        let response = self.call(Method::GET, peer, digest, None).await?;
        match response.status() {
            StatusCode::OK => {
                let size = size(&response)?;
                let content = response.into_body().into_data_stream();
                let broken = |e: axum::Error| PeerError::new(e.to_string());
                let content = content.map(move |piece| piece.map_err(broken));
                Ok(Some((size, content.boxed())))
            }
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(refusal(response).await),
        }
    }

    async fn offer(
        &self,
        peer: &str,
        digest: Digest,
        size: u64,
        content: BlobStream,
    ) -> Result<(), PeerError> {
        let content = Some((size, content));
        let response = self.call(Method::PUT, peer, digest, content).await?;
        match response.status() {
            StatusCode::CREATED => Ok(()),
            _ => Err(refusal(response).await),
        }
    }

    async fn send(&self, peer: &str, request: Request<Body>) -> Result<Response<Body>, PeerError> {
        self.send_to(peer, request).await
    }
}

fn size(response: &Response<Body>) -> Result<u64, PeerError> {
    let length = response.headers().get(CONTENT_LENGTH);
    length
        .and_then(|length| length.to_str().ok()?.parse().ok())
        .ok_or_else(|| PeerError::new("it did not send the blob's size"))
}

async fn refusal(response: Response<Body>) -> PeerError {
    let status = response.status();
    let body = Limited::new(response.into_body(), ERROR_BYTES_MAX);
    let text = match body.collect().await {
        Ok(body) => String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        Err(e) => e.to_string(),
    };
    PeerError::new(format!("it answered {status}: {text}"))
}
