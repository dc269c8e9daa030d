//! Serves the requests of a link that another node has opened.

use super::body::{self, Rest};
use super::buffers::{Buffers, Charge};
use super::driver::Driver;
use super::frame::{self, FRAME_BYTES_MAX};
use super::link::{Link, StreamReader, StreamWriter};
use super::outcome::Failure;
use super::state::{Accepted, Interrupted, Role, State};
use crate::body::{Body, empty};
use crate::delivery::Delivery;
use crate::extensions::{Unrepeatable, sender};
use crate::message::strip_hop_by_hop;
use crate::remote::Wire;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body as _;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long accepted requests may continue after a shutdown, as at node ports.
const DRAIN_MAX: Duration = Duration::from_secs(30);

/// Serves a link until it ends. After `shutdown`, it completes the accepted requests and refuses others.
///
/// Each request gets a task on the calling runtime. A guest runs on the thread that polls its
/// request, so on the link's task it would delay all other requests, and use only one core.
pub(crate) async fn serve_link(
    delivery: Arc<Delivery>,
    buffers: Arc<Buffers>,
    wire: Box<dyn Wire>,
    shutdown: CancellationToken,
) {
    let link = Link::new(Role::Server);
    let accept = |id, (to, request): Accepted| {
        let is_complete = request.body().is_complete;
        let mut request = request.map(|content| {
            let rest =
                (!content.is_complete).then(|| Rest::Remote(StreamReader::new(link.clone(), id)));
            body::join(content, rest)
        });
        let tenant = sender(&request).tenant_or(|| delivery.policies.peer(to.ip()).tenant());
        if !is_complete {
            request.extensions_mut().insert(Unrepeatable);
            link.update(|state| state.charge(id, Charge::new(buffers.clone(), tenant.clone())));
        }
        let (delivery, writer) = (
            delivery.clone(),
            StreamWriter::new(link.clone(), id, tenant),
        );
        // Spawning moves the future several times, and it has kilobytes. Allocating first lets the compiler build it in place.
        let task = Box::write(Box::new_uninit(), async move {
            let responding = pin!(respond(&delivery, to, request, &writer));
            writer.until_stopped(responding).await;
        });
        tokio::spawn(Box::into_pin(task));
    };
    let drain = async {
        shutdown.cancelled().await;
        link.update(State::drain);
        tokio::time::sleep(DRAIN_MAX).await;
    };
    tokio::select! {
        () = Driver(link.clone()).run(wire, accept) => {}
        () = drain => {}
    }
}

async fn respond(
    delivery: &Delivery,
    to: SocketAddr,
    request: Request<Body>,
    writer: &StreamWriter,
) -> Result<(), Interrupted> {
    let is_head = request.method() == Method::HEAD;
    let fail = |failure: Failure| writer.send(frame::failure(&failure), 0, true);
    let (head, body) = match delivery.deliver(to, request).await {
        Ok(response) => prepare(response, is_head).into_parts(),
        Err(undelivered) => return fail(undelivered.into()).await,
    };
    let (content, rest) = body::prefetch(body).await;
    let frame = frame::response(&head, &content);
    if frame.len() > FRAME_BYTES_MAX {
        return fail(Failure::Failed("the response's head is too large".into())).await;
    }
    writer
        .send(frame, content.data.len(), content.is_complete)
        .await?;
    match rest {
        Some(rest) => Box::pin(body::send(writer, rest)).await,
        None => Ok(()),
    }
}

/// Removes what the client does not get: hop-by-hop fields, and the body of a response that has none.
fn prepare(mut response: Response<Body>, is_head: bool) -> Response<Body> {
    strip_hop_by_hop(response.headers_mut());
    if !is_head && response.status() != StatusCode::NOT_MODIFIED {
        return response;
    }
    let length = response.body().size_hint().exact();
    if let Some(length) = length.filter(|length| is_head && *length > 0) {
        let declared = response.headers_mut().entry(header::CONTENT_LENGTH);
        declared.or_insert(HeaderValue::from(length));
    }
    response.map(|_| empty())
}
