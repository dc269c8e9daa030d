//! The routes behind `euston volume`. Callers are authenticated and authorized by the Kubernetes API.

use anyhow::Context;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use euston_machine::describe;
use euston_management::{failure, is_allowed, stream_reply};
use futures::{StreamExt, TryStreamExt};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Semaphore;

use super::{Outcome, Transfers};

/// Imports and moves at a time on one server. Further ones are refused.
const OPERATIONS_MAX: usize = 16;

static OPERATIONS: Semaphore = Semaphore::const_new(OPERATIONS_MAX);

/// The body of the response to an import or a move.
pub type Reply = euston_management::Reply<Outcome>;

/// Below this, `/files` is read and written, and `/move` is posted to.
pub fn claim_path(namespace: &str, claim: &str) -> String {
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
pub fn router(api: Router, transfers: Transfers) -> Router {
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
            if !is_allowed(&self.api, caller, &attributes).await? {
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
    failure(StatusCode::UNPROCESSABLE_ENTITY, &describe::sentence(error))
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

/// Streams the [`Reply`] of an operation, unless too many are in progress.
fn detach(operation: futures::future::BoxFuture<'static, anyhow::Result<Outcome>>) -> Response {
    let Ok(permit) = OPERATIONS.try_acquire() else {
        let why = "this server has too many volume transfers in progress";
        return failure(StatusCode::TOO_MANY_REQUESTS, why);
    };
    stream_reply(Box::pin(async move {
        let _permit = permit;
        operation.await.inspect_err(|error| {
            let why = describe::sentence(error);
            tracing::warn!("an import or move of a volume failed: {why}");
        })
    }))
}
