//! The routes behind `euston event`. Any server authorizes a request, and forwards it to the leader.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::handler::Handler;
use axum::response::Response;
use bytes::Bytes;
use euston_apiserver::routes::{Access, Caller, Flow, Right, Route, Routes};
use euston_dispatcher::{Dispatcher, check_delay, check_keys};
use euston_events::config::{Kind, Name, SubscriptionKey};
use euston_events::{Event, MESSAGE_BYTES_MAX, Refusal, RefusalKind, idempotency};
use euston_heartbeat::Group;
use euston_management::{failure, relay_reply};
use euston_shares::Pool;
use euston_tls::HttpsClient;
use http::request::Parts;
use http::{Method, StatusCode};
use http_body::Body as _;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::dispatching::Events;
use crate::operation::{Operation, acquire, refused};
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
static EVENT_BYTES: LazyLock<Pool> = LazyLock::new(|| Pool::new(128 << 20));

struct Service {
    dispatcher: watch::Receiver<Option<Dispatcher>>,
    data: euston_data_log::Service,
    group: Arc<dyn Group>,
    peers: HttpsClient,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    limit: Option<u64>,
}

/// `peers` is this server's client of the other servers.
pub fn routes(events: &Events, group: Arc<dyn Group>, peers: HttpsClient) -> Routes {
    let service = Arc::new(Service {
        dispatcher: events.current(),
        data: events.data.clone(),
        group,
        peers,
    });
    let events = |method, action, verb| {
        let (group, _) = resource(Kind::Trigger);
        let right = Right::new(verb, group, "brokers").subresource("events");
        let path = "/euston/v1/brokers/{namespace}/{name}/events";
        Route::new(method, path, action, Access::Right(right))
    };
    let publishing = events(Method::POST, "event.send", "create").flow(Flow::Traffic);
    let tailing = events(Method::GET, "event.tail", "get").flow(Flow::Long);
    let mut routes = Routes::default()
        .mount(publishing.routine(), send.with_state(service.clone()))
        .mount(tailing, tail.with_state(service.clone()));
    for kind in [Kind::Trigger, Kind::PingSource] {
        let (group, resource) = resource(kind);
        let path = format!("/euston/v1/{resource}/{{namespace}}/{{name}}/backlog");
        let right = Right::new("delete", group, resource).subresource("backlog");
        let route = Route::new(Method::DELETE, path, "event.purge", Access::Right(right));
        routes = routes.mount(
            route.flow(Flow::Long),
            purge.with_state((service.clone(), kind)),
        );
        for (method, suffix, action, verb) in [
            (Method::GET, "", "dead-letters.list", "get"),
            (Method::POST, "/replay", "dead-letters.replay", "update"),
            (Method::DELETE, "", "dead-letters.delete", "delete"),
        ] {
            let path = format!("/euston/v1/{resource}/{{namespace}}/{{name}}/deadletters{suffix}");
            let right = Right::new(verb, group, resource).subresource("deadletters");
            let route = Route::new(method, path, action, Access::Right(right));
            let route = route.flow(Flow::Long).audit_query(&["limit"]);
            routes = routes.mount(route, dead_letters.with_state((service.clone(), kind)));
        }
    }
    routes
}

fn object(caller: &Caller) -> Name {
    Name {
        namespace: caller.namespace().to_owned(),
        name: caller.name().to_owned(),
    }
}

