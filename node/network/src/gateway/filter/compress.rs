//! Compresses responses with gzip. What the backend has sent is flushed whenever it pauses, so a stream is not delayed.

use crate::body::{Body, BoxError};
use crate::message::elements;
use bytes::Bytes;
use euston_shares::{Permit, Pool, Tenant};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use std::io::Write;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Responses that a node compresses at a time, each with about 350 KiB of state. Others are sent as they are.
pub(in crate::gateway) const STREAMS_MAX: usize = 256;
/// A shorter body fits into one packet anyway.
const BYTES_MIN: u64 = 1024;
/// The input of one poll, so that a large body does not hold up the thread's other tasks.
const STEP_BYTES: usize = 64 << 10;
const LEVEL: u32 = 3;

pub(in crate::gateway) fn is_accepted(head: &request::Parts) -> bool {
    let is_gzip = |element: &str| {
        let (name, weight) = element.split_once(';').unwrap_or((element, "q=1"));
        let weight = weight
            .trim()
            .get(2..)
            .and_then(|weight| weight.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    };
    head.method != Method::HEAD && elements(&head.headers, &header::ACCEPT_ENCODING).any(is_gzip)
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let kind = text(header::CONTENT_TYPE)
        .unwrap_or_default()
        .split(';')
        .next();
    let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
    let is_text = kind.starts_with("text/")
        || ["json", "xml", "javascript", "/wasm"]
            .iter()
            .any(|end| kind.ends_with(end));
    let length = text(header::CONTENT_LENGTH).and_then(|length| length.parse::<u64>().ok());
    is_text
        && !kind.starts_with("application/grpc")
        && length.is_none_or(|length| length >= BYTES_MIN)
        && !headers.contains_key(header::CONTENT_ENCODING)
        && !elements(headers, &header::CACHE_CONTROL)
            .any(|one| one.eq_ignore_ascii_case("no-transform"))
}

/// Compresses a response if that is worthwhile and its client [accepts](is_accepted) it.
pub(in crate::gateway) fn response(
    mut response: Response<Body>,
    is_accepted: bool,
    (pool, tenant): (&Pool, &Tenant),
) -> Response<Body> {
    let status = response.status();
    let is_whole = status != StatusCode::PARTIAL_CONTENT && !status.is_informational();
    let is_short = response
        .body()
        .size_hint()
        .upper()
        .is_some_and(|bytes| bytes < BYTES_MIN);
    if !is_whole
        || is_short
        || [204, 304].contains(&status.as_u16())
        || !is_compressible(response.headers())
    {
        return response;
    }
    let headers = response.headers_mut();
    headers.append(header::VARY, HeaderValue::from_static("accept-encoding"));
    let Some(permit) = is_accepted.then(|| pool.try_acquire(tenant, 1)).flatten() else {
        return response;
    };
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::ACCEPT_RANGES);
    // A strong validator stands for the bytes (RFC 9110, 8.8.1).
    if let Some(tag) = headers
        .get_mut(header::ETAG)
        .filter(|tag| tag.as_bytes().starts_with(b"\""))
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        *tag = weak;
    }
    response.map(|body| {
        let encoder = Some((GzEncoder::new(Vec::new(), Compression::new(LEVEL)), permit));
        let (input, last) = Default::default();
        Compressed {
            body,
            encoder,
            input,
            last,
            is_flushed: true,
        }
        .boxed_unsync()
    })
}

struct Compressed {
    body: Body,
    /// `None` after the end of the data.
    encoder: Option<(GzEncoder<Vec<u8>>, Permit)>,
    /// Read but not yet compressed.
    input: Bytes,
    /// The trailers.
    last: Option<Frame<Bytes>>,
    is_flushed: bool,
}

impl http_body::Body for Compressed {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let (this, mut left) = (self.get_mut(), STEP_BYTES);
        let Some((encoder, _)) = &mut this.encoder else {
            return Poll::Ready(this.last.take().map(Ok));
        };
        let has_ended = loop {
            let step = this.input.split_to(this.input.len().min(left));
            encoder.write_all(&step)?;
            this.is_flushed &= step.is_empty();
            left = left.saturating_sub(step.len().max(1));
            if left == 0 {
                cx.waker().wake_by_ref();
                break false;
            }
            match Pin::new(&mut this.body).poll_frame(cx)? {
                Poll::Ready(Some(frame)) => match frame.into_data() {
                    Ok(data) => this.input = data,
                    Err(trailers) => {
                        this.last = Some(trailers);
                        break true;
                    }
                },
                Poll::Ready(None) => break true,
                Poll::Pending => {
                    if !std::mem::replace(&mut this.is_flushed, true) {
                        encoder.flush()?;
                    }
                    break false;
                }
            }
        };
        if has_ended {
            encoder.try_finish()?;
        }
        let output = std::mem::take(encoder.get_mut());
        this.encoder.take_if(|_| has_ended);
        match output.is_empty() && !has_ended {
            true => Poll::Pending,
            false => Poll::Ready(Some(Ok(Frame::data(output.into())))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::full;
    use flate2::write::GzDecoder;
    use futures::{FutureExt, channel::mpsc};
    use http_body_util::StreamBody;

    fn compressed(body: Body, kind: &str) -> Response<Body> {
        let plain = Response::builder()
            .header("content-type", kind)
            .header("etag", "\"1\"");
        response(
            plain.body(body).unwrap(),
            true,
            (&Pool::new(8), &Tenant::namespace("shop")),
        )
    }

    #[test]
    fn each_event_of_a_stream_can_be_read_before_the_next() {
        let (events, frames) = mpsc::unbounded();
        let mut body =
            compressed(StreamBody::new(frames).boxed_unsync(), "text/event-stream").into_body();
        let mut decoder = GzDecoder::new(Vec::new());
        for event in ["data: 1\n\n", "data: 2\n\n"] {
            events
                .unbounded_send(Ok(Frame::data(Bytes::from(event))))
                .unwrap();
            while let Some(Some(frame)) = body.frame().now_or_never() {
                decoder
                    .write_all(frame.unwrap().data_ref().unwrap())
                    .unwrap();
            }
            decoder.flush().unwrap();
            assert!(decoder.get_ref().ends_with(event.as_bytes()));
        }
    }

    #[tokio::test]
    async fn only_long_text_is_compressed() {
        let text = "0123456789".repeat(50_000);
        let (head, body) =
            compressed(full(text.clone()), "application/json; charset=utf-8").into_parts();
        assert_eq!(head.headers["etag"], "W/\"1\"");
        let mut decoder = GzDecoder::new(Vec::new());
        decoder
            .write_all(&body.collect().await.unwrap().to_bytes())
            .unwrap();
        assert!(decoder.finish().unwrap() == text.as_bytes());
        for (body, kind) in [
            (&*text, "image/png"),
            (&*text, "application/grpc+json"),
            ("short", "text/html"),
        ] {
            let response = compressed(full(body.to_owned()), kind);
            assert!(
                !response.headers().contains_key("content-encoding"),
                "{kind}"
            );
        }
    }
}
