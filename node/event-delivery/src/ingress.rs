//! Requests to Brokers, as <https://github.com/knative/specs/blob/main/specs/eventing/data-plane.md> specifies them.

use crate::budget::{Budget, ReadError};
use crate::links::{Links, Origin};
use crate::node::Node;
use async_trait::async_trait;
use euston_events::link::Publish;
use euston_events::{EVENT_BYTES_MAX, Event, Refusal, RefusalKind, idempotency};
use euston_interfaces::policy::Capabilities;
use euston_network::{Body, BrokerIngress, empty, full, plain};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const BODY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Ingress {
    pub(crate) links: Links,
    pub(crate) node: Arc<dyn Node>,
    pub(crate) budget: Budget,
}

#[async_trait]
impl BrokerIngress for Ingress {
    async fn handle(
        &self,
        from_namespace: &str,
        broker: (&str, &str),
        request: Request<Body>,
    ) -> Response<Body> {
        let mut response = match *request.method() {
            Method::POST => {
                return match self.publish(from_namespace, broker, request).await {
                    Ok(()) => {
                        let mut response = Response::new(empty());
                        *response.status_mut() = StatusCode::ACCEPTED;
                        response
                    }
                    Err(refusal) => refusal.to_http().map(full),
                };
            }
            Method::OPTIONS => Response::new(empty()),
            _ => plain(StatusCode::METHOD_NOT_ALLOWED, "send events with POST"),
        };
        let allowed = HeaderValue::from_static("POST, OPTIONS");
        response.headers_mut().insert(header::ALLOW, allowed);
        response
    }

    fn allows(&self, namespace: &str) -> bool {
        let denied = self.node.denied(namespace);
        denied.is_some_and(|denied| !denied.contains(Capabilities::EVENTS))
    }
}

impl Ingress {
    async fn publish(
        &self,
        from_namespace: &str,
        (namespace, broker): (&str, &str),
        request: Request<Body>,
    ) -> Result<(), Refusal> {
        if !self.allows(from_namespace) {
            return Err(RefusalKind::Forbidden.because(format!(
                "the capability policy of namespace {from_namespace:?} does not allow events"
            )));
        }
        let (mut head, body) = request.into_parts();
        let head_bytes = head.headers.values().map(HeaderValue::len).sum();
        let share = self.budget.take(from_namespace, head_bytes);
        let mut share = share.ok_or(ReadError::NoRoom).map_err(unread)?;
        let body = timeout(BODY_TIMEOUT, share.read(body)).await.map_err(|_| {
            RefusalKind::Unavailable
                .because(format!("the body did not arrive within {BODY_TIMEOUT:?}"))
        })?;
        let event = Event::from_http(&head.headers, body.map_err(unread)?);
        let mut event = event.map_err(|error| RefusalKind::Invalid.because(error.0))?;
        event.continue_trace(&head.headers);
        if event.size() > EVENT_BYTES_MAX {
            let why = format!(
                "the event has {} bytes; no Broker accepts more than {EVENT_BYTES_MAX}",
                event.size()
            );
            return Err(RefusalKind::TooLarge.because(why));
        }
        let key = idempotency::key(&head.headers)?;
        let publish = Publish {
            from_namespace: from_namespace.to_owned(),
            namespace: namespace.to_owned(),
            broker: broker.to_owned(),
            event,
            ..Publish::default()
        };
        self.links
            .publish(publish, key, head.extensions.remove::<Origin>())
            .await
    }
}

fn unread(error: ReadError) -> Refusal {
    let kind = match error {
        ReadError::TooLarge => RefusalKind::TooLarge,
        ReadError::NoRoom => RefusalKind::Unavailable,
        ReadError::Failed(_) => RefusalKind::Invalid,
    };
    kind.because(error.to_string())
}