async fn send(State(service): State<Arc<Service>>, caller: Caller, request: Request) -> Response {
    let (head, mut body) = request.into_parts();
    match try_send(&service, &caller, &head, &mut body).await {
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
    service: &Service,
    caller: &Caller,
    head: &Parts,
    body: &mut Body,
) -> Result<Response, Response> {
    let length = body.size_hint().upper().unwrap_or(u64::MAX);
    let weight = length.clamp(EVENT_BYTES_MIN as u64, MESSAGE_BYTES_MAX as u64);
    let permit = acquire(&EVENT_BYTES, caller.namespace(), weight as usize);
    let _permit = permit.map_err(|refusal| refused(&refusal))?;
    let event = read_event(head, body).await;
    let event = event.map_err(|refusal| refused(&refusal))?;
    check_delay(&service.data, &event).map_err(|refusal| refused(&refusal))?;
    let key = idempotency::key(&head.headers).map_err(|refusal| refused(&refusal))?;
    if key.is_some() {
        check_keys(&service.data).map_err(|refusal| refused(&refusal))?;
    }
    let operation = Operation::Send(object(caller), event, key);
    Ok(service.serve(caller, head, operation).await)
}

async fn read_event(head: &Parts, body: &mut Body) -> Result<Event, Refusal> {
    let body = match timeout(TIMEOUT, Limited::new(body, MESSAGE_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            let why = format!("the request's body exceeds {MESSAGE_BYTES_MAX} bytes");
            return Err(RefusalKind::TooLarge.because(why));
        }
        _ => return Err(RefusalKind::Invalid.because("the request's body is incomplete")),
    };
    let event = Event::from_http(&head.headers, body);
    let mut event = event.map_err(|why| RefusalKind::Invalid.because(why.0))?;
    event.continue_trace(&head.headers);
    Ok(event)
}

async fn tail(State(service): State<Arc<Service>>, caller: Caller, head: Parts) -> Response {
    let operation = Operation::Tail(object(&caller));
    let response = service.serve(&caller, &head, operation).await;
    // A tail normally ends when its client leaves.
    caller.report(response.status().is_success());
    response
}

async fn purge(
    State((service, kind)): State<(Arc<Service>, Kind)>,
    caller: Caller,
    head: Parts,
) -> Response {
    if head.uri.query().is_some_and(|query| !query.is_empty()) {
        return failure(StatusCode::BAD_REQUEST, "a purge has no parameters");
    }
    let name = object(&caller);
    service
        .serve(
            &caller,
            &head,
            Operation::Purge(SubscriptionKey { kind, name }),
        )
        .await
}

async fn dead_letters(
    State((service, kind)): State<(Arc<Service>, Kind)>,
    caller: Caller,
    head: Parts,
) -> Result<Response, Response> {
    let options = Query::<Options>::try_from_uri(&head.uri);
    let invalid = |why: &str| failure(StatusCode::BAD_REQUEST, why);
    let limit = options.map_err(|why| invalid(&why.body_text()))?.limit;
    let key = SubscriptionKey {
        kind,
        name: object(&caller),
    };
    let operation = match (&head.method, limit.unwrap_or(LIST_MAX)) {
        (&Method::POST, _) => Operation::Replay(key, limit),
        (&Method::DELETE, _) => Operation::Delete(key, limit),
        (_, limit @ ..=LIST_MAX) => Operation::List(key, usize::try_from(limit).unwrap_or(0)),
        _ => return Err(invalid(&format!("the limit is at most {LIST_MAX}"))),
    };
    Ok(service.serve(&caller, &head, operation).await)
}

impl Service {
    /// Runs an operation here or on the leader.
    async fn serve(&self, caller: &Caller, head: &Parts, operation: Operation) -> Response {
        let is_forwarded = head.headers.contains_key(FORWARDED);
        let deadline = Instant::now() + LEADER_WAIT;
        loop {
            let dispatcher = self.dispatcher.borrow().clone();
            let attempt = async {
                match dispatcher {
                    Some(dispatcher) => operation.run(caller, dispatcher).await,
                    None if is_forwarded => Err(no_dispatcher()),
                    None => Box::pin(self.forward(caller, head, &operation)).await,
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
    async fn forward(
        &self,
        caller: &Caller,
        head: &Parts,
        operation: &Operation,
    ) -> Result<Response, Refusal> {
        let leader = self.group.leader_url();
        let leader = leader.filter(|_| self.group.leads().is_none());
        let leader = leader.ok_or_else(no_dispatcher)?;
        let (headers, body) = match operation {
            Operation::Send(_, event, _) => event.to_http(),
            _ => (http::HeaderMap::new(), Bytes::new()),
        };
        let target = head.uri.path_and_query().map_or("", |one| one.as_str());
        let body = Full::new(body).map_err(|never| match never {});
        let mut request = http::Request::builder()
            .method(&head.method)
            .uri(format!("{leader}{target}"))
            .header(FORWARDED, "1")
            .body(body.boxed_unsync())
            .map_err(|error| RefusalKind::Invalid.because(error.to_string()))?;
        request.headers_mut().extend(headers);
        if let Some(key) = head.headers.get(idempotency::HEADER) {
            request
                .headers_mut()
                .insert(idempotency::HEADER, key.clone());
        }
        if let Some(Ok(id)) = caller.audit_id().map(http::HeaderValue::try_from) {
            request.headers_mut().insert("audit-id", id);
        }
        let has_reply = !operation.is_repeatable();
        match self.peers.send(request).await {
            Ok(response) if has_reply && response.status().is_success() => {
                Ok(relay_reply(caller.clone(), response.map(Body::new)))
            }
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
