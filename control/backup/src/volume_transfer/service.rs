//! The routes behind `euston volume`.

use anyhow::Context;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use euston_apiserver::ApiError;
use euston_apiserver::routes::{Access, Caller, Flow, Right, Route, Routes};
use euston_machine::describe;
use euston_management::{api_failure, failure, failure_or_unavailable, stream_reply};
use euston_shares::{Pool, Tenant};
use futures::{StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use serde::Deserialize;
use std::sync::LazyLock;

use super::{Outcome, Transfers};

const CLAIMS: &str = "persistentvolumeclaims";
/// Imports and moves at a time on one server. Those beyond a namespace's share are refused.
const OPERATIONS_MAX: usize = 16;

static OPERATIONS: LazyLock<Pool> = LazyLock::new(|| Pool::new(OPERATIONS_MAX));

/// The body of the response to an import or a move.
pub type Reply = euston_management::Reply<Outcome>;

/// Below this, `/files` is read and written, and `/move` is posted to.
pub fn claim_path(namespace: &str, claim: &str) -> String {
    format!("/euston/v1/volumes/{namespace}/{claim}")
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    node: Option<String>,
    #[serde(default)]
    replace: bool,
}

pub fn routes(transfers: Transfers) -> Routes {
    let route = |method, part, action, verb| {
        let path = format!("{}/{part}", claim_path("{namespace}", "{name}"));
        Route::new(
            method,
            path,
            action,
            Access::Right(Right::new(verb, "", CLAIMS)),
        )
        .flow(Flow::Long)
        .audit_subresource(part)
        .audit_query(&["node", "replace"])
    };
    Routes::default()
        .mount(
            route(Method::GET, "files", "volume.export", "get"),
            export.with_state(transfers.clone()),
        )
        .mount(
            route(Method::PUT, "files", "volume.import", "update"),
            import.with_state(transfers.clone()),
        )
        .mount(
            route(Method::POST, "move", "volume.move", "update"),
            relocate.with_state(transfers),
        )
}

/// What an operation does to a volume. Each includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Use {
    Read,
    Write,
    Place,
}

/// Requires the rights beyond the route's, and valid names.
fn check(caller: &Caller, usage: Use) -> Result<(), ApiError> {
    let (namespace, claim) = (caller.namespace(), caller.name());
    // A pod could mount the claim, so this right already gives access to its files.
    caller.require(Right::new("create", "", "pods"), namespace, "")?;
    if usage >= Use::Write {
        caller.require(Right::new("get", "", CLAIMS), namespace, claim)?;
        caller.require(Right::new("delete", "", "pods"), namespace, "")?;
    }
    if usage == Use::Place {
        let allowed = caller.require(Right::new("update", "", "persistentvolumes"), "", "");
        allowed.map_err(|error| ApiError {
            message: "choosing a node requires the right to update persistentvolumes".to_owned(),
            ..error
        })?;
    }
    // They become part of the paths of requests with all rights.
    let is_name = |text| euston_api::names::dns1123_subdomain(text).is_empty();
    match is_name(namespace) && is_name(claim) {
        true => Ok(()),
        false => Err(ApiError::bad_request("invalid namespace or claim name")),
    }
}

fn refused(error: &anyhow::Error) -> Response {
    failure_or_unavailable(StatusCode::UNPROCESSABLE_ENTITY, error)
}

async fn export(State(transfers): State<Transfers>, caller: Caller) -> Result<Response, Response> {
    check(&caller, Use::Read).map_err(api_failure)?;
    let exported = Box::pin(async {
        let claim = transfers.claim(caller.namespace(), caller.name()).await?;
        let volume = transfers.volume_of(&claim).await?;
        transfers
            .export(&volume.context("it has no volume yet")?, false)
            .await
    });
    let chunks = exported.await.map_err(|error| refused(&error))?;
    let chunks = chunks.inspect_err(move |error| {
        tracing::warn!(%error, "the export of the claim {}/{} failed", caller.namespace(), caller.name());
    });
    Ok((
        [(CONTENT_TYPE, "application/x-tar")],
        Body::from_stream(chunks),
    )
        .into_response())
}

async fn import(
    State(transfers): State<Transfers>,
    caller: Caller,
    Query(options): Query<Options>,
    body: Body,
) -> Result<Response, Response> {
    let usage = match options.node {
        Some(_) => Use::Place,
        None => Use::Write,
    };
    check(&caller, usage).map_err(api_failure)?;
    let archive = body.into_data_stream().map_err(std::io::Error::other);
    Ok(detach(
        caller.clone(),
        Box::pin(async move {
            let node = options.node.as_deref();
            let claim = transfers.claim(caller.namespace(), caller.name()).await?;
            let imported = transfers.import(&claim, node, options.replace, archive.boxed());
            Box::pin(imported).await
        }),
    ))
}

async fn relocate(
    State(transfers): State<Transfers>,
    caller: Caller,
    Query(options): Query<Options>,
) -> Result<Response, Response> {
    check(&caller, Use::Place).map_err(api_failure)?;
    Ok(detach(
        caller.clone(),
        Box::pin(async move {
            let claim = transfers.claim(caller.namespace(), caller.name()).await?;
            Box::pin(transfers.relocate(&claim, options.node.as_deref())).await
        }),
    ))
}

/// Streams the [`Reply`] of an operation, unless too many are in progress.
fn detach(
    caller: Caller,
    operation: futures::future::BoxFuture<'static, anyhow::Result<Outcome>>,
) -> Response {
    let Some(permit) = OPERATIONS.try_acquire(&Tenant::namespace(caller.namespace()), 1) else {
        let why = "this server has too many volume transfers in progress";
        return failure(StatusCode::TOO_MANY_REQUESTS, why);
    };
    stream_reply(
        caller,
        Box::pin(async move {
            let _permit = permit;
            operation.await.inspect_err(|error| {
                let why = describe::sentence(error);
                tracing::warn!("an import or move of a volume failed: {why}");
            })
        }),
    )
}
