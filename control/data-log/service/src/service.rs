//! The routes behind `euston db`.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, ensure};
use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use euston_access::Action;
use euston_apiserver::ApiServer;
use euston_apiserver::routes::{Access, Caller, Flow, Right, Route, Routes};
use euston_client::Api;
use euston_data::execute::{self, MESSAGE_BYTES_MAX};
use euston_data::names::{DATA, DATABASES as RESOURCE, GROUP};
use euston_data::{Error, Kind, Name};
use euston_data_log::{Service, Summary};
use euston_events::outbox::DEFAULT_BROKER;
use euston_kinds::data::Database;
use euston_machine::describe;
use euston_management::{api_failure, failure, interruptible_reply, stream_reply};
use euston_shares::{Permit, Pool, Tenant};
use euston_tls::HttpsClient;
use futures::{StreamExt, TryStreamExt};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Method, StatusCode};
use serde::Deserialize;
use tokio_util::task::TaskTracker;

use crate::catalog::{api_client, call};
use crate::forward;
use crate::protocol::{Availability, BLOB_ARCHIVE, DATABASES};

/// How long an export waits for its client to read on. The response then ends short of its length.
const EXPORT_STALL_MAX: Duration = Duration::from_secs(60);
/// Requests at a time on one server, each of which may hold two messages. Those beyond a share are refused.
const OPERATIONS_MAX: usize = 32;
/// For the body of a request to execute.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a reload waits for changes in progress.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

static CHANGES: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);
static OPERATIONS: LazyLock<Pool> = LazyLock::new(|| Pool::new(OPERATIONS_MAX));

#[derive(Clone)]
struct Databases {
    api: ApiServer,
    client: kube::Client,
    service: Service,
    nodes: HttpsClient,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExecuteOptions {
    #[serde(default)]
    create: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportOptions {
    size: u64,
    #[serde(default)]
    replace: bool,
    /// The body is the archive of a blob store.
    #[serde(default)]
    blobs: bool,
}

/// `nodes` is the server's client of the nodes' API.
pub fn routes(api: &ApiServer, service: Service, nodes: HttpsClient) -> Routes {
    let databases = Databases {
        api: api.clone(),
        client: api_client(api),
        service,
        nodes,
    };
    let content = |method, part, action, verb| {
        let path = format!("{DATABASES}/{{namespace}}/{{name}}/{part}");
        let right = Right::new(verb, GROUP, RESOURCE).subresource(DATA);
        Route::new(method, path, action, Access::Right(right))
            .flow(Flow::Long)
            .audit_query(&["create", "replace", "size"])
    };
    let status = Route::new(
        Method::GET,
        DATABASES,
        "database.availability",
        Access::Authenticated,
    );
    Routes::default()
        .mount(status, availability.with_state(databases.clone()))
        .mount(
            content(Method::POST, "execute", "database.execute", "create"),
            execute.with_state(databases.clone()),
        )
        .mount(
            content(Method::GET, "file", "database.export", "get"),
            export.with_state(databases.clone()),
        )
        .mount(
            content(Method::PUT, "file", "database.import", "update"),
            import.with_state(databases),
        )
}

/// Waits for a moment without statements and imports in progress, whose clients would not learn the outcome.
pub async fn finish_changes() {
    CHANGES.close();
    let _ = tokio::time::timeout(FINISH_TIMEOUT, CHANGES.wait()).await;
}

/// Clients take 404 to mean that the server lacks the route.
fn refused(error: Error) -> Response {
    let status = match error {
        Error::NotFound(_) | Error::Disabled(_) => None,
        _ => StatusCode::from_u16(error.code()).ok(),
    };
    failure(
        status.unwrap_or(StatusCode::UNPROCESSABLE_ENTITY),
        &error.to_string(),
    )
}

impl Databases {
    /// The value of [`euston_events::outbox::BROKERS_HEADER`].
    fn allowed_brokers(&self, caller: &Caller) -> &'static str {
        let allows = |name| {
            let action = Action {
                verb: "create",
                group: "eventing.knative.dev",
                resource: "brokers",
                subresource: "events",
                namespace: caller.namespace(),
                name,
                ..Action::default()
            };
            self.api.allows(caller.user(), action)
        };
        match allows("") {
            true => "*",
            false if allows(DEFAULT_BROKER) => DEFAULT_BROKER,
            false => "",
        }
    }

    /// Finds the request's database, which must be of `kind` if that is given. With `may_create`, it need not exist.
    async fn begin(
        &self,
        caller: &Caller,
        kind: Option<Kind>,
        may_create: bool,
    ) -> Result<(Name, Option<Summary>, Permit), Response> {
        let name = Name::new(caller.namespace(), caller.name());
        let name = name.map_err(|error| failure(StatusCode::BAD_REQUEST, &error.to_string()))?;
        let tenant = Tenant::application(name.namespace(), name.name());
        let permit = OPERATIONS.try_acquire(&tenant, 1).ok_or_else(|| {
            let why = "this server has too many database operations in progress";
            failure(StatusCode::TOO_MANY_REQUESTS, why)
        })?;
        self.service.check_enabled().await.map_err(refused)?;
        let api: Api<Database> = Api::namespaced(self.client.clone(), name.namespace());
        let object = call(api.get_opt(name.name())).await.map_err(refused)?;
        let summary = self.service.get(&name).await.map_err(refused)?;
        if object.is_none() && summary.is_none() && may_create {
            let create = Right::new("create", GROUP, RESOURCE);
            caller
                .require(create, name.namespace(), name.name())
                .map_err(api_failure)?;
        } else {
            check_usable(&name, kind, object.as_ref(), summary.as_ref()).map_err(refused)?;
        }
        Ok((name, summary, permit))
    }
}

fn check_usable(
    name: &Name,
    kind: Option<Kind>,
    object: Option<&Database>,
    summary: Option<&Summary>,
) -> Result<(), Error> {
    let invalid = |why: &str| Err(Error::Invalid(why.to_owned()));
    match summary
        .map(|summary| summary.kind)
        .or(object.map(Database::data_kind))
    {
        None => Err(Error::NotFound(
            "it does not exist; see `euston db list`".to_owned(),
        )),
        Some(Kind::SQLite) if kind == Some(Kind::Blobs) => {
            invalid("it is a SQLite database, not a blob store")
        }
        Some(Kind::Blobs) if kind == Some(Kind::SQLite) => {
            invalid("it is a blob store, not a SQLite database")
        }
        _ if object.is_some_and(|object| object.metadata.deletion_timestamp.is_some()) => {
            invalid("it is being deleted")
        }
        _ if summary.is_none() && object.is_some_and(|object| object.size() > 0) => {
            invalid(&super::plan::data_lost(name))
        }
        Some(Kind::Blobs) if kind.is_none() && summary.is_none() => {
            invalid("it is a blob store that was never used")
        }
        Some(_) => Ok(()),
    }
}

/// For every authenticated user, because the answer decides how `euston deploy` works.
async fn availability(State(databases): State<Databases>) -> Result<Response, Response> {
    let disabled = match databases.service.check_enabled().await {
        Ok(()) => None,
        Err(Error::Disabled(why)) => Some(why),
        Err(error) => {
            return Err(failure(
                StatusCode::INTERNAL_SERVER_ERROR,
                &error.to_string(),
            ));
        }
    };
    Ok(Json(Availability { disabled }).into_response())
}

async fn execute(
    State(databases): State<Databases>,
    caller: Caller,
    Query(options): Query<ExecuteOptions>,
    body: Body,
) -> Result<Response, Response> {
    let (name, _, permit) = databases
        .begin(&caller, Some(Kind::SQLite), options.create)
        .await?;
    let read = async {
        let body =
            tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, MESSAGE_BYTES_MAX))
                .await??;
        serde_json::from_slice::<execute::Request>(&body)?;
        anyhow::Ok(body)
    };
    let body = read.await.context("cannot read the statements");
    let body =
        body.map_err(|error| failure(StatusCode::BAD_REQUEST, &describe::sentence(&error)))?;
    let brokers = databases.allowed_brokers(&caller);
    let operation = async move {
        let _held = (permit, CHANGES.token());
        let cluster = (&databases.service, &databases.client, &databases.nodes);
        forward::execute(cluster, &name, body, brokers).await
    };
    Ok(interruptible_reply(caller, Box::pin(operation)).await)
}

