//! The route on which nodes call the data log.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use euston_apiserver::routes::{Access, Caller, Flow, Route, Routes};
use euston_data::log::{self, CALL_TIMEOUT, Reply};
use euston_data::{DataLog, Error, Name};
use euston_data_log::Service;
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use prost::Message;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Calls in progress, each with up to some megabytes. Further ones wait for [`SLOT_WAIT`], and then fail.
const CALLS_MAX: usize = 256;
const SLOT_WAIT: Duration = Duration::from_secs(1);

/// The route of [`euston_data::log`].
pub fn routes(service: Service) -> Routes {
    let slots = Arc::new(Semaphore::new(CALLS_MAX));
    let route = Route::new(
        Method::POST,
        log::PATH,
        "database.call",
        Access::NodeCertificate,
    );
    let route = route.flow(Flow::Exempt).routine();
    Routes::default().mount(route, serve.with_state((service, slots)))
}

async fn serve(
    State((service, slots)): State<(Service, Arc<Semaphore>)>,
    caller: Caller,
    request: Request,
) -> Response {
    let log = service.for_node(caller.user().node().unwrap_or_default());
    let result = Box::pin(call(&*log, &slots, request)).await;
    let status = match &result {
        // This makes the node move all its connections to another server.
        Err(error) if service.is_local_failure(error) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::OK,
    };
    let body = log::Response::from(result).encode_to_vec();
    (status, [(CONTENT_TYPE, log::MEDIA_TYPE)], body).into_response()
}

async fn call(log: &dyn DataLog, slots: &Semaphore, request: Request) -> Result<Reply, Error> {
    let Ok(_slot) = timeout(SLOT_WAIT, slots.acquire()).await else {
        return Err(Error::Unavailable("the server is overloaded".into()));
    };
    let body = axum::body::to_bytes(request.into_body(), log::REQUEST_BYTES_MAX);
    let body = timeout(CALL_TIMEOUT, body).await;
    let body = body.map_err(|_| Error::Unavailable("the request did not arrive in time".into()))?;
    let invalid = |why: &dyn std::fmt::Display| Error::Invalid(format!("invalid request: {why}"));
    let request = log::Request::decode(body.map_err(|error| invalid(&error))?);
    let request = request.map_err(|error| invalid(&error))?;
    let name = Name::new(&request.namespace, &request.name).map_err(|error| invalid(&error))?;
    let unknown = || Error::Disabled("this server's release does not have that call".into());
    log.call(&name, request.call.ok_or_else(unknown)?).await
}
