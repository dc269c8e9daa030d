//! Turns a guest's result into the response that its client gets.

use euston_network::traffic::{FailureCause, Trapped};
use euston_network::{Body, empty, plain};
use euston_sandbox::HandleError;
use futures::{StreamExt, stream};
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Body as _;

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Whether a response is in gRPC's Trailers-Only form, but its guest has not ended the body yet.
pub(crate) fn is_open_trailers_only(response: &Response<Body>) -> bool {
    let body = response.body();
    body.size_hint().lower() == 0
        && !body.is_end_stream()
        && response.headers().contains_key(&GRPC_STATUS)
}

/// Waits until the body has content or has ended. HTTP/2 can then end an empty response with its HEADERS frame, which
/// gRPC's clients require of the Trailers-Only form.
pub(crate) async fn await_content(response: Response<Body>) -> Response<Body> {
    let (head, mut body) = response.into_parts();
    let body = loop {
        match body.frame().await {
            None => break empty(),
            Some(Ok(frame)) if frame.data_ref().is_some_and(|data| data.is_empty()) => {}
            Some(first) => {
                let frames = stream::iter([first]).chain(BodyStream::new(body));
                break StreamBody::new(frames).boxed_unsync();
            }
        }
    };
    Response::from_parts(head, body)
}

/// The response for a request that the guest failed. As in Spin and `wasmtime serve`, each fault of the guest's own is a 500.
pub(crate) fn error_response(error: &HandleError) -> Response<Body> {
    let status = match error {
        HandleError::Busy { .. } | HandleError::NoMemory { .. } => StatusCode::SERVICE_UNAVAILABLE,
        HandleError::Timeout(_) => StatusCode::GATEWAY_TIMEOUT,
        HandleError::BadRequest(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = plain(status, &client_message(error));
    if let HandleError::Trap(_) | HandleError::OutOfMemory(_) = error {
        response.extensions_mut().insert(Trapped);
    }
    if status.is_server_error() && status != StatusCode::SERVICE_UNAVAILABLE {
        let cause = FailureCause(error.to_string());
        response.extensions_mut().insert(cause);
    }
    if let HandleError::Busy { retry_after } | HandleError::NoMemory { retry_after } = error {
        let seconds = retry_after.as_secs().max(1);
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// The reason that the client may see. The guest's own messages and function names appear only in
/// its log.
fn client_message(error: &HandleError) -> String {
    let what = match error {
        HandleError::Trap(_) => "it failed",
        HandleError::OutOfMemory(_) => "it ran out of memory",
        HandleError::Unprepared(_) => "its node could not create a sandbox for it",
        HandleError::BadResponse(_) => "it returned no valid response",
        _ => return error.to_string(),
    };
    format!("the pod could not handle this request: {what}; see its log")
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::body::Frame;
    use std::time::Duration;

    #[tokio::test]
    async fn a_trailers_only_response_is_complete_before_it_is_sent() {
        for (pieces, expect) in [(vec![], ""), (vec![""], ""), (vec!["", "a", "b"], "ab")] {
            let frames = stream::iter(pieces).then(async |piece: &'static str| {
                tokio::task::yield_now().await;
                Ok(Frame::data(piece.into()))
            });
            let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
            assert!(!is_open_trailers_only(&response));
            response.headers_mut().insert(&GRPC_STATUS, 5.into());
            assert!(is_open_trailers_only(&response));
            let body = await_content(response).await.into_body();
            assert_eq!(body.is_end_stream(), expect.is_empty());
            assert_eq!(body.collect().await.unwrap().to_bytes(), expect);
        }
    }

    #[test]
    fn a_guest_without_a_valid_response_causes_a_500() {
        let response = error_response(&HandleError::BadResponse(String::new()));
        assert_eq!(response.status(), 500);
    }

    #[test]
    fn error_responses_hide_the_guests_messages() {
        let secret = "called from shop::pay_with".to_owned();
        for (error, expect) in [
            (HandleError::Trap(secret.clone()), "it failed"),
            (
                HandleError::OutOfMemory(secret.clone()),
                "ran out of memory",
            ),
            (HandleError::BadResponse(secret), "no valid response"),
            (
                HandleError::Timeout(Duration::from_millis(5)),
                "within 5 ms",
            ),
        ] {
            let message = client_message(&error);
            assert!(
                message.contains(expect) && !message.contains("shop"),
                "{message}"
            );
        }
    }
}
