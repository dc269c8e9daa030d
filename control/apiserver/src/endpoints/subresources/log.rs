//! `pods/NAME/log`: relayed from the pod's node.

use axum::body::Body;
use axum::response::Response;
use euston_api::field::{ErrorList, Path};
use euston_kinds::FromJson;
use euston_model::error::{ApiError, Result};
use euston_streams::{Purpose, ReadingSession, negotiate};
use euston_tls::HttpsClient;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::BodyExt;
use k8s_openapi::api::core::v1::Pod;

use super::agent::{Pipe, container, no_body, node_of, refused};
use crate::endpoints::request::Query;
use crate::endpoints::stream_slots::StreamSlot;
use crate::outbound::agent::{ANSWER_TIMEOUT, Agent};
use crate::registry::Registry;
use crate::resources::{Resource, name_of};
use crate::storage::ObjectKey;

/// The query parameters that are forwarded to the node.
const PASSED_ON: &[&str] = &[
    "follow",
    "previous",
    "sinceSeconds",
    "sinceTime",
    "timestamps",
    "tailLines",
    "limitBytes",
    "stream",
];

/// The allowed values of `stream`.
const STREAMS: [&str; 3] = ["All", "Stderr", "Stdout"];

/// GET.
///
/// # Errors
/// 422 for invalid options; 400 for an unknown or unspecified container; 404; 503 if the node is
/// unreachable.
pub async fn get(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    query: &Query,
    client: Option<&HttpsClient>,
    slot: &StreamSlot,
) -> Result<Response> {
    let entry = registry.get(resource, key).await?;
    let pod = Pod::from_json(&entry.value).map_err(ApiError::internal)?;
    let pod_name = name_of(key);
    check(query, pod_name)?;
    let container = container(&pod, pod_name, query.get("container"))?;
    let node = node_of(&pod);
    if node.is_empty() {
        // As in Kubernetes, an unscheduled pod has an empty log.
        return Ok(plain(StatusCode::OK, Body::empty()));
    }
    let agent = Agent::of(registry.table(), client, node)?.dedicated(slot.is_dedicated);
    let namespace = entry.namespace();
    let path = format!(
        "/containerLogs/{namespace}/{pod_name}/{container}?{}",
        passed_on(query)
    );
    let request = Request::get(path)
        .body(no_body())
        .map_err(ApiError::internal)?;
    let what = format!("fetching the log of container {container:?} of pod {namespace}/{pod_name}");
    let answer = agent.send(request, ANSWER_TIMEOUT, &what).await?;
    if answer.status().is_success() {
        return Ok(plain(answer.status(), Body::new(answer.into_body())));
    }
    Err(agent.refusal(answer, &what).await)
}

/// Validates the query as PodLogOptions.
fn check(query: &Query, pod: &str) -> Result<()> {
    let mut errors = ErrorList::new();
    for (name, least) in [("tailLines", 0), ("limitBytes", 1), ("sinceSeconds", 1)] {
        let Some(text) = query.get(name) else {
            continue;
        };
        let number: i64 = text.parse().map_err(|_| {
            ApiError::bad_request(format!("{name}: {text:?} is not a whole number"))
        })?;
        if number < least {
            let rule = match least {
                0 => "must be greater than or equal to 0",
                _ => "must be greater than 0",
            };
            errors.invalid(Path::new(name), number, rule);
        }
    }
    if query.get("sinceSeconds").is_some() && query.get("sinceTime").is_some() {
        let rule = "at most one of `sinceTime` or `sinceSeconds` may be specified";
        errors.forbidden(Path::new(""), rule);
    }
    if let Some(stream) = query.get("stream") {
        if !STREAMS.contains(&stream) {
            errors.not_supported(Path::new("stream"), stream, &STREAMS);
        } else if stream != "All" && query.get("tailLines").is_some() {
            let rule = "`tailLines` and specific `stream` are mutually exclusive for now";
            errors.forbidden(Path::new(""), rule);
        }
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(ApiError::invalid("", "PodLogOptions", pod, &errors))
}

/// Sends the log over a WebSocket.
///
/// # Errors
/// 400 or 403 if the upgrade is rejected.
pub fn over_websocket(log: Response, headers: &HeaderMap, pipe: Pipe) -> Result<Response> {
    let (agreed, answer) = negotiate(headers, Purpose::Reading).map_err(refused)?;
    let mut body = log.into_body();
    pipe.run(answer, move |client| async move {
        let Ok(session) = ReadingSession::begin(client, agreed) else {
            return;
        };
        let gone = session.gone();
        let sending = async {
            while let Some(Ok(frame)) = body.frame().await {
                if let Ok(bytes) = frame.into_data()
                    && session.send(bytes).await.is_err()
                {
                    return;
                }
            }
        };
        // A followed log may stay silent forever, so also stop when the client disconnects.
        gone.run_until_cancelled(sending).await;
        session.finish().await;
    })
}

/// The part of the query that the node understands.
fn passed_on(query: &Query) -> String {
    let known = query
        .pairs()
        .iter()
        .filter(|(name, _)| PASSED_ON.contains(&name.as_str()));
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(known)
        .finish()
}

fn plain(status: StatusCode, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, http::HeaderValue::from_static("text/plain"));
    response
}
