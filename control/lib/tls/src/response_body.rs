//! Wraps response bodies to handle two cases that hyper leaves to its users.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::{HeaderValue, Method, Response, StatusCode, header};
use hyper::body::{Body, Frame, SizeHint};

/// A response body whose errors are delayed briefly. On a body error, hyper closes the connection
/// and discards what it has not written yet, so the client of a body that fails at once would get
/// no response at all.
pub struct ResponseBody<B: Body> {
    /// `None` where there must be no body.
    body: Option<B>,
    broken: Option<B::Error>,
}

impl<B: Body> ResponseBody<B> {
    /// Wraps a body.
    pub fn new(body: B) -> Self {
        ResponseBody {
            body: Some(body),
            broken: None,
        }
    }

    /// Wraps the response to a request with this method. Responses to HEAD and some statuses have
    /// no body (RFC 9110, 6.4.1). Hyper drops it only with HTTP/1; with HTTP/2 it would be sent,
    /// and clients treat that as a stream error.
    pub fn answer(method: &Method, answer: Response<B>) -> Response<Self> {
        let (mut head, body) = answer.into_parts();
        let never = matches!(
            head.status,
            StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED
        );
        if !never && method != Method::HEAD {
            return Response::from_parts(head, Self::new(body));
        }
        if head.status == StatusCode::NO_CONTENT {
            head.headers.remove(header::CONTENT_LENGTH);
        }
        // An empty body may come from a handler that already omitted it for HEAD.
        let length = body.size_hint().exact().filter(|&length| length > 0);
        if let Some(length) = length
            && !never
        {
            let length = HeaderValue::from(length);
            head.headers.entry(header::CONTENT_LENGTH).or_insert(length);
        }
        let none = ResponseBody {
            body: None,
            broken: None,
        };
        Response::from_parts(head, none)
    }
}

impl<B: Body<Error: Unpin> + Unpin> Body for ResponseBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        if let Some(error) = self.broken.take() {
            return Poll::Ready(Some(Err(error)));
        }
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        match Pin::new(body).poll_frame(cx) {
            Poll::Ready(Some(Err(error))) => {
                self.broken = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            other => other,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.broken.is_none() && self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let none = || SizeHint::with_exact(0);
        self.body.as_ref().map_or_else(none, Body::size_hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http::Request;
    use http_body_util::{BodyExt, Empty, Full};
    use hyper::body::Incoming;
    use hyper::service::service_fn;
    use hyper::{client, server};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use std::convert::Infallible;

    /// Checks the status, content-length and body that an HTTP/2 client receives for a response
    /// with the body `hello`.
    async fn check(method: &str, status: u16, length: Option<&str>, expect: &str) {
        let service = service_fn(move |request: Request<Incoming>| async move {
            let mut answer = Response::new(Full::new(Bytes::from_static(b"hello")));
            *answer.status_mut() = StatusCode::from_u16(status).unwrap();
            Ok::<_, Infallible>(ResponseBody::answer(request.method(), answer))
        });
        let (near, far) = tokio::io::duplex(4096);
        let serving = server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(near), service);
        tokio::spawn(serving);
        let (mut client, connection) =
            client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(far))
                .await
                .unwrap();
        tokio::spawn(connection);
        let request = Request::builder().method(method).uri("http://a/");
        let request = request.body(Empty::<Bytes>::new()).unwrap();
        let answer = client.send_request(request).await.unwrap();
        let case = format!("{method} {status}");
        assert_eq!(answer.status(), status, "{case}");
        let told = answer.headers().get(header::CONTENT_LENGTH).cloned();
        assert_eq!(
            told.as_ref().and_then(|l| l.to_str().ok()),
            length,
            "{case}"
        );
        let body = answer.into_body().collect().await;
        let body = body.unwrap_or_else(|error| panic!("{case}: {error}"));
        assert_eq!(body.to_bytes(), expect, "{case}");
    }

    #[tokio::test]
    async fn answers_that_have_no_body_have_none_over_http_2() {
        check("GET", 200, Some("5"), "hello").await;
        check("HEAD", 200, Some("5"), "").await;
        check("HEAD", 404, Some("5"), "").await;
        check("GET", 204, None, "").await;
        check("GET", 304, None, "").await;
        check("HEAD", 304, None, "").await;
    }
}
