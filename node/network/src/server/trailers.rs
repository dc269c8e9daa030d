//! Sends a server's trailers to every HTTP/1.1 client, as the server itself would.
//!
//! hyper drops trailers unless the request has `TE: trailers` and the response declares them. Go's client and curl do not send
//! that field. So the body ends without them, and they are added to the last chunk that hyper then writes and flushes.

use crate::body::Body;
use crate::extensions::ForHttpPort;
use bytes::{Buf, BytesMut};
use http::{HeaderMap, Response, Version, header};
use http_body::Body as _;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const LAST_CHUNK: &[u8] = b"0\r\n\r\n";
const LINE_END: &[u8] = b"\r\n";

#[derive(Default)]
enum State {
    #[default]
    Idle,
    /// The rest of a response with these trailers is being collected.
    Ending(Box<HeaderMap>),
    /// That rest is being written.
    Flushing,
}

/// Passes trailers from the responses of a connection to its [`TrailerStream`].
#[derive(Clone, Default)]
pub(crate) struct Trailers(Arc<Mutex<State>>);

impl Trailers {
    pub(crate) fn stream<T>(&self, io: T) -> TrailerStream<T> {
        let (trailers, rest) = (self.clone(), BytesMut::new());
        TrailerStream { io, trailers, rest }
    }

    /// Applies only to a chunked response of an HTTP port. `version` is that of the request.
    pub(crate) fn divert(self, version: Version, response: Response<Body>) -> Response<Body> {
        if version != Version::HTTP_11
            || response.extensions().get::<ForHttpPort>().is_none()
            || response.headers().contains_key(header::CONTENT_LENGTH)
            || response.body().size_hint().exact().is_some()
        {
            return response;
        }
        response.map(|mut body| {
            let frames = futures::stream::poll_fn(move |cx| {
                // The stream wakes the connection's task after the previous response.
                if !matches!(*self.0.lock(), State::Idle) {
                    return Poll::Pending;
                }
                Poll::Ready(match ready!(Pin::new(&mut body).poll_frame(cx)) {
                    Some(Ok(frame)) if frame.is_trailers() => {
                        *self.0.lock() =
                            State::Ending(Box::new(frame.into_trailers().unwrap_or_default()));
                        None
                    }
                    other => other,
                })
            });
            StreamBody::new(frames).boxed_unsync()
        })
    }
}

fn append(rest: &mut BytesMut, trailers: &HeaderMap) {
    rest.truncate(rest.len() - LINE_END.len());
    for (name, value) in trailers {
        // A proxy in front could take these for the message's framing (RFC 9110, 6.5.1).
        if name != header::CONTENT_LENGTH && name != header::TRANSFER_ENCODING {
            rest.extend_from_slice(
                &[name.as_ref(), &b": "[..], value.as_bytes(), LINE_END].concat(),
            );
        }
    }
    rest.extend_from_slice(LINE_END);
}

/// A client's connection.
pub(crate) struct TrailerStream<T> {
    io: T,
    trailers: Trailers,
    /// At most the content of hyper's buffer.
    rest: BytesMut,
}

impl<T: AsyncWrite + Unpin> TrailerStream<T> {
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.rest.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let mut state = self.trailers.0.lock();
        if let State::Ending(trailers) = std::mem::replace(&mut *state, State::Flushing)
            && self.rest.ends_with(LAST_CHUNK)
        {
            append(&mut self.rest, &trailers);
        }
        while !self.rest.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.rest))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                written => self.rest.advance(written),
            }
        }
        (self.rest, *state) = Default::default();
        cx.waker().wake_by_ref();
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TrailerStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for TrailerStream<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if matches!(*self.trailers.0.lock(), State::Ending(_)) {
            parts
                .iter()
                .for_each(|part| self.rest.extend_from_slice(part));
            return Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()));
        }
        ready!(self.poll_rest(cx))?;
        Pin::new(&mut self.io).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_rest(cx))?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_rest(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
