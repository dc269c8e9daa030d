//! The client for a node's agent.

use std::net::SocketAddr;
use std::time::Duration;

use euston_kinds::FromJson;
use euston_model::error::{ApiError, Result};
use euston_streams::UNDELIVERED;
use euston_tls::internal::{POD_SOCKET, Stream};
use euston_tls::{ClientBody, HttpsClient};
use http::header::{CONNECTION, UPGRADE};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Node;

use crate::resources::table::Table;
use crate::storage::ObjectKey;

/// The timeout for an agent's response headers on requests that it handles itself.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a node's error message is passed on, in bytes.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The default port, for nodes that do not report one.
const PORT: u16 = 10250;

/// The agent of one node.
pub struct Agent<'a> {
    client: &'a HttpsClient,
    address: SocketAddr,
    node: &'a str,
    is_dedicated: bool,
}

impl<'a> Agent<'a> {
    /// Looks up the address of a node's agent.
    ///
    /// # Errors
    /// 503 with the reason why it cannot be reached.
    pub fn of(table: &Table, client: Option<&'a HttpsClient>, node: &'a str) -> Result<Self> {
        let missing =
            |why: &str| ApiError::unavailable(format!("cannot connect to node {node:?}: {why}"));
        let client =
            client.ok_or_else(|| missing("this API server has no client certificate for nodes"))?;
        let nodes = table
            .find("", "v1", "nodes")
            .ok_or_else(|| missing("unknown kind"))?;
        let entry = nodes
            .cache
            .get(&ObjectKey::new(None, node))
            .ok_or_else(|| missing("it is not registered any more"))?;
        let status = Node::from_json(&entry.value)
            .map_err(ApiError::internal)?
            .status
            .unwrap_or_default();
        let address = status
            .addresses
            .iter()
            .flatten()
            .find(|a| a.type_ == "InternalIP")
            .and_then(|a| a.address.parse().ok())
            .ok_or_else(|| missing("it has reported no address yet"))?;
        let port = status
            .daemon_endpoints
            .and_then(|d| d.kubelet_endpoint)
            .and_then(|e| u16::try_from(e.port).ok())
            .unwrap_or(PORT);
        Ok(Agent {
            client,
            address: SocketAddr::new(address, port),
            node,
            is_dedicated: false,
        })
    }

    /// Sets whether each request has its own connection, so that an unread response delays no other.
    pub fn dedicated(self, is_dedicated: bool) -> Self {
        Self {
            is_dedicated,
            ..self
        }
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends a request whose URI has only a path and query, and waits for the response headers.
    ///
    /// # Errors
    /// 503 or 504, with a message that names `what`. An error status in the response is not an
    /// error here.
    pub async fn send(
        &self,
        request: Request<ClientBody>,
        within: Duration,
        what: &str,
    ) -> Result<http::Response<Incoming>> {
        let request = self.addressed(request)?;
        if self.is_dedicated {
            return self
                .answer(self.client.upgrade(request), within, what)
                .await;
        }
        self.answer(self.client.send(request), within, what).await
    }

    /// The same for a request that asks for an upgrade.
    ///
    /// # Errors
    /// As for [`Agent::send`].
    pub async fn upgrade(
        &self,
        request: Request<ClientBody>,
        what: &str,
    ) -> Result<http::Response<Incoming>> {
        let request = self.addressed(request)?;
        self.answer(self.client.upgrade(request), ANSWER_TIMEOUT, what)
            .await
    }

    /// Opens a connection to a socket of a pod. `None` if the port has an HTTP component, or the node is older than 0.5.0.
    ///
    /// # Errors
    /// As for [`Agent::send`], and why the node has refused.
    pub async fn connect(
        &self,
        namespace: &str,
        pod: &str,
        port: u16,
    ) -> Result<Option<Box<dyn Stream>>> {
        let what = format!("connecting to pod {pod:?}");
        let request = Request::get(format!("/connect/{namespace}/{pod}/{port}"))
            .header(CONNECTION, "upgrade")
            .header(UPGRADE, POD_SOCKET)
            .body(ClientBody::default())
            .map_err(ApiError::internal)?;
        let answer = self.upgrade(request, &what).await?;
        let is_refused = answer.headers().contains_key(UNDELIVERED);
        match answer.status() {
            StatusCode::SWITCHING_PROTOCOLS => {
                let upgraded = self.answer(hyper::upgrade::on(answer), ANSWER_TIMEOUT, &what);
                Ok(Some(Box::new(TokioIo::new(upgraded.await?))))
            }
            StatusCode::NO_CONTENT | StatusCode::NOT_FOUND if !is_refused => Ok(None),
            _ => Err(self.refusal(answer, &what).await),
        }
    }

    fn addressed(&self, mut request: Request<ClientBody>) -> Result<Request<ClientBody>> {
        let path = request.uri().path_and_query().map_or("/", |p| p.as_str());
        let uri = format!("https://{}{path}", self.address);
        *request.uri_mut() = uri.parse().map_err(ApiError::internal)?;
        Ok(request)
    }

    async fn answer<T, E: std::fmt::Display>(
        &self,
        answer: impl Future<Output = std::result::Result<T, E>>,
        within: Duration,
        what: &str,
    ) -> Result<T> {
        let node = self.node;
        tokio::time::timeout(within, answer)
            .await
            .map_err(|_| {
                let seconds = within.as_secs();
                ApiError::timeout(format!(
                    "{what}: node {node:?} did not respond within {seconds} s"
                ))
            })?
            .map_err(|error| ApiError::unavailable(format!("{what}: node {node:?}: {error}")))
    }

    /// Converts an agent's error response.
    pub async fn refusal(&self, answer: http::Response<Incoming>, what: &str) -> ApiError {
        let status = answer.status();
        let message = Limited::new(answer.into_body(), MESSAGE_BYTES_MAX).collect();
        let message = match tokio::time::timeout(ANSWER_TIMEOUT, message).await {
            Ok(Ok(message)) => String::from_utf8_lossy(&message.to_bytes())
                .trim()
                .to_owned(),
            // Report only the status.
            Ok(Err(_)) | Err(_) => String::new(),
        };
        match status {
            StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => ApiError::bad_request(message),
            StatusCode::FORBIDDEN => ApiError {
                code: status.as_u16(),
                reason: "Forbidden",
                ..ApiError::bad_request(message)
            },
            StatusCode::TOO_MANY_REQUESTS => ApiError::too_many_requests(message),
            _ => {
                let node = self.node;
                unreachable(format!("{what}: node {node:?}: {status}: {message}"))
            }
        }
    }
}

/// A 503 without `Retry-After`. Clients would otherwise retry for seconds, although the cause is
/// unlikely to change.
pub fn unreachable(message: String) -> ApiError {
    ApiError {
        details: None,
        ..ApiError::unavailable(message)
    }
}
