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
use euston_shares::{Permit, Pool, Tenant};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use prost::Message;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Requests that are being received, each of up to some megabytes. Further ones wait for [`SLOT_WAIT`], and then fail.
const RECEIVING_MAX: usize = 256;
/// Slots for calls in progress, with the same wait. A call takes one, and one more for each [`SLOT_BYTES`] that it adds
/// to the log's queue.
const RUNNING_MAX: usize = 384;
const SLOT_BYTES: usize = 128 << 10;
/// The same for calls that wait or run. Further ones fail at once.
const RECEIVED_MAX: usize = 4096;
const SLOT_WAIT: Duration = Duration::from_secs(1);

struct Slots {
    receiving: Semaphore,
    received: Pool,
    running: Pool,
}

impl Slots {
    fn new() -> Self {
        Self {
            receiving: Semaphore::new(RECEIVING_MAX),
            received: Pool::new(RECEIVED_MAX),
            running: Pool::new(RUNNING_MAX),
        }
    }

    async fn acquire(&self, name: &Name, bytes: usize) -> Option<[Permit; 2]> {
        let (tenant, slots) = (
            Tenant::application(name.namespace(), name.name()),
            1 + bytes / SLOT_BYTES,
        );
        let received = self.received.try_acquire(&tenant, slots)?;
        let running = timeout(SLOT_WAIT, self.running.acquire(&tenant, slots)).await;
        Some([received, running.ok()?])
    }
}

/// The route of [`euston_data::log`].
pub fn routes(service: Service) -> Routes {
    let slots = Arc::new(Slots::new());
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
    State((service, slots)): State<(Service, Arc<Slots>)>,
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

async fn call(log: &dyn DataLog, slots: &Slots, request: Request) -> Result<Reply, Error> {
    let Ok(receiving) = timeout(SLOT_WAIT, slots.receiving.acquire()).await else {
        return Err(Error::Unavailable("the server is overloaded".into()));
    };
    let body = axum::body::to_bytes(request.into_body(), log::REQUEST_BYTES_MAX);
    let body = timeout(CALL_TIMEOUT, body).await;
    let body = body.map_err(|_| Error::Unavailable("the request did not arrive in time".into()))?;
    let invalid = |why: &dyn std::fmt::Display| Error::Invalid(format!("invalid request: {why}"));
    let request = log::Request::decode(body.map_err(|error| invalid(&error))?);
    let request = request.map_err(|error| invalid(&error))?;
    let name = Name::new(&request.namespace, &request.name).map_err(|error| invalid(&error))?;
    drop(receiving);
    let busy = || {
        Error::Unavailable(format!(
            "the server has too many calls for {name} or its namespace"
        ))
    };
    let _slots = slots
        .acquire(&name, request.encoded_len())
        .await
        .ok_or_else(busy)?;
    let unknown = || Error::Disabled("this server's release does not have that call".into());
    log.call(&name, request.call.ok_or_else(unknown)?).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_calls_of_a_namespace_leave_slots_to_others() {
        let slots = Slots::new();
        let acquire = async |number: usize| {
            let namespace = if number < RECEIVED_MAX {
                "greedy"
            } else {
                "quiet"
            };
            slots
                .acquire(
                    &Name::new(namespace, &format!("d{number}")).unwrap(),
                    1 << 20,
                )
                .await
        };
        let held = futures::future::join_all((0..=RECEIVED_MAX).map(acquire)).await;
        assert!(
            held[0].is_some() && held[RUNNING_MAX / 8].is_none() && held[RECEIVED_MAX].is_some()
        );
    }
}
