//! Converts between bodies and the frames that carry them.

use super::frame::{self, Content, WINDOW_INITIAL};
use super::link::{StreamReader, StreamWriter};
use super::state::{Interrupted, Received};
use crate::body::{Body, BoxError, empty};
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Splits a body into what it can give without waiting, up to one data frame, and the rest. There
/// is no rest if the content is complete.
pub(super) async fn prefetch(mut body: Body) -> (Content, Option<Body>) {
    let mut content = Content {
        length: body.size_hint().exact(),
        ..Content::default()
    };
    while !body.is_end_stream() {
        let next = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await;
        let is_first =
            |data: &Bytes| content.data.is_empty() && (1..=WINDOW_INITIAL).contains(&data.len());
        match next {
            Poll::Pending => return (content, Some(body)),
            Poll::Ready(None) => break,
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() => {
                content.trailers = frame.into_trailers().ok().map(Box::new);
                break;
            }
            Poll::Ready(Some(Ok(frame))) if frame.data_ref().is_some_and(is_first) => {
                content.data = frame.into_data().unwrap_or_default();
            }
            Poll::Ready(Some(other)) => {
                let frames = futures::StreamExt::chain(
                    futures::stream::once(ready(other)),
                    BodyStream::new(body),
                );
                return (content, Some(StreamBody::new(frames).boxed_unsync()));
            }
        }
    }
    content.is_complete = true;
    (content, None)
}

/// Reads a whole body.
pub(super) async fn collect(body: Body) -> Result<Content, BoxError> {
    let collected = body.collect().await?;
    let trailers = collected.trailers().cloned().map(Box::new);
    let data = collected.to_bytes();
    Ok(Content {
        length: Some(data.len() as u64),
        data,
        trailers,
        is_complete: true,
    })
}

/// Sends the rest of a body.
pub(super) async fn send(writer: &StreamWriter, mut body: Body) -> Result<(), Interrupted> {
    let mut trailers = HeaderMap::new();
    while let Some(frame) = body.frame().await {
        match frame.map_err(|_| Interrupted)?.into_data() {
            // A body may have any number of empty frames.
            Ok(data) if data.is_empty() => tokio::task::coop::consume_budget().await,
            Ok(data) => writer.send_data(&data).await?,
            Err(frame) => {
                trailers = frame.into_trailers().unwrap_or_default();
                break;
            }
        }
    }
    writer.send(frame::end(&trailers), 0, true).await
}

/// Where a body continues after its content.
pub(super) enum Rest {
    /// It was not sent.
    Local(Body),
    Remote(StreamReader),
}

/// Puts a body together again. It has the size hint of the original, and fails if that was wrong.
pub(super) fn join(content: Content, rest: Option<Rest>) -> Body {
    let joined = Joined { content, rest };
    match joined.is_end_stream() {
        true => empty(),
        false => joined.boxed_unsync(),
    }
}

/// `content` holds what has not been read, and the length that remains.
struct Joined {
    content: Content,
    rest: Option<Rest>,
}

impl Joined {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if !self.content.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(
                &mut self.content.data,
            )))));
        }
        let trailers = match &mut self.rest {
            None => self.content.trailers.take(),
            Some(Rest::Local(body)) => return Pin::new(body).poll_frame(cx),
            Some(Rest::Remote(reader)) => match ready!(reader.poll_read(cx))? {
                Received::Data(data) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Received::End(trailers) => trailers,
            },
        };
        self.rest = None;
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(*trailers))))
    }
}

impl http_body::Body for Joined {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(self.poll_next(cx)).transpose()?;
        if let Some(left) = self.content.length {
            let left = match frame.as_ref().and_then(Frame::data_ref) {
                Some(data) => left.checked_sub(data.len() as u64),
                None => (left == 0).then_some(0),
            };
            self.content.length =
                Some(left.ok_or("the body does not have the length that it declared")?);
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        let Content {
            length,
            data,
            trailers,
            ..
        } = &self.content;
        self.rest.is_none() && data.is_empty() && trailers.is_none() && length.unwrap_or(0) == 0
    }

    fn size_hint(&self) -> SizeHint {
        self.content
            .length
            .map(SizeHint::with_exact)
            .unwrap_or_default()
    }
}
