//! The routes of a removal.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use euston_apiserver::routes::{Access, Caller, Flow, Route, Routes};
use euston_data_log::Service;
use euston_join::{Group, GroupId};
use euston_management::{failure, respond};
use futures::{FutureExt, StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use tokio::time::timeout;

use super::copies::{VERIFICATION_PATH, verify_local};
use super::protocol::{Event, Options, PATH, Progress};
use super::steps::Removals;

/// Between progress reports, which also keep a load balancer from closing the connection.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

type Shared = State<(Arc<Removals>, Arc<dyn Group>)>;

pub(crate) fn routes(removals: Arc<Removals>, group: Arc<dyn Group>, data: Service) -> Routes {
    let route = |path: &str, action| {
        Route::new(Method::POST, path, action, Access::MasterCertificate).flow(Flow::Long)
    };
    Routes::default()
        .mount(
            route(PATH, "member.remove"),
            remove.with_state((removals, group)),
        )
        .mount(
            route(VERIFICATION_PATH, "member.verify"),
            verify.with_state(data),
        )
}

async fn verify(State(data): State<Service>) -> Response {
    respond(verify_local(&data).await)
}

/// The response's body drives the removal, so a client that leaves cancels the wait.
async fn remove(
    State((removals, group)): Shared,
    caller: Caller,
    Query(options): Query<Options>,
) -> Response {
    let id = match caller.name().parse::<GroupId>() {
        Ok(id) => id,
        Err(why) => return failure(StatusCode::BAD_REQUEST, &why),
    };
    let name = removals.name_of(id.0);
    caller.audit_object(&name);
    tracing::info!(%id, %name, user = %caller.user().name, ?options, "the removal of a server was requested");
    let (removal, progress) = removals.begin(id.0, options);
    let outcome = async move {
        let removed = removal.run().await;
        caller.report(removed.is_ok());
        removed?;
        let mut list = group.overview().await.map_err(|error| error.to_string())?;
        list.members.sort_by_key(|member| member.id);
        Ok(list)
    };
    let events = stream::unfold(Some((outcome.boxed(), progress)), |state| async move {
        let (mut outcome, progress) = state?;
        let ended = timeout(REPORT_INTERVAL, &mut outcome).await;
        let now = progress.borrow().clone();
        let Ok(ended) = ended else {
            return Some((vec![Event::Progress(now)], Some((outcome, progress))));
        };
        let last = Event::Progress(Progress {
            waiting_for: None,
            ..now
        });
        Some((
            vec![last, ended.map_or_else(Event::Refused, Event::Removed)],
            None,
        ))
    });
    let lines = events
        .flat_map(stream::iter)
        .map(|event| serde_json::to_string(&event).map(|line| line + "\n"));
    (
        [(CONTENT_TYPE, "application/x-ndjson")],
        Body::from_stream(lines),
    )
        .into_response()
}
