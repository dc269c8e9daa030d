//! Handles requests with guests that take and return whole bodies: Spin 1's handlers, and commands behind a [`Gateway`].
//! Each request has a new sandbox, which runs to its end even if the caller leaves.

mod gateway;
mod spin1;

pub use gateway::Gateway;

use crate::admission::Ticket;
use crate::container::Shared;
use crate::cpu::meter::Metered;
use crate::cpu::task;
use crate::error::HandleError;
use crate::http::body::{Body, full};
use crate::http::buffer::{BODY_BYTES_MAX, Buffer, BufferError};
use crate::http::gate::{Fresh, Origin, RETRY_AFTER};
use crate::http::serve::HandlerStart;
use crate::limits::MemoryAccounts;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, SET_COOKIE};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::DEFAULT_FORBIDDEN_HEADERS;

/// Handles a request. `token` keeps the container from ending meanwhile.
pub(crate) async fn handle(
    shared: &Arc<Shared>,
    token: TaskTrackerToken,
    mut request: Request<Body>,
    origin: Origin,
    deadline: Instant,
) -> Result<Response<Body>, HandleError> {
    let observer = HandlerStart::take(&mut request);
    let Fresh {
        permits,
        start,
        ticket,
    } = shared.gate.fresh(shared, origin, deadline).await?;
    let deadline = observer.map_or(deadline, |one| one.begin(shared));
    shared.requests.fetch_add(1, Ordering::Relaxed);
    let (mut sender, result) = tokio::sync::oneshot::channel();
    let shared = Arc::clone(shared);
    drop(task::spawn(Arc::clone(&shared.cpu), async move {
        let _held = (permits, token);
        let guest = Metered::new(
            Box::pin(run(&shared, ticket, request)),
            Arc::clone(&shared.cpu),
        )
        .serving(start);
        let unattended = async {
            sender.closed().await;
            let _counted = shared.gate.unattended.token();
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            () = shared.kill.cancelled() => Err(HandleError::Stopped),
            result = guest => result,
            () = task::watchdog(unattended) => Err(HandleError::Stopped),
            () = task::watchdog(tokio::time::sleep_until(deadline)) => Err(HandleError::Timeout(shared.request_timeout)),
        };
        if let Err(error) = &result {
            super::p2::log(&shared, error);
        }
        let _ = sender.send(result);
    }));
    result.await.unwrap_or(Err(HandleError::Stopped))
}

async fn run(
    shared: &Shared,
    ticket: Option<Ticket>,
    request: Request<Body>,
) -> Result<Response<Body>, HandleError> {
    let (head, body) = request.into_parts();
    let body = match buffer(shared, BODY_BYTES_MAX).fill(body).await {
        Ok(body) => body,
        Err(error @ BufferError::TooLarge(_)) => {
            let mut response = Response::new(full(format!("the request's body {error}\n")));
            *response.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
            return Ok(response);
        }
        Err(BufferError::NoMemory(_)) => {
            let retry_after = RETRY_AFTER;
            return Err(HandleError::NoMemory { retry_after });
        }
        Err(error) => return Err(HandleError::BadRequest(format!("its body {error}"))),
    };
    let is_head = head.method == Method::HEAD;
    let request = Request::from_parts(head, body);
    let response = match &shared.gateway {
        Some(gateway) => gateway::call(shared, &**gateway, ticket, request).await?,
        None => spin1::call(shared, ticket, request).await?,
    };
    framed(response, is_head)
}

fn buffer(shared: &Shared, bytes_max: u64) -> Buffer {
    let accounts = MemoryAccounts {
        container: Arc::clone(&shared.memory),
        node: Arc::clone(&shared.host.node_memory),
    };
    Buffer::new(accounts, bytes_max)
}

fn response_buffer(shared: &Shared) -> Buffer {
    buffer(shared, shared.response_bytes_max.min(BODY_BYTES_MAX))
}

fn unbuffered(error: &BufferError) -> HandleError {
    let message = format!("the response {error}");
    match error {
        BufferError::NoMemory(_) => HandleError::OutOfMemory(message),
        _ => HandleError::BadResponse(message),
    }
}

/// Makes a guest's response safe to send on a connection that other requests use: the host decides how it is framed.
fn framed(response: Response<Bytes>, is_head: bool) -> Result<Response<Body>, HandleError> {
    let (mut head, mut body) = response.into_parts();
    if head.status.is_informational() {
        let status = head.status.as_u16();
        let message = format!("the guest responded with status {status}, which is not a final one");
        return Err(HandleError::BadResponse(message));
    }
    let given = std::mem::take(&mut head.headers);
    let is_length =
        |value: &&http::HeaderValue| value.to_str().is_ok_and(|text| text.parse::<u64>().is_ok());
    let length = match head.status {
        StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED => None,
        _ if is_head && body.is_empty() => given.get(CONTENT_LENGTH).filter(is_length).cloned(),
        _ => Some(body.len().into()),
    };
    if is_head || length.is_none() {
        body = Bytes::new();
    }
    let own = given
        .iter()
        .filter(|(name, _)| *name != CONTENT_LENGTH && !DEFAULT_FORBIDDEN_HEADERS.contains(name));
    let name = CONTENT_LENGTH;
    let mut headers = HeaderMap::new();
    for (name, value) in own.chain(length.as_ref().map(|length| (&name, length))) {
        // As in Spin, a later value replaces an earlier one. That would lose cookies.
        let added = match *name == SET_COOKIE {
            true => headers.try_append(name, value.clone()).map(drop),
            false => headers.try_insert(name, value.clone()).map(drop),
        };
        added.map_err(|_| {
            HandleError::BadResponse("the response has too many headers".to_owned())
        })?;
    }
    head.headers = headers;
    Ok(Response::from_parts(head, full(body)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body::Body as _;

    #[test]
    fn the_host_frames_the_response() {
        for (is_head, status, headers, body, expect) in [
            (
                false,
                200,
                "content-length:9 transfer-encoding:chunked",
                "abc",
                r#"{"content-length": "3"} 3"#,
            ),
            (
                false,
                200,
                "a:1 a:2",
                "",
                r#"{"a": "2", "content-length": "0"} 0"#,
            ),
            (
                false,
                204,
                "set-cookie:1 set-cookie:2",
                "abc",
                r#"{"set-cookie": "1", "set-cookie": "2"} 0"#,
            ),
            (
                true,
                200,
                "content-length:9",
                "",
                r#"{"content-length": "9"} 0"#,
            ),
            (true, 200, "content-length:x", "", "{} 0"),
            (
                true,
                200,
                "content-length:9",
                "abc",
                r#"{"content-length": "3"} 0"#,
            ),
            (
                false,
                101,
                "upgrade:a",
                "",
                "the guest responded with status 101, which is not a final one",
            ),
        ] {
            let mut response = Response::builder().status(status);
            for (name, value) in headers.split(' ').filter_map(|pair| pair.split_once(':')) {
                response = response.header(name, value);
            }
            let got = match framed(response.body(Bytes::from(body)).unwrap(), is_head) {
                Ok(sent) => format!("{:?} {}", sent.headers(), sent.body().size_hint().lower()),
                Err(error) => error.to_string(),
            };
            assert_eq!(got, expect, "{headers}");
        }
    }
}
