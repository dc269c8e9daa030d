//! The other servers: which of them has the code, and which should compile it.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use euston_sandbox::{CodeKey, CodeRequest};
use euston_tls::HttpsClient;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use tokio::time::timeout;

use crate::wire;

/// A server that takes longer to say what it has is passed over.
const PROBE_MAX: Duration = Duration::from_secs(1);
/// The limit until the head of any other response, which includes an upload.
const SEND_MAX: Duration = Duration::from_secs(60);

/// The servers of a cluster, by their URLs (`https://HOST:PORT`).
pub struct Peers {
    /// This server.
    pub own: String,
    /// Lists the others.
    pub others: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Presents a certificate of the group `system:masters`.
    pub client: HttpsClient,
}

pub(crate) enum Located {
    /// This server has the code, or is compiling it.
    At(String),
    /// The other servers that could compile it.
    Nowhere(Vec<String>),
}

impl Peers {
    pub(crate) async fn locate(&self, key: &CodeKey) -> Located {
        let probe = async |server: String| {
            let head = self.send(request(Method::HEAD, &server, key), Body::empty());
            let response = timeout(PROBE_MAX, head).await.ok().flatten();
            (response.map(|response| response.status()), server)
        };
        let mut probes: FuturesUnordered<_> = (self.others)().into_iter().map(probe).collect();
        let mut available = Vec::new();
        while let Some((status, server)) = probes.next().await {
            match status {
                Some(StatusCode::OK | StatusCode::ACCEPTED) => return Located::At(server),
                Some(StatusCode::NO_CONTENT) => available.push(server),
                _ => {}
            }
        }
        Located::Nowhere(available)
    }

    pub(crate) async fn get(&self, server: &str, key: &CodeKey) -> Option<Response> {
        self.send(request(Method::GET, server, key), Body::empty())
            .await
    }

    /// Returns whether the server compiles the binary.
    pub(crate) async fn post(&self, server: &str, job: &CodeRequest) -> bool {
        let post =
            request(Method::POST, server, &job.key).header(wire::CPU_FEATURES, &job.cpu_features);
        let response = self.send(post, Body::from(job.wasm.clone())).await;
        response.is_some_and(|response| response.status() == StatusCode::ACCEPTED)
    }

    /// Sends the headers and the body of a response with signed code. Returns whether the server stored it.
    pub(crate) async fn put(&self, server: &str, key: &CodeKey, code: Response) -> bool {
        let (head, body) = code.into_parts();
        let put = request(Method::PUT, server, key);
        let put = head
            .headers
            .iter()
            .fold(put, |put, (name, value)| put.header(name, value));
        let response = self.send(put, body).await;
        response.is_some_and(|response| response.status() == StatusCode::CREATED)
    }

    async fn send(&self, request: http::request::Builder, body: Body) -> Option<Response> {
        let request = request.body(body.map_err(Into::into).boxed_unsync()).ok()?;
        let response = timeout(SEND_MAX, self.client.send(request)).await.ok()?;
        let log = |error: &_| tracing::debug!(%error, "cannot reach a server for compiled code");
        Some(response.inspect_err(log).ok()?.map(Body::new))
    }
}

fn request(method: Method, server: &str, key: &CodeKey) -> http::request::Builder {
    Request::builder()
        .method(method)
        .uri(format!("{server}{}", wire::path(key)))
        .header(wire::FORWARDED, "true")
}

/// Sorts servers by rendezvous hashing, so that all of them pick the same one for a binary and different binaries are spread.
pub(crate) fn rank(servers: &mut [String], key: &CodeKey) {
    servers.sort_by_cached_key(|server| {
        *blake3::keyed_hash(key.wasm.as_bytes(), server.as_bytes()).as_bytes()
    });
}
