//! The routes behind `euston event`. Any server authorizes a request, and forwards it to the leader.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, Request, State};
use axum::response::Response;
use axum::routing::{get, post};
use bytes::Bytes;
use euston_dispatcher::Dispatcher;
use euston_events::config::{Kind, Name, SubscriptionKey};
use euston_events::{Event, MESSAGE_BYTES_MAX, Refusal, RefusalKind};
use euston_heartbeat::Group;
use euston_management::failure;
use euston_tls::HttpsClient;
use http::request::Parts;
use http::{Method, StatusCode};
use http_body::Body as _;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use serde::Deserialize;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::access::{Access, Right};
use crate::operation::{Operation, refused};
use crate::protocol::{LIST_MAX, resource};

/// Marks a request from another server, which is neither forwarded nor repeated again.
const FORWARDED: &str = "euston-forwarded";
/// How long a request is repeated while there is no dispatcher, as in a leader change.
const LEADER_WAIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// For an event's body to arrive, and for one attempt.
const TIMEOUT: Duration = Duration::from_secs(20);
/// For the rest of a refused request.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
/// The least that an event counts towards [`EVENT_BYTES`], which thereby also limits their number.
const EVENT_BYTES_MIN: usize = 32 << 10;

/// Of the events in progress on this server.
static EVENT_BYTES: Semaphore = Semaphore::const_new(128 << 20);

struct Routes {
    access: Access,
    dispatcher: watch::Receiver<Option<Dispatcher>>,
    group: Arc<dyn Group>,
    peers: HttpsClient,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    limit: Option<u64>,
}

/// `dispatcher` is this server's, while it has one. `peers` is its client of the other servers.
pub fn router(
    api: Router,
    dispatcher: watch::Receiver<Option<Dispatcher>>,
    group: Arc<dyn Group>,
    peers: HttpsClient,
) -> Router {
    let events = "/euston/v1/brokers/{namespace}/{name}/events";
    let mut router = Router::new().route(events, post(send).get(tail));
    for kind in [Kind::Trigger, Kind::PingSource] {
        let (_, resource) = resource(kind);
        let path = format!("/euston/v1/{resource}/{{namespace}}/{{name}}/deadletters");
        let handler = move |State(routes), Path(name), request: Request| {
            Box::pin(dead_letters(routes, kind, name, request))
        };
        router = router
            .route(&path, get(handler).delete(handler))
            .route(&format!("{path}/replay"), post(handler));
    }
    router.with_state(Arc::new(Routes {
        access: Access::new(api),
        dispatcher,
        group,
        peers,
    }))
}

fn broker_right(verb: &'static str, name: &Name) -> Right {
    let (group, _) = resource(Kind::Trigger);
    Right {
        verb,
        group,
        resource: "brokers",
        subresource: "events",
        name: name.clone(),
    }
}

