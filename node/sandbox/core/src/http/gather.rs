//! Coalesces a guest's body writes into fewer frames.

use crate::http::body::BoxError;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

/// Pieces are joined up to this many bytes. Most guests write 4096 at a time, the most that `blocking-write-and-flush` takes,
/// and each piece that is sent on its own costs about as much as copying a hundred of them.
const ENOUGH: usize = 64 << 10;

type Next = Option<Result<Frame<Bytes>, BoxError>>;

/// A body that joins the frames which are already available, and never waits for more. If it is
/// complete from the start, it reports its length, which the client then receives.
pub(crate) struct Gathered<B> {
    body: B,
    /// The first piece that is not read yet. Most bodies have no other, and need no copy.
    first: Option<Bytes>,
    rest: Vec<Bytes>,
    /// The size of all those pieces.
    bytes: usize,
    /// What follows the data and cannot be joined: the end, trailers or an error.
    behind: Option<Next>,
}

impl<B: Body<Data = Bytes, Error = BoxError> + Unpin> Gathered<B> {
    /// Collects the frames that are already available.
    pub(crate) fn begin(body: B) -> Self {
        let mut gathered = Self {
            body,
            first: None,
            rest: Vec::new(),
            bytes: 0,
            behind: None,
        };
        gathered.prefetch();
        gathered
    }

    /// Collects the frames that have become available.
    pub(crate) fn prefetch(&mut self) {
        // The reader polls again and registers its own waker.
        let _ = self.gather(&mut Context::from_waker(Waker::noop()));
    }

    pub(crate) fn inner_mut(&mut self) -> &mut B {
        &mut self.body
    }

    /// Ready when there is something to read.
    fn gather(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.behind.is_none() && self.bytes < ENOUGH {
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                    let piece = frame.into_data().unwrap_or_default();
                    self.bytes += piece.len();
                    match self.first {
                        None => self.first = Some(piece),
                        Some(_) => self.rest.push(piece),
                    }
                }
                Poll::Ready(next) => self.behind = Some(next),
                Poll::Pending => break,
            }
        }
        if self.first.is_none() && self.behind.is_none() {
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    fn take_data(&mut self) -> Option<Bytes> {
        let first = self.first.take()?;
        self.bytes = 0;
        if self.rest.is_empty() {
            return Some(first);
        }
        self.rest.insert(0, first);
        Some(std::mem::take(&mut self.rest).concat().into())
    }
}

impl<B: Body<Data = Bytes, Error = BoxError> + Unpin> Body for Gathered<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next> {
        let this = self.get_mut();
        if this.first.is_none() && this.behind.is_none() {
            ready!(this.gather(cx));
        }
        if let Some(data) = this.take_data() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let next = this.behind.take().flatten();
        if next.is_none() {
            // Later polls also return the end.
            this.behind = Some(None);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && matches!(self.behind, Some(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self.behind {
            Some(None) => SizeHint::with_exact(self.bytes as u64),
            _ => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::channel::mpsc;
    use futures::executor::block_on;
    use futures::stream;
    use http::HeaderMap;
    use http_body_util::{BodyExt, StreamBody};

    fn data(bytes: usize) -> Next {
        Some(Ok(Frame::data(vec![b'x'; bytes].into())))
    }

    /// Checks the frames that result from available pieces. `expect` lists data sizes, `trailers`
    /// and `error`.
    fn check(pieces: Vec<Next>, length: Option<u64>, expect: &str) {
        let case = format!("{pieces:?}");
        let body = StreamBody::new(stream::iter(pieces.into_iter().flatten()));
        let mut body = Gathered::begin(body);
        assert_eq!(body.size_hint().exact(), length, "{case}");
        let mut got = Vec::new();
        loop {
            let next = block_on(body.frame());
            got.push(match next {
                None => break,
                Some(Err(_)) => "error".to_owned(),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => data.len().to_string(),
                    Err(_) => "trailers".to_owned(),
                },
            });
        }
        assert!(body.is_end_stream(), "{case}");
        assert_eq!(got.join(" "), expect, "{case}");
    }

    #[test]
    fn what_is_there_is_joined() {
        let trailers = || Some(Ok(Frame::trailers(HeaderMap::new())));
        let error = || Some(Err("it broke off".into()));
        check(vec![], Some(0), "");
        check(vec![data(0)], Some(0), "0");
        check(vec![data(7)], Some(7), "7");
        check(vec![data(7), data(0), data(5)], Some(12), "12");
        check(vec![data(7), data(5), trailers()], None, "12 trailers");
        check(vec![trailers()], None, "trailers");
        check(vec![data(7), data(5), error()], None, "12 error");
        check(vec![error()], None, "error");
        check(vec![data(1 << 20), data(5)], None, "1048576 5");
        let many = (0..40).map(|_| data(4096)).collect();
        check(many, None, "65536 65536 32768");
    }

    #[test]
    fn what_is_not_there_is_not_waited_for() {
        let (sender, receiver) = mpsc::unbounded();
        let send = |piece: &'static [u8]| {
            let sent = sender.unbounded_send(Ok::<_, BoxError>(Frame::data(Bytes::from(piece))));
            assert!(sent.is_ok());
        };
        send(b"a");
        let mut body = Gathered::begin(StreamBody::new(receiver));
        assert!(!body.is_end_stream() && body.size_hint().exact().is_none());
        for pieces in [&[] as &[_], &[b"b" as &[u8], b"c"]] {
            for piece in pieces {
                send(piece);
            }
            let frame = block_on(body.frame()).map(|frame| frame.map(Frame::into_data));
            let expect: &[u8] = if pieces.is_empty() { b"a" } else { b"bc" };
            assert!(matches!(frame, Some(Ok(Ok(got))) if got == expect));
            let mut idle = Context::from_waker(Waker::noop());
            assert!(Pin::new(&mut body).poll_frame(&mut idle).is_pending());
        }
    }
}
