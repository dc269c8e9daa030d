//! The node's side.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use euston_sandbox::{CodeKey, CodeRequest, CodeSource};
use euston_tls::Trust;
use http::{Request, Response, StatusCode};
use kube::client::Body;
use tokio::time::{sleep, timeout};

use crate::wire;

/// The limit for one call, including the wait for a server's compiler, for each [`CALL_BYTES`] of the binary.
const CALL_MAX: Duration = Duration::from_secs(5 * 60);
const CALL_BYTES: usize = 16 << 20;
/// The pause before asking again for code that is being compiled.
const POLL: Duration = Duration::from_millis(50);
const ERROR_BYTES_MAX: usize = 4 << 10;

/// Fetches signed code through a node's connection to the API.
pub struct CodeClient {
    client: kube::Client,
    ca_pem: String,
}

impl CodeClient {
    /// `ca_pem` is the cluster's trust bundle. Its later versions are followed.
    pub fn new(client: kube::Client, ca_pem: String) -> Self {
        Self { client, ca_pem }
    }

    async fn send(&self, request: http::Result<Request<Body>>) -> Result<Response<Body>, String> {
        let request = request.map_err(|error| error.to_string())?;
        let response = self.client.send(request).await;
        response.map_err(|error| error.to_string())
    }

    async fn download(&self, key: CodeKey) -> Result<Option<Bytes>, String> {
        loop {
            let response = self
                .send(Request::get(wire::path(&key)).body(Body::empty()))
                .await?;
            let (head, body) = response.into_parts();
            match head.status {
                StatusCode::OK => {
                    let code =
                        wire::read_signed(Trust::latest(&self.ca_pem), key, &head.headers, body);
                    return code.await.map(Some);
                }
                StatusCode::ACCEPTED => sleep(POLL).await,
                _ => return Ok(None),
            }
        }
    }

    async fn upload(&self, request: &CodeRequest) -> Result<Option<Bytes>, String> {
        let post = Request::post(wire::path(&request.key))
            .header(wire::CPU_FEATURES, &request.cpu_features)
            .body(Body::from(request.wasm.clone()));
        let response = self.send(post).await?;
        let status = response.status();
        if status == StatusCode::ACCEPTED {
            return self.download(request.key).await;
        }
        let reason = wire::read(response.into_body(), ERROR_BYTES_MAX).await;
        let reason = String::from_utf8_lossy(&reason.unwrap_or_default()).into_owned();
        tracing::info!(%status, reason, "no server compiles this image; compiling locally");
        Ok(None)
    }
}

async fn bounded(
    request: &CodeRequest,
    call: impl Future<Output = Result<Option<Bytes>, String>>,
) -> Option<Bytes> {
    let parts = request.wasm.len().div_ceil(CALL_BYTES).max(1);
    let limit = CALL_MAX.saturating_mul(parts.try_into().unwrap_or(u32::MAX));
    let late = |_| Err(format!("it was not ready within {limit:?}"));
    let code = timeout(limit, call).await.unwrap_or_else(late);
    code.inspect_err(|error| tracing::warn!(error, "cannot get compiled code from a server"))
        .ok()?
}

#[async_trait]
impl CodeSource for CodeClient {
    async fn find(&self, request: &CodeRequest) -> Option<Bytes> {
        bounded(request, self.download(request.key)).await
    }

    async fn compile(&self, request: &CodeRequest) -> Option<Bytes> {
        if request.wasm.len() > wire::WASM_BYTES_MAX {
            return None;
        }
        bounded(request, self.upload(request)).await
    }
}
