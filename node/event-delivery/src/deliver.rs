//! One attempt to deliver an event.

use crate::budget::{ReadError, Share};
use crate::links::Origin;
use bytes::Bytes;
use euston_events::link::{Deliver, Delivered, NodeFrame, NodeMessage, Role};
use euston_events::{Event, InvalidEvent, MESSAGE_BYTES_MAX};
use euston_interfaces::policy::Capabilities;
use euston_network::internal::{EventOutcome, EventRole};
use euston_network::{Body, EventSender, PodNet, SendError, full};
use http::uri::Scheme;
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::BodyExt;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, timeout_at};

const DETAIL_BYTES_MAX: usize = 1 << 10;
/// The longest request timeout of a pod.
const TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

static PREFER: HeaderName = HeaderName::from_static("prefer");

/// Why an attempt has no status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("the node is {0}")]
    Node(&'static str),
    #[error("the capability policy of the namespace does not allow {0}")]
    Capability(Capabilities),
    #[error("{0:?} is not an http or https URL")]
    Url(String),
    #[error(transparent)]
    Send(#[from] SendError),
    #[error("{0}")]
    NotStarted(String),
    #[error("invalid reply: {0}")]
    UnreadReply(#[from] ReadError),
    #[error("invalid reply: {0}")]
    InvalidReply(#[from] InvalidEvent),
}

impl Failure {
    pub(crate) fn of(self, id: u64) -> NodeMessage {
        let mut detail = self.to_string();
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        message(Delivered {
            id,
            detail: detail.into(),
            is_postponed: matches!(self, Self::Node(_) | Self::NotStarted(_)),
            ..Delivered::default()
        })
    }
}

fn message(delivered: Delivered) -> NodeMessage {
    let mut message = NodeMessage::default();
    message.frame = Some(NodeFrame::Delivered(delivered));
    message
}

/// Sends the request and reads the response. Redirects are not followed.
pub(crate) async fn attempt(
    net: &PodNet,
    (deliver, role): (&Deliver, Role),
    origin: Origin,
    share: &mut Share,
) -> Result<NodeMessage, Failure> {
    let after = Duration::from_millis(deliver.timeout_millis).min(TIMEOUT_MAX);
    let (began, mut request) = (Instant::now(), request(deliver)?);
    request.extensions_mut().insert(origin);
    let sender = EventSender {
        namespace: &deliver.namespace,
        name: &deliver.name,
        broker: Some(deliver.broker.as_str()).filter(|broker| !broker.is_empty()),
    };
    let role = match role {
        Role::Outgoing => EventRole::Outgoing,
        Role::Draining => EventRole::Draining,
        Role::DeadLetter => EventRole::DeadLetter,
        _ => EventRole::Subscriber,
    };
    let ((head, body), deadline) = match net.deliver_event(sender, request, after, role).await {
        EventOutcome::Responded { response, waited } => {
            (response.into_parts(), began + waited + after)
        }
        EventOutcome::NotStarted(why) => return Err(Failure::NotStarted(why)),
        EventOutcome::Failed(error) => return Err(error.into()),
    };
    let mut delivered = Delivered {
        id: deliver.id,
        status: head.status.as_u16().into(),
        ..Delivered::default()
    };
    if deliver.wants_reply && head.status == StatusCode::OK && Event::is_in(&head.headers) {
        let body = timeout_at(deadline, share.read(body)).await;
        let body = body.map_err(|_| SendError::Timeout {
            what: "the reply",
            after,
        })??;
        delivered.reply = Some(Event::from_http(&head.headers, body)?);
    } else {
        let kept_max = if head.status.is_success() {
            0
        } else {
            DETAIL_BYTES_MAX
        };
        delivered.detail = drain(body, kept_max, deadline).await;
    }
    let (mut message, retry_after) = (
        message(delivered),
        euston_retry::retry_after(&head.headers, SystemTime::now()),
    );
    message.retry_after_millis = retry_after.and_then(|time| time.as_millis().try_into().ok());
    Ok(message)
}

fn request(deliver: &Deliver) -> Result<Request<Body>, Failure> {
    let invalid = || Failure::Url(deliver.url.clone());
    let uri: Uri = deliver.url.parse().map_err(|_| invalid())?;
    let is_http = uri.scheme() == Some(&Scheme::HTTP) || uri.scheme() == Some(&Scheme::HTTPS);
    let authority = uri.authority().filter(|_| is_http).ok_or_else(invalid)?;
    let host = authority.as_str().rsplit('@').next().unwrap_or_default();
    let (mut headers, data) = deliver.event.to_http();
    headers.insert(header::HOST, host.parse().map_err(|_| invalid())?);
    headers.insert(header::CONTENT_LENGTH, data.len().into());
    if deliver.wants_reply {
        headers.insert(&PREFER, HeaderValue::from_static("reply"));
    }
    let mut request = Request::new(full(data));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = uri;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Returns the first `kept_max` bytes of a body. It reads on, because dropping a body may cancel its handler.
async fn drain(mut body: Body, kept_max: usize, deadline: Instant) -> Bytes {
    let (mut kept, mut length) = (Vec::new(), 0);
    while length <= MESSAGE_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        let data = frame.into_data().unwrap_or_default();
        kept.extend(data.iter().take(kept_max - kept.len()));
        length += data.len();
    }
    kept.into()
}
