//! The routes behind `euston volume`. Callers are authenticated and authorized by the Kubernetes API.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use euston_tls::PeerIdentity;
use futures::{StreamExt, TryStreamExt};
use http::StatusCode;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tower::ServiceExt;

use super::{Outcome, Transfers};
use crate::management::failure;
use crate::output;

const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const REVIEW_BYTES_MAX: usize = 64 << 10;
/// Between the line breaks that keep a load balancer from closing the connection of a long operation.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Imports and moves at a time on one server. Further ones are refused.
const OPERATIONS_MAX: usize = 16;

static OPERATIONS: Semaphore = Semaphore::const_new(OPERATIONS_MAX);

/// The body of the response to an import or a move, after any number of line breaks.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Reply {
    Done(Outcome),
    Failed(String),
}

/// Below this, `/files` is read and written, and `/move` is posted to.
pub(crate) fn claim_path(namespace: &str, claim: &str) -> String {
    format!("/euston/v1/volumes/{namespace}/{claim}")
}

#[derive(Clone)]
struct Service {
    api: Router,
    transfers: Transfers,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    node: Option<String>,
    #[serde(default)]
    replace: bool,
}

/// `api` serves the Kubernetes API.
pub(crate) fn router(api: Router, transfers: Transfers) -> Router {
    let base = claim_path("{namespace}", "{claim}");
    Router::new()
        .route(&format!("{base}/files"), get(export).put(import))
        .route(&format!("{base}/move"), post(relocate))
        .with_state(Service { api, transfers })
}

/// A verb and a resource of the core group.
type Right = (&'static str, &'static str);

/// A pod could mount the claim, so this right already gives access to its files.
const READ: &[Right] = &[("get", "persistentvolumeclaims"), ("create", "pods")];
const WRITE: &[Right] = &[("update", "persistentvolumeclaims"), ("delete", "pods")];
const PLACE: &[Right] = &[("update", "persistentvolumes")];

impl Service {
    /// Has the API review each right with the credentials of `caller`.
    async fn authorize(
        &self,
        caller: &Parts,
        (namespace, claim): &(String, String),
        rights: &[&[Right]],
    ) -> Result<(), Response> {
        for (verb, resource) in rights.concat() {
            let attributes = match resource {
                "persistentvolumes" => json!({"verb": verb, "resource": resource}),
                "pods" => json!({"verb": verb, "resource": resource, "namespace": namespace}),
                _ => {
                    json!({"verb": verb, "resource": resource, "namespace": namespace, "name": claim})
                }
            };
            let review = json!({
                "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
                "spec": {"resourceAttributes": attributes},
            });
            let request = Request::post(REVIEWS).header(CONTENT_TYPE, "application/json");
            let request = request.body(Body::from(review.to_string()));
            let mut request = request.map_err(|error| refused(&error.into()))?;
            for (name, value) in &caller.headers {
                if [AUTHORIZATION, USER_AGENT].contains(name)
                    || name.as_str().starts_with("impersonate-")
                {
                    request.headers_mut().append(name, value.clone());
                }
            }
            if let Some(peer) = caller.extensions.get::<PeerIdentity>() {
                request.extensions_mut().insert(peer.clone());
            }
            let Ok(response) = self.api.clone().oneshot(request).await;
            if !response.status().is_success() {
                return Err(response);
            }
            let body = axum::body::to_bytes(response.into_body(), REVIEW_BYTES_MAX).await;
            let review: Value =
                serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
            if review["status"]["allowed"] != true {
                let why = match attributes.get("namespace") {
                    Some(_) => format!(
                        "this requires the right to {verb} {resource} in the namespace {namespace:?}"
                    ),
                    None => format!("choosing a node requires the right to {verb} {resource}"),
                };
                return Err(failure(StatusCode::FORBIDDEN, &why));
            }
        }
        // They become part of the paths of requests with all rights.
        let is_name = |text: &&String| euston_api::names::dns1123_subdomain(text).is_empty();
        match [namespace, claim].iter().all(is_name) {
            true => Ok(()),
            false => Err(failure(
                StatusCode::BAD_REQUEST,
                "invalid namespace or claim name",
            )),
        }
    }
}

fn refused(error: &anyhow::Error) -> Response {
    failure(StatusCode::UNPROCESSABLE_ENTITY, &output::sentence(error))
}

async fn export(
    State(service): State<Service>,
    Path(key): Path<(String, String)>,
    request: Request,
) -> Result<Response, Response> {
    let (caller, _) = request.into_parts();
    service.authorize(&caller, &key, &[READ]).await?;
    let transfers = &service.transfers;
    let exported = Box::pin(async {
        let claim = transfers.claim(&key.0, &key.1).await?;
        let volume = transfers.volume_of(&claim).await?;
        transfers
            .export(&volume.context("it has no volume yet")?, false)
            .await
    });
    let chunks = exported.await.map_err(|error| refused(&error))?;
    let chunks = chunks.inspect_err(move |error| {
        tracing::warn!(%error, "the export of the claim {}/{} failed", key.0, key.1);
    });
    Ok((
        [(CONTENT_TYPE, "application/x-tar")],
        Body::from_stream(chunks),
    )
        .into_response())
}

async fn import(
    State(service): State<Service>,
    Path(key): Path<(String, String)>,
    Query(options): Query<Options>,
    request: Request,
) -> Result<Response, Response> {
    let (caller, body) = request.into_parts();
    let place = if options.node.is_some() { PLACE } else { &[] };
    service
        .authorize(&caller, &key, &[READ, WRITE, place])
        .await?;
    let archive = body.into_data_stream().map_err(std::io::Error::other);
    Ok(detach(Box::pin(async move {
        let (transfers, node) = (service.transfers, options.node.as_deref());
        let claim = transfers.claim(&key.0, &key.1).await?;
        let imported = transfers.import(&claim, node, options.replace, archive.boxed());
        Box::pin(imported).await
    })))
}

async fn relocate(
    State(service): State<Service>,
    Path(key): Path<(String, String)>,
    Query(options): Query<Options>,
    request: Request,
) -> Result<Response, Response> {
    let (caller, _) = request.into_parts();
    service
        .authorize(&caller, &key, &[READ, WRITE, PLACE])
        .await?;
    Ok(detach(Box::pin(async move {
        let claim = service.transfers.claim(&key.0, &key.1).await?;
        Box::pin(service.transfers.relocate(&claim, options.node.as_deref())).await
    })))
}

/// Runs an operation to its end, also if the client leaves, and streams its [`Reply`].
fn detach(operation: futures::future::BoxFuture<'static, anyhow::Result<Outcome>>) -> Response {
    let Ok(permit) = OPERATIONS.try_acquire() else {
        let why = "this server has too many volume transfers in progress";
        return failure(StatusCode::TOO_MANY_REQUESTS, why);
    };
    let task = tokio::spawn(async move {
        let _permit = permit;
        operation.await.map_err(|error| {
            let why = output::sentence(&error);
            tracing::warn!("an import or move of a volume failed: {why}");
            why
        })
    });
    let chunks = futures::stream::unfold(Some(task), |task| async move {
        let mut task = task?;
        let Ok(joined) = tokio::time::timeout(KEEP_ALIVE, &mut task).await else {
            return Some((Bytes::from_static(b"\n"), Some(task)));
        };
        let result = joined.unwrap_or_else(|panic| Err(panic.to_string()));
        let reply = result.map_or_else(Reply::Failed, Reply::Done);
        Some((json!(reply).to_string().into(), None))
    });
    let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}
