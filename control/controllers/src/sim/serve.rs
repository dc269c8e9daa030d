//! The transport between the controllers and the API model. It injects faults into requests and
//! watches.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::{Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::api::{ApiResult, Refusal, Selection, State, Target, merge};
use super::invariants::InvariantChecker;
use super::random::Random;
use super::time::Time;

type AnswerBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// The fault rates.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FaultRates {
    /// The percentage of writes that are rejected, or applied without a response.
    pub(super) writes: u64,
    /// The percentage of watch deliveries that end the watch.
    pub(super) watches: u64,
    /// The maximum delay of a watch event, in milliseconds.
    pub(super) lag_ms: u64,
}

pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    pub(super) changed: Notify,
    pub(super) random: Mutex<Random>,
    pub(super) trouble: Mutex<FaultRates>,
    pub(super) watchman: Mutex<InvariantChecker>,
    /// The number of writes until the leader crashes.
    pub(super) writes_left: Mutex<Option<u64>>,
    pub(super) died: Notify,
    /// Nodes that run nothing and send no heartbeats.
    pub(super) halted: Mutex<BTreeSet<String>>,
    pub(super) time: Arc<Time>,
}

/// The API, as controllers and the story see it. Cloning shares it.
#[derive(Clone)]
pub(super) struct Server(pub(super) Arc<Shared>);

