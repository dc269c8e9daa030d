//! Sends copies of requests to another Service. A copy never delays its original, and is abandoned if it falls behind.

use super::super::ingress::port_ref;
use crate::body::{Body, BoxError, empty};
use crate::podnet::PodNet;
use bytes::Bytes;
use euston_gateway::model::ServicePort;
use euston_shares::{Permit, Pool, Tenant};
use http::{Request, header, request};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::{BodyExt, StreamBody};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc;

/// The memory of all copies on a node. Requests are not mirrored while their namespace has used its share.
pub(in crate::gateway) const BYTES_MAX: usize = 32 << 20;
/// What a copy counts besides its body.
const REQUEST_BYTES: usize = 32 << 10;
/// Parts of a body that wait for the mirror. With more, its copy fails.
const FRAMES_MAX: usize = 256;
const DURATION_MAX: Duration = Duration::from_secs(30);

/// A part and its share of the memory; `None` at the end.
type Part = Option<(Frame<Bytes>, Permit)>;

struct Tee {
    body: Body,
    copy: Option<mpsc::Sender<Part>>,
    pool: Pool,
    tenant: Tenant,
}

/// Starts a copy of a request, which gets the body as the original's backend reads it.
pub(in crate::gateway) fn start(
    (net, pool): (&Arc<PodNet>, &Pool),
    tenant: Tenant,
    (to, client): (&ServicePort, IpAddr),
    (head, body): (&request::Parts, &mut Body),
) {
    let is_upgrade = head.headers.contains_key(header::UPGRADE);
    let Some(permit) = pool
        .try_acquire(&tenant, REQUEST_BYTES)
        .filter(|_| !is_upgrade)
    else {
        return;
    };
    let mut copy = Request::from_parts(head.clone(), empty());
    if !body.is_end_stream() {
        let (sender, mut parts) = mpsc::channel::<Part>(FRAMES_MAX);
        let frames = futures::stream::poll_fn(move |cx| {
            parts.poll_recv(cx).map(|part| match part {
                Some(part) => part.map(|(frame, _)| Ok(frame)),
                None => Some(Err("the mirrored request was abandoned".into())),
            })
        });
        *copy.body_mut() = StreamBody::new(futures::StreamExt::fuse(frames)).boxed_unsync();
        let (inner, pool) = (std::mem::take(body), pool.clone());
        *body = Tee {
            body: inner,
            copy: Some(sender),
            pool,
            tenant,
        }
        .boxed_unsync();
    }
    let (net, to) = (net.clone(), to.clone());
    tokio::spawn(tokio::time::timeout(DURATION_MAX, async move {
        let (_permit, port) = (permit, port_ref(&to.port));
        let sending = net.send_ingress((&to.namespace, &to.name, &port), client, copy);
        if let Ok(mut response) = Box::pin(sending).await {
            while let Some(Ok(_)) = response.body_mut().frame().await {}
        }
    }));
}

impl Tee {
    fn send(&mut self, frame: &Frame<Bytes>) -> Option<()> {
        let copy = match frame.data_ref() {
            Some(data) => Frame::data(data.clone()),
            None => Frame::trailers(frame.trailers_ref()?.clone()),
        };
        let permit = self
            .pool
            .try_acquire(&self.tenant, frame.data_ref().map_or(1, Bytes::len))?;
        self.copy.as_ref()?.try_send(Some((copy, permit))).ok()
    }
}

impl http_body::Body for Tee {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let (is_intact, has_ended) = match &next {
            Some(Ok(frame)) => (
                self.send(frame).is_some(),
                frame.is_trailers() || self.body.is_end_stream(),
            ),
            Some(Err(_)) => (false, true),
            None => (true, true),
        };
        if let Some(copy) = self
            .copy
            .take_if(|_| has_ended || !is_intact)
            .filter(|_| is_intact)
        {
            let _ = copy.try_send(None);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
