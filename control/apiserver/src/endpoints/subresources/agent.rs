//! Shared code for requests to node agents: container selection and upgraded connections.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_streams::Refusal;
use euston_tls::ClientBody;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use crate::endpoints::serve::held;
use crate::endpoints::stream_slots::StreamSlot;

/// How long a client may take to complete the upgrade that it requested.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one direction may continue after the other has closed.
const LINGER: Duration = Duration::from_secs(10);

/// The pod's node, or an empty string if it is unscheduled.
pub fn node_of(pod: &Pod) -> &str {
    let spec = pod.spec.as_ref();
    spec.and_then(|s| s.node_name.as_deref())
        .unwrap_or_default()
}

/// An empty request body.
pub fn no_body() -> ClientBody {
    Empty::<Bytes>::new()
        .map_err(|never| match never {})
        .boxed_unsync()
}

/// The requested container, or the only one.
///
/// # Errors
/// 400 if it does not exist or the choice is ambiguous.
pub fn container(pod: &Pod, pod_name: &str, asked: Option<&str>) -> Result<String> {
    let Some(spec) = &pod.spec else {
        return Err(ApiError::internal("the pod has no spec"));
    };
    let ordinary: Vec<&str> = spec.containers.iter().map(|c| c.name.as_str()).collect();
    let init: Vec<&str> = spec
        .init_containers
        .iter()
        .flatten()
        .map(|c| c.name.as_str())
        .collect();
    let is_added = |name: &str| {
        let mut added = spec.ephemeral_containers.iter().flatten();
        added.any(|container| container.name == name)
    };
    match asked {
        Some(name) if ordinary.contains(&name) || init.contains(&name) || is_added(name) => {
            Ok(name.to_owned())
        }
        Some(name) => Err(ApiError::bad_request(format!(
            "container {name} is not valid for pod {pod_name}"
        ))),
        None => match ordinary.as_slice() {
            [only] if init.is_empty() => Ok((*only).to_owned()),
            _ => {
                let mut message = format!(
                    "a container name must be specified for pod {pod_name}, choose one of: [{}]",
                    ordinary.join(" ")
                );
                if !init.is_empty() {
                    message.push_str(&format!(
                        " or one of the init containers: [{}]",
                        init.join(" ")
                    ));
                }
                Err(ApiError::bad_request(message))
            }
        },
    }
}

/// A client connection that may be upgraded and joined to a node.
pub struct Pipe {
    /// The client's connection, if it can be upgraded.
    pub upgrade: Option<OnUpgrade>,
    /// Its stream slot.
    pub permit: StreamSlot,
    /// Closes the connection on shutdown.
    pub shutdown: CancellationToken,
}

impl Pipe {
    /// Checks that the connection can be upgraded, before the backend is contacted.
    ///
    /// # Errors
    /// 400 if it cannot.
    pub fn check(&self) -> Result<()> {
        match self.upgrade {
            Some(_) => Ok(()),
            None => Err(ApiError::bad_request(
                "unable to upgrade: the connection does not use HTTP/1.1",
            )),
        }
    }

    /// Relays a response. After a 101, it copies raw bytes in both directions.
    pub fn pass(self, mut answer: http::Response<Incoming>) -> Response {
        let Pipe {
            upgrade,
            permit,
            shutdown,
        } = self;
        let (StatusCode::SWITCHING_PROTOCOLS, Some(client)) = (answer.status(), upgrade) else {
            return held(answer.map(Body::new), permit);
        };
        let agent = hyper::upgrade::on(&mut answer);
        let both = async move { tokio::try_join!(client, agent) };
        upgraded(both, permit, shutdown, |(client, agent)| {
            splice(TokioIo::new(client), TokioIo::new(agent))
        });
        answer.map(|_| Body::empty())
    }

    /// Responds with an upgrade and the negotiated headers in `agreed`, then runs `session` on the
    /// upgraded connection.
    ///
    /// # Errors
    /// 400 if the connection cannot be upgraded.
    pub fn run<F>(
        self,
        agreed: HeaderMap,
        session: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
    ) -> Result<Response>
    where
        F: Future<Output = ()> + Send,
    {
        self.check()?;
        if let Some(client) = self.upgrade {
            upgraded(client, self.permit, self.shutdown, |client| {
                session(TokioIo::new(client))
            });
        }
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        *response.headers_mut() = agreed;
        Ok(response)
    }
}

/// The error for a rejected upgrade.
pub fn refused(refusal: Refusal) -> ApiError {
    ApiError {
        code: refusal.status.as_u16(),
        reason: match refusal.status {
            StatusCode::FORBIDDEN => "Forbidden",
            _ => "BadRequest",
        },
        ..ApiError::bad_request(refusal.message)
    }
}

/// Waits for an upgrade, then runs `then` until it ends or the server shuts down.
fn upgraded<T, F>(
    upgrade: impl Future<Output = std::result::Result<T, hyper::Error>> + Send + 'static,
    permit: StreamSlot,
    shutdown: CancellationToken,
    then: impl FnOnce(T) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send,
    T: Send,
{
    // The request is complete when the session ends.
    let record = crate::audit::current();
    tokio::spawn(shutdown.run_until_cancelled_owned(async move {
        match tokio::time::timeout(UPGRADE_TIMEOUT, upgrade).await {
            Ok(Ok(upgraded)) => then(upgraded).await,
            Ok(Err(error)) => tracing::debug!(%error, "failed to upgrade a connection"),
            Err(_) => tracing::debug!("timed out upgrading a connection"),
        }
        drop((permit, record));
    }));
}

/// Copies in both directions until one side closes and the other finishes or times out.
async fn splice(
    client: impl AsyncRead + AsyncWrite + Send,
    agent: impl AsyncRead + AsyncWrite + Send,
) {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_agent, mut to_agent) = tokio::io::split(agent);
    let up = async {
        let copied = tokio::io::copy(&mut from_client, &mut to_agent).await;
        // Either side may be gone already.
        let _ = to_agent.shutdown().await;
        copied
    };
    let down = async {
        let copied = tokio::io::copy(&mut from_agent, &mut to_client).await;
        let _ = to_client.shutdown().await;
        copied
    };
    tokio::pin!(up, down);
    tokio::select! {
        copied = &mut up => if copied.is_ok() {
            let _ = tokio::time::timeout(LINGER, down).await;
        },
        copied = &mut down => if copied.is_ok() {
            let _ = tokio::time::timeout(LINGER, up).await;
        },
    }
}
