//! Writes one line of JSON for each request. It has no query, no cookie, no referrer and no user, which can hold credentials.

use super::client::Client;
use super::routes::Routes;
use crate::body::{Body, BoxError};
use bytes::Bytes;
use euston_gateway::model::Origin;
use http::{Response, header, request};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// A longer path or user agent is cut.
const TEXT_BYTES_MAX: usize = 512;

/// Takes the lines of access logs. It must not block.
#[doc(hidden)]
pub trait AccessLog: Send + Sync + 'static {
    /// `namespace` is the route's. `name` is that of its Service, or of the route if it has none.
    fn write(&self, namespace: &str, name: &str, line: &[u8]);
}

/// The line of a request. It is written when it is dropped, so also if the client leaves.
pub(super) struct Line {
    routes: Arc<Routes>,
    namespace: Arc<str>,
    name: Arc<str>,
    fields: Value,
    started: Instant,
    /// nginx's code for a client that left before the response.
    status: u16,
    bytes: usize,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned()
}

impl Line {
    pub(super) fn start(
        routes: Arc<Routes>,
        (origin, name): (&Origin, Arc<str>),
        client: &Client,
        head: &request::Parts,
    ) -> Self {
        // Servlet containers put the session in a path parameter.
        let path = head.uri.path().split(';').next().unwrap_or_default();
        let fields = json!({
            "time": jiff::Timestamp::now().to_string(),
            "client": client.ip,
            "method": text(head.method.as_str().as_bytes()),
            "scheme": client.scheme(),
            "host": text(head.uri.host().unwrap_or_default().as_bytes()),
            "path": text(path.as_bytes()),
            "protocol": format!("{:?}", head.version),
            "userAgent": head.headers.get(header::USER_AGENT).map(|value| text(value.as_bytes())),
            "route": format!("{}/{}", origin.kind.name(), origin.precedence.name),
        });
        Self {
            routes,
            namespace: origin.precedence.namespace.clone(),
            name,
            fields,
            started: Instant::now(),
            status: 499,
            bytes: 0,
        }
    }

    /// Ends the line with the response's body.
    pub(super) fn follow(mut self, response: Response<Body>) -> Response<Body> {
        self.status = response.status().as_u16();
        response.map(|body| Counted { body, line: self }.boxed_unsync())
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.fields["status"] = self.status.into();
        self.fields["bytes"] = self.bytes.into();
        self.fields["durationMs"] = (self.started.elapsed().as_micros() as f64 / 1000.0).into();
        if let Some(log) = self.routes.access_log.get() {
            log.write(
                &self.namespace,
                &self.name,
                self.fields.to_string().as_bytes(),
            );
        }
    }
}

struct Counted {
    body: Body,
    line: Line,
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            self.line.bytes += frame.data_ref().map_or(0, Bytes::len);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