impl Server {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            changed: Notify::new(),
            random: Mutex::new(Random::new(seed)),
            trouble: Mutex::default(),
            watchman: Mutex::default(),
            writes_left: Mutex::default(),
            died: Notify::new(),
            halted: Mutex::default(),
            time: Time::start(Timestamp::from_second(1_800_000_000).unwrap()),
        }))
    }

    pub(super) fn now(&self) -> Timestamp {
        self.0.time.truth()
    }

    /// Gives direct access to the objects, without faults. Used to act as users and nodes.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.state.lock();
        (state.now, state.truth) = (self.0.time.now(), self.now());
        let before = state.revision();
        let result = act(&mut state);
        if state.revision() != before {
            self.0.changed.notify_waiters();
        }
        result
    }

    pub(super) fn client(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move { Ok::<_, Infallible>(server.answer(request).await) }
        });
        Client::new(service, "default")
    }

    fn chance(&self, percent: u64) -> bool {
        self.0.random.lock().percent(percent)
    }

    async fn pause(&self, most_ms: u64) {
        let ms = self.0.random.lock().below(most_ms + 1);
        sleep(Duration::from_millis(ms)).await;
    }

    async fn answer(&self, request: Request<Body>) -> Response<AnswerBody> {
        let (head, body) = request.into_parts();
        let target = Target::of(head.uri.path());
        let query: Vec<(String, String)> =
            form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes())
                .into_owned()
                .collect();
        let parameter = |name: &str| {
            let found = query.iter().find(|(key, _)| key == name);
            found.map(|(_, value)| value.clone()).unwrap_or_default()
        };
        let body = body.collect_bytes().await.unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        self.pause(5).await;
        if head.method == Method::GET && target.name.is_none() {
            let selection = Selection::new(
                target,
                &parameter("labelSelector"),
                &parameter("fieldSelector"),
            );
            if parameter("watch") == "true" {
                let since = parameter("resourceVersion").parse().unwrap_or_default();
                return self.watch(selection, since);
            }
            return self.list(&selection);
        }
        if head.method == Method::GET {
            let name = target.name.as_deref().unwrap_or_default();
            let found = self.with(|s| s.get(&target.resource, &target.namespace, name).cloned());
            return reply(found.ok_or(Refusal(404, "NotFound")));
        }
        if target.resource == "events" {
            return reply(Ok(Arc::new(body)));
        }
        // The write completes even if the caller is cancelled.
        let server = self.clone();
        let write = tokio::spawn(async move { server.write(&head.method, target, body).await });
        match write.await {
            Ok(response) => response,
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        }
    }

    async fn write(&self, method: &Method, target: Target, body: Value) -> Response<AnswerBody> {
        self.pause(5).await;
        let dies = {
            let mut left = self.0.writes_left.lock();
            *left = left.and_then(|left| left.checked_sub(1));
            *left == Some(0)
        };
        if dies {
            *self.0.writes_left.lock() = None;
            if self.chance(50) {
                // The write is applied, but the leader crashes before the response.
                drop(self.apply(method, &target, &body));
            }
            self.0.died.notify_one();
            return reply(Err(Refusal(504, "Timeout")));
        }
        let trouble = self.0.trouble.lock().writes;
        if self.chance(trouble) {
            let refusals = [
                (409, "Conflict"),
                (500, "InternalError"),
                (429, "TooManyRequests"),
            ];
            let (code, reason) = self.0.random.lock().pick(&refusals);
            return reply(Err(Refusal(code, reason)));
        }
        let answer = self.apply(method, &target, &body);
        if self.chance(trouble) {
            return reply(Err(Refusal(504, "Timeout")));
        }
        reply(answer)
    }

    fn apply(&self, method: &Method, target: &Target, body: &Value) -> ApiResult {
        let is_status = target.sub.as_deref() == Some("status");
        self.with(|state| {
            let before = self.0.watchman.lock().look(state);
            let answer = match *method {
                Method::POST => state.create(target, body.clone()),
                Method::PUT => state.update(target, &body["metadata"], |object| {
                    let (mut new, status) = if is_status {
                        (object.clone(), &body["status"])
                    } else {
                        (body.clone(), &object["status"])
                    };
                    new["status"] = status.clone();
                    *object = new;
                }),
                Method::PATCH => {
                    state.update(target, &body["metadata"], |object| merge(object, body))
                }
                Method::DELETE => state.delete(target, body),
                _ => Err(Refusal(405, "MethodNotAllowed")),
            };
            if target.resource == "pods" && answer.is_ok() {
                let what = format!("{method} {target:?}");
                self.0.watchman.lock().judge(state, &before, &what);
            }
            answer
        })
    }

    fn list(&self, selection: &Selection) -> Response<AnswerBody> {
        let list = self.with(|state| {
            let objects = state.list(&selection.target.resource);
            let items: Vec<&Arc<Value>> = objects.filter(|object| selection.has(object)).collect();
            json!({
                "apiVersion": "v1", "kind": "List", "items": items,
                "metadata": {"resourceVersion": state.revision().to_string()},
            })
        });
        reply(Ok(Arc::new(list)))
    }

    fn watch(&self, selection: Selection, since: u64) -> Response<AnswerBody> {
        let trouble = self.0.trouble.lock().watches;
        if self.chance(trouble) {
            return reply(Err(Refusal(410, "Expired")));
        }
        let body = StreamBody::new(self.clone().events(selection, since)).boxed_unsync();
        Response::new(body)
    }

    fn events(
        self,
        selection: Selection,
        since: u64,
    ) -> impl Stream<Item = Result<Frame<Bytes>, std::io::Error>> {
        stream::unfold(
            (self, selection, since),
            |(server, selection, since)| async move {
                loop {
                    let changed = server.0.changed.notified();
                    let mut lines = String::new();
                    let seen = server.with(|state| {
                        let begin = usize::try_from(since.saturating_sub(1)).unwrap();
                        for change in state.log.iter().skip(begin) {
                            if change.resource == selection.target.resource
                                && selection.has(&change.object)
                            {
                                let event = json!({"type": change.event, "object": change.object});
                                lines.push_str(&event.to_string());
                                lines.push('\n');
                            }
                        }
                        state.revision()
                    });
                    if lines.is_empty() {
                        changed.await;
                        continue;
                    }
                    drop(changed);
                    let trouble = *server.0.trouble.lock();
                    server.pause(trouble.lag_ms).await;
                    if server.chance(trouble.watches) {
                        return None;
                    }
                    let frame = Ok(Frame::data(Bytes::from(lines)));
                    return Some((frame, (server, selection, seen)));
                }
            },
        )
        .boxed()
    }
}

fn reply(answer: ApiResult) -> Response<AnswerBody> {
    let (code, body) = match answer {
        Ok(body) => (200, body),
        Err(Refusal(code, reason)) => {
            let status = json!({
                "apiVersion": "v1", "kind": "Status", "status": "Failure",
                "code": code, "reason": reason, "message": format!("simulated {reason}"),
            });
            (code, Arc::new(status))
        }
    };
    let body = Full::new(Bytes::from(body.to_string())).map_err(|never| match never {});
    let mut response = Response::new(body.boxed_unsync());
    *response.status_mut() = StatusCode::from_u16(code).unwrap();
    response
}
