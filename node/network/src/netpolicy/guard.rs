//! Applies policy changes to exchanges in progress, such as a pending response or a body that
//! streams for hours.
//!
//! Most exchanges finish without waiting, and only compare a version number. Those that wait also
//! subscribe to changes.

use super::{Flow, NetPolicies};
use crate::body::{Body, BoxError};
use crate::error::SendError;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

/// Runs `work` to its end, unless the flow is forbidden meanwhile.
///
/// # Errors
/// [`SendError::Denied`] then.
pub(crate) async fn unless_revoked<T>(
    policies: &NetPolicies,
    flow: &Flow,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Result<T, SendError> {
    let mut revoked = pin!(policies.revoked(flow));
    poll_fn(|cx| {
        if let Poll::Ready(done) = work.as_mut().poll(cx) {
            return Poll::Ready(Ok(done));
        }
        revoked.as_mut().poll(cx).map(Err)
    })
    .await
}

struct Guarded {
    body: Body,
    policies: Arc<NetPolicies>,
    flow: Flow,
    /// The version of the policies that allowed it.
    seen: u64,
    revoked: Option<BoxFuture<'static, SendError>>,
}

/// Wraps a body so that it fails when policies no longer allow its flow.
pub(crate) fn guarded(body: Body, policies: &Arc<NetPolicies>, flow: Flow) -> Body {
    use http_body::Body as _;
    if body.is_end_stream() {
        return body;
    }
    let guarded = Guarded {
        body,
        // Forces a check at the first read, to catch changes since the flow was admitted.
        seen: u64::MAX,
        policies: policies.clone(),
        flow,
        revoked: None,
    };
    guarded.boxed_unsync()
}

impl http_body::Body for Guarded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        let version = this.policies.version();
        if version != this.seen {
            if let Err(error) = this.policies.still(&this.flow) {
                return Poll::Ready(Some(Err(error.into())));
            }
            this.seen = version;
        }
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        let revoked = this.revoked.get_or_insert_with(|| {
            let (policies, flow) = (this.policies.clone(), this.flow.clone());
            Box::pin(async move { policies.revoked(&flow).await })
        });
        revoked
            .as_mut()
            .poll(cx)
            .map(|error| Some(Err(error.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