async fn send(
    State(routes): State<Arc<Routes>>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Response {
    let ((caller, mut body), broker) = (request.into_parts(), Name { namespace, name });
    match try_send(&routes, &caller, broker, &mut body).await {
        Ok(response) => response,
        Err(refusal) => {
            // An unread body resets an HTTP/2 stream, and curl 7.88 then loses the response.
            let discard = async { while let Some(Ok(_)) = body.frame().await {} };
            let _ = timeout(DISCARD_TIMEOUT, discard).await;
            refusal
        }
    }
}

async fn try_send(
    routes: &Routes,
    caller: &Parts,
    broker: Name,
    body: &mut Body,
) -> Result<Response, Response> {
    let right = broker_right("create", &broker);
    routes.access.require(caller, right).await?;
    let length = body.size_hint().upper().unwrap_or(u64::MAX);
    let weight = length.clamp(EVENT_BYTES_MIN as u64, MESSAGE_BYTES_MAX as u64);
    let permit = EVENT_BYTES.try_acquire_many(u32::try_from(weight).unwrap_or(u32::MAX));
    let busy = "this server has too many events in progress";
    let _permit = permit.map_err(|_| refused(&RefusalKind::Full.because(busy)))?;
    let event = read_event(caller, body).await;
    let event = event.map_err(|refusal| refused(&refusal))?;
    Ok(routes.serve(caller, Operation::Send(broker, event)).await)
}

async fn read_event(caller: &Parts, body: &mut Body) -> Result<Event, Refusal> {
    let body = match timeout(TIMEOUT, Limited::new(body, MESSAGE_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            let why = format!("the request's body exceeds {MESSAGE_BYTES_MAX} bytes");
            return Err(RefusalKind::TooLarge.because(why));
        }
        _ => return Err(RefusalKind::Invalid.because("the request's body is incomplete")),
    };
    let event = Event::from_http(&caller.headers, body);
    let mut event = event.map_err(|why| RefusalKind::Invalid.because(why.0))?;
    event.continue_trace(&caller.headers);
    Ok(event)
}

async fn tail(
    State(routes): State<Arc<Routes>>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Result<Response, Response> {
    let ((caller, _), broker) = (request.into_parts(), Name { namespace, name });
    let right = broker_right("get", &broker);
    routes.access.require(&caller, right).await?;
    Ok(routes.serve(&caller, Operation::Tail(broker)).await)
}

async fn dead_letters(
    routes: Arc<Routes>,
    kind: Kind,
    (namespace, name): (String, String),
    request: Request,
) -> Result<Response, Response> {
    let ((caller, _), name) = (request.into_parts(), Name { namespace, name });
    let (group, resource) = resource(kind);
    let verb = match caller.method {
        Method::POST => "update",
        Method::DELETE => "delete",
        _ => "get",
    };
    let right = Right {
        verb,
        group,
        resource,
        subresource: "deadletters",
        name: name.clone(),
    };
    routes.access.require(&caller, right).await?;
    let options = Query::<Options>::try_from_uri(&caller.uri);
    let invalid = |why: &str| failure(StatusCode::BAD_REQUEST, why);
    let limit = options.map_err(|why| invalid(&why.body_text()))?.limit;
    let key = SubscriptionKey { kind, name };
    let operation = match (verb, limit.unwrap_or(LIST_MAX)) {
        ("update", _) => Operation::Replay(key, limit),
        ("delete", _) => Operation::Delete(key, limit),
        (_, limit @ ..=LIST_MAX) => Operation::List(key, usize::try_from(limit).unwrap_or(0)),
        _ => return Err(invalid(&format!("the limit is at most {LIST_MAX}"))),
    };
    Ok(routes.serve(&caller, operation).await)
}

impl Routes {
    /// Runs an operation here or on the leader.
    async fn serve(&self, caller: &Parts, operation: Operation) -> Response {
        let is_forwarded = caller.headers.contains_key(FORWARDED);
        let deadline = Instant::now() + LEADER_WAIT;
        loop {
            let dispatcher = self.dispatcher.borrow().clone();
            let attempt = async {
                match dispatcher {
                    Some(dispatcher) => operation.run(dispatcher).await,
                    None if is_forwarded => Err(no_dispatcher()),
                    None => Box::pin(self.forward(caller, &operation)).await,
                }
            };
            let response = match timeout(TIMEOUT, attempt).await {
                Ok(result) => result.unwrap_or_else(|refusal| refused(&refusal)),
                Err(_) => {
                    let why = format!("the event dispatcher did not respond within {TIMEOUT:?}");
                    return refused(&RefusalKind::Unavailable.because(why));
                }
            };
            let is_final = response.status() != StatusCode::SERVICE_UNAVAILABLE;
            if is_final || is_forwarded || Instant::now() > deadline {
                return response;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Sends the request to the leader, with this server's identity. It gives 503 only if the operation may be repeated.
    async fn forward(&self, caller: &Parts, operation: &Operation) -> Result<Response, Refusal> {
        let leader = self.group.leader_url();
        let leader = leader.filter(|_| self.group.leads().is_none());
        let leader = leader.ok_or_else(no_dispatcher)?;
        let (headers, body) = match operation {
            Operation::Send(_, event) => event.to_http(),
            _ => (http::HeaderMap::new(), Bytes::new()),
        };
        let target = caller.uri.path_and_query().map_or("", |one| one.as_str());
        let body = Full::new(body).map_err(|never| match never {});
        let mut request = http::Request::builder()
            .method(&caller.method)
            .uri(format!("{leader}{target}"))
            .header(FORWARDED, "1")
            .body(body.boxed_unsync())
            .map_err(|error| RefusalKind::Invalid.because(error.to_string()))?;
        request.headers_mut().extend(headers);
        match self.peers.send(request).await {
            Ok(response) => Ok(response.map(Body::new)),
            Err(error) if error.is_connect() || operation.is_repeatable() => {
                Err(RefusalKind::Unavailable.because(format!("the leader is unreachable: {error}")))
            }
            Err(error) => {
                let why = format!("the operation may or may not have taken effect: {error}");
                Ok(failure(StatusCode::BAD_GATEWAY, &why))
            }
        }
    }
}

fn no_dispatcher() -> Refusal {
    RefusalKind::Unavailable.because("the cluster has no leader that dispatches events")
}
