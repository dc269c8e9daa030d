//! One attempt to deliver an event.

use crate::budget::{ReadError, Share};
use crate::links::Origin;
use bytes::Bytes;
use euston_events::link::{Deliver, Delivered};
use euston_events::{Event, InvalidEvent, MESSAGE_BYTES_MAX};
use euston_interfaces::policy::Capabilities;
use euston_network::{Body, EventSender, Held, PodNet, SendError, SendOptions, full};
use http::uri::Scheme;
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::BodyExt;
use std::time::Duration;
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
    #[error("waiting for a pod: {0}")]
    Held(SendError),
    #[error("invalid reply: {0}")]
    UnreadReply(#[from] ReadError),
    #[error("invalid reply: {0}")]
    InvalidReply(#[from] InvalidEvent),
}

impl Failure {
    pub(crate) fn of(self, id: u64) -> Delivered {
        let mut detail = self.to_string();
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        Delivered {
            id,
            detail: detail.into(),
            is_postponed: matches!(self, Self::Node(_) | Self::Held(_)),
            ..Delivered::default()
        }
    }
}

/// Sends the request and reads the response. Redirects are not followed.
pub(crate) async fn attempt(
    net: &PodNet,
    deliver: &Deliver,
    origin: Origin,
    share: &mut Share,
) -> Result<Delivered, Failure> {
    let after = Duration::from_millis(deliver.timeout_millis).min(TIMEOUT_MAX);
    let deadline = Instant::now() + after;
    let timed_out = |what| SendError::Timeout { what, after };
    let (mut request, held) = (request(deliver)?, Held::default());
    request.extensions_mut().insert(origin);
    request.extensions_mut().insert(held.clone());
    let sender = EventSender {
        namespace: &deliver.namespace,
        name: &deliver.name,
        broker: Some(deliver.broker.as_str()).filter(|broker| !broker.is_empty()),
    };
    let options = SendOptions {
        first_byte_timeout: after,
        ..SendOptions::default()
    };
    let response = timeout_at(deadline, net.send_event(sender, request, options)).await;
    let (head, body) = match response.unwrap_or_else(|_| Err(timed_out("the delivery"))) {
        Ok(response) => response.into_parts(),
        Err(error) if held.get() => return Err(Failure::Held(error)),
        Err(error) => return Err(error.into()),
    };
    let mut delivered = Delivered {
        id: deliver.id,
        status: head.status.as_u16().into(),
        ..Delivered::default()
    };
    if deliver.wants_reply && head.status == StatusCode::OK && Event::is_in(&head.headers) {
        let body = timeout_at(deadline, share.read(body)).await;
        let body = body.map_err(|_| timed_out("the reply"))??;
        delivered.reply = Some(Event::from_http(&head.headers, body)?);
    } else {
        let kept_max = if head.status.is_success() {
            0
        } else {
            DETAIL_BYTES_MAX
        };
        delivered.detail = drain(body, kept_max, deadline).await;
    }
    Ok(delivered)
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