async fn export(State(databases): State<Databases>, caller: Caller) -> Result<Response, Response> {
    let (name, summary, permit) = databases.begin(&caller, None, false).await?;
    let (size, chunks) = match summary {
        Some(Summary {
            kind: Kind::Blobs, ..
        }) => (
            None,
            databases
                .service
                .export_blobs(&name)
                .await
                .map_err(refused)?,
        ),
        Some(_) => {
            let (size, chunks) = databases.service.export(&name).await.map_err(refused)?;
            (Some(size), chunks)
        }
        // It was never opened. SQLite reads an empty file as an empty database.
        None => (Some(0), futures::stream::empty().boxed()),
    };
    // A body that fails at once would close the connection before the client has the response's head.
    let mut chunks = chunks.fuse();
    let first = chunks.try_next().await.map_err(refused)?;
    let chunks = futures::stream::iter(first.map(Ok)).chain(chunks);
    // On a task, so that a client that stops reading holds neither the permit nor a view of the file for long.
    let (sender, received) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        let (_permit, mut chunks) = (permit, chunks);
        while let Some(chunk) = chunks.next().await {
            if let Err(error) = &chunk {
                tracing::warn!(database = %name, %error, "an export failed");
            }
            if sender.send_timeout(chunk, EXPORT_STALL_MAX).await.is_err() {
                break;
            }
        }
    });
    let chunks = tokio_stream::wrappers::ReceiverStream::new(received);
    let Some(size) = size else {
        return Ok(([(CONTENT_TYPE, BLOB_ARCHIVE)], Body::from_stream(chunks)).into_response());
    };
    let headers = [
        (CONTENT_TYPE, "application/vnd.sqlite3".to_owned()),
        (CONTENT_LENGTH, size.to_string()),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

async fn import(
    State(databases): State<Databases>,
    caller: Caller,
    options: Result<Query<ImportOptions>, QueryRejection>,
    body: Body,
) -> Result<Response, Response> {
    let kind = match &options {
        Ok(options) if options.blobs => Kind::Blobs,
        _ => Kind::SQLite,
    };
    let (name, summary, permit) = databases.begin(&caller, Some(kind), true).await?;
    let Query(options) = options.map_err(IntoResponse::into_response)?;
    let interrupted = |error| Error::Invalid(format!("the upload was interrupted: {error}"));
    let chunks = body.into_data_stream().map_err(interrupted);
    Ok(stream_reply(
        caller,
        Box::pin(async move {
            let _held = (permit, CHANGES.token());
            let present = summary.map_or(0, |summary| summary.size);
            ensure!(
                present == 0 || options.replace,
                "it holds {}; use --replace to overwrite that",
                describe::size(present)
            );
            let (service, chunks) = (&databases.service, chunks.boxed());
            match kind {
                Kind::SQLite => {
                    service
                        .import(&name, options.replace, options.size, chunks)
                        .await?
                }
                Kind::Blobs => service.import_blobs(&name, options.replace, chunks).await?,
            }
            tracing::info!(database = %name, bytes = options.size, "imported a database");
            Ok(())
        }),
    ))
}
