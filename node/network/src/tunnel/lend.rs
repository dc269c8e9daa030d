//! Lends a body to a transport, so that it can be taken back unless much of it was read.
//!
//! HTTP clients consume a request even if they fail to send it. A request that another node refuses
//! must still be retried at another endpoint, so its body is sent behind a handle. That node reads
//! nothing, so a link sends it at most the initial window.

use super::body::{Rest, join};
use super::frame::{Content, WINDOW_INITIAL};
use crate::body::{Body, BoxError};
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

struct Loan {
    /// `None` once it is taken back.
    body: Option<Body>,
    /// `None` once the body cannot be taken back.
    read: Option<Read>,
}

/// What the borrower has read.
#[derive(Default)]
struct Read {
    /// A copy, because each small frame could keep a large buffer alive.
    earlier: Vec<u8>,
    latest: Bytes,
    trailers: Option<HeaderMap>,
    is_complete: bool,
}

impl Read {
    fn record(&mut self, frame: Option<&Frame<Bytes>>) {
        if let Some(data) = frame.and_then(Frame::data_ref) {
            self.earlier.extend_from_slice(&self.latest);
            self.latest = data.clone();
        } else if !self.is_complete {
            self.trailers = frame.and_then(Frame::trailers_ref).cloned();
            self.is_complete = true;
        }
    }
}

/// The lender's side. Dropping it frees the copy of what was read.
pub(crate) struct Lender {
    loan: Arc<Mutex<Loan>>,
    length: Option<u64>,
}

impl Lender {
    /// The whole body, unless it has failed or the borrower has continued beyond the initial window.
    pub(crate) fn take_back(self) -> Option<Body> {
        let mut loan = self.loan.lock();
        let (read, body) = (loan.read.take()?, loan.body.take()?);
        let unread = (!read.is_complete && !body.is_end_stream()).then_some(Rest::Local(body));
        let latest = Content {
            data: read.latest,
            trailers: read.trailers.map(Box::new),
            ..Content::default()
        };
        let rest = join(latest, unread);
        let earlier = Content {
            length: self.length,
            data: read.earlier.into(),
            ..Content::default()
        };
        Some(join(
            earlier,
            (!rest.is_end_stream()).then_some(Rest::Local(rest)),
        ))
    }
}

impl Drop for Lender {
    fn drop(&mut self) {
        self.loan.lock().read = None;
    }
}

struct Lent(Arc<Mutex<Loan>>);

/// Splits a body into the part to send and the handle to take it back.
pub(crate) fn lend(body: Body) -> (Body, Lender) {
    let length = body.size_hint().exact();
    let loan = Arc::new(Mutex::new(Loan {
        body: Some(body),
        read: Some(Read::default()),
    }));
    (Lent(loan.clone()).boxed_unsync(), Lender { loan, length })
}

impl http_body::Body for Lent {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Loan { body, read } = &mut *self.0.lock();
        let body = body
            .as_mut()
            .ok_or("the request was given to another endpoint")?;
        read.take_if(|read| read.earlier.len() + read.latest.len() > WINDOW_INITIAL);
        let next = ready!(Pin::new(body).poll_frame(cx)).transpose();
        let frame = next.inspect_err(|_| *read = None)?;
        if let Some(read) = read {
            read.record(frame.as_ref());
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().body.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let loan = self.0.lock();
        loan.body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::full;
    use http_body_util::StreamBody;

    #[tokio::test]
    async fn a_body_comes_back_whole_after_any_number_of_reads() {
        let trailers = HeaderMap::from_iter([(http::header::ETAG, "1".parse().unwrap())]);
        for reads in 0..=5 {
            let data = ["a", "b", "c"].map(|text| Frame::data(Bytes::from(text)));
            let frames = data.into_iter().chain([Frame::trailers(trailers.clone())]);
            let body = StreamBody::new(futures::stream::iter(frames.map(Ok)));
            let (mut lent, lender) = lend(body.boxed_unsync());
            for _ in 0..reads {
                lent.frame().await;
            }
            let back = lender.take_back().unwrap().collect().await.unwrap();
            assert_eq!(back.trailers(), Some(&trailers), "{reads}");
            assert_eq!(back.to_bytes(), "abc", "{reads}");
            assert!(lent.collect().await.is_err(), "the borrower finds it gone");
        }
    }

    #[tokio::test]
    async fn a_body_that_failed_or_was_read_beyond_the_window_does_not_come_back() {
        let failing = StreamBody::new(futures::stream::iter([Err("failed".into())]));
        for (body, length) in [
            (full(vec![0; WINDOW_INITIAL]), Some(WINDOW_INITIAL as u64)),
            (full(vec![0; WINDOW_INITIAL + 1]), None),
            (failing.boxed_unsync(), None),
        ] {
            let (lent, lender) = lend(body);
            let _ = lent.collect().await;
            assert_eq!(
                lender.take_back().map(|back| back.size_hint().lower()),
                length
            );
        }
    }
}
