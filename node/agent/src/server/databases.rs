//! The route by which servers run SQL on a replicated database, for `euston db execute` and migrations.

use super::{Api, MASTERS, refusal};
use axum::body::{Body, to_bytes};
use axum::extract::{Extension, Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use euston_data::Name;
use euston_data::execute::MESSAGE_BYTES_MAX;
use euston_data_node::{BrokerAccess, Error};
use euston_events::outbox::BROKERS_HEADER;
use euston_shares::{Pool, Tenant};
use euston_tls::PeerIdentity;
use std::fmt::Display;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::timeout;

/// Requests at a time, each of up to [`MESSAGE_BYTES_MAX`]. Further ones wait.
const REQUESTS_MAX: usize = 12;
/// For a request's turn and its body together.
const START_TIMEOUT: Duration = Duration::from_secs(60);

static REQUESTS: LazyLock<Pool> = LazyLock::new(|| Pool::new(REQUESTS_MAX));

type Failure = (StatusCode, String);

pub(super) async fn execute(
    State(api): State<Api>,
    peer: Option<Extension<PeerIdentity>>,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    match run(&api, &namespace, &name, broker_access(&headers), body).await {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(failure) => failure.into_response(),
    }
}

fn broker_access(headers: &HeaderMap) -> BrokerAccess {
    let Some(Ok(allowed)) = headers.get(BROKERS_HEADER).map(|value| value.to_str()) else {
        return BrokerAccess::denied("the server is not upgraded yet");
    };
    let mut access = BrokerAccess::denied("it requires the right to create brokers/events");
    match allowed {
        "*" => access.is_allowed = true,
        "" => {}
        name => access.exceptions.push(name.to_owned()),
    }
    access
}

async fn run(
    api: &Api,
    namespace: &str,
    name: &str,
    access: BrokerAccess,
    body: Body,
) -> Result<Vec<u8>, Failure> {
    let name = Name::new(namespace, name).map_err(invalid)?;
    let tenant = Tenant::application(namespace, name.name());
    let start = async {
        (
            REQUESTS.acquire(&tenant, 1).await,
            to_bytes(body, MESSAGE_BYTES_MAX).await,
        )
    };
    let (_permit, body) = timeout(START_TIMEOUT, start).await.map_err(|_| {
        let why = format!("the node could not start the request within {START_TIMEOUT:?}");
        (StatusCode::SERVICE_UNAVAILABLE, why)
    })?;
    let request = serde_json::from_slice(&body.map_err(invalid)?).map_err(invalid)?;
    let response = api.databases.execute_with(name, request, access).await;
    let response = response.map_err(|error| (status(&error), error.to_string()))?;
    let json = serde_json::to_vec(&response).ok();
    json.filter(|json| json.len() <= MESSAGE_BYTES_MAX)
        .ok_or_else(|| {
            let max = MESSAGE_BYTES_MAX >> 20;
            let why = format!("the statements were committed, but their result exceeds {max} MiB");
            (StatusCode::PAYLOAD_TOO_LARGE, why)
        })
}

fn invalid(error: impl Display) -> Failure {
    (StatusCode::BAD_REQUEST, format!("invalid request: {error}"))
}

fn status(error: &Error) -> StatusCode {
    match error {
        Error::Connection(_) | Error::TooManyConnections => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    }
}
