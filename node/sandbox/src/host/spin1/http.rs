//! `fermyon:spin/http`, over the hooks of `wasi:http`, and the conversions that it shares with the handler.

use super::v1::http::Host;
use super::v1::http_types::{HttpError, Method, Request, Response};
use crate::http::buffer::{BODY_BYTES_MAX, Buffer};
use crate::spec::LogLevel;
use crate::state::Guest;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use http_body_util::{BodyExt, Full};
use wasmtime_wasi_http::{DEFAULT_FORBIDDEN_HEADERS, Error, WasiBody, WasiHttpHooks};

/// The only methods that the interfaces can express.
pub(crate) static METHODS: [(Method, http::Method); 7] = [
    (Method::Get, http::Method::GET),
    (Method::Post, http::Method::POST),
    (Method::Put, http::Method::PUT),
    (Method::Delete, http::Method::DELETE),
    (Method::Patch, http::Method::PATCH),
    (Method::Head, http::Method::HEAD),
    (Method::Options, http::Method::OPTIONS),
];

pub(crate) fn header_list(headers: &HeaderMap) -> Vec<(String, String)> {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let pairs = headers.iter();
    pairs
        .map(|(name, value)| (name.to_string(), text(value)))
        .collect()
}

/// The error is a message.
pub(crate) fn header_map(list: Vec<(String, String)>) -> Result<HeaderMap, String> {
    let bytes = list.iter().map(|(name, value)| name.len() + value.len());
    if bytes.sum::<usize>() > crate::state::HEADER_BYTES_MAX {
        return Err("its headers are too large".to_owned());
    }
    let mut headers = HeaderMap::new();
    for (name, value) in list {
        let invalid = || format!("its header {name:.100?} is invalid");
        let name = HeaderName::try_from(&name).map_err(|_| invalid())?;
        let value = HeaderValue::try_from(value).map_err(|_| invalid())?;
        let appended = headers.try_append(name, value);
        appended.map_err(|_| "it has too many headers")?;
    }
    Ok(headers)
}

impl super::v1::http_types::Host for Guest {}

impl Host for Guest {
    async fn send_request(
        &mut self,
        request: Request,
    ) -> wasmtime::Result<Result<Response, HttpError>> {
        Ok(send(self, request).await.map_err(|(code, reason)| {
            // The guest's error code carries no reason.
            let message = format!("an outgoing request failed: {reason}");
            self.services.output.log(LogLevel::Warn, "http", &message);
            code
        }))
    }
}

type Failure = (HttpError, String);

async fn send(guest: &mut Guest, request: Request) -> Result<Response, Failure> {
    let failed = |error: Error| match error {
        Error::HttpRequestDenied => (HttpError::DestinationNotAllowed, error.to_string()),
        Error::ConnectionLimitReached => (HttpError::TooManyRequests, error.to_string()),
        _ => (HttpError::RuntimeError, error.to_string()),
    };
    let accounts = guest.limits.accounts();
    let request = outgoing(request)?;
    let call = guest
        .hooks()
        .send_request(request, None, Box::new(async { Ok(()) }));
    let (response, _) = Box::into_pin(call).await.map_err(failed)?;
    let (head, body) = response.into_parts();
    let body = Buffer::new(accounts, BODY_BYTES_MAX).fill(body).await;
    let body = body.map_err(|error| (HttpError::RuntimeError, format!("its response {error}")))?;
    Ok(Response {
        status: head.status.as_u16(),
        headers: Some(header_list(&head.headers)),
        // It counts again when it is copied into the guest's memory.
        body: Some(body.into_parts().0),
    })
}

fn outgoing(request: Request) -> Result<http::Request<WasiBody>, Failure> {
    let is_valid = |uri: &Uri| {
        request.uri.starts_with('/') || matches!(uri.scheme_str(), Some("http" | "https"))
    };
    let Some(uri) = request.uri.parse().ok().filter(is_valid) else {
        let reason = "its URL must begin with http://, https:// or /";
        return Err((HttpError::InvalidUrl, reason.to_owned()));
    };
    let mut headers =
        header_map(request.headers).map_err(|reason| (HttpError::RuntimeError, reason))?;
    for name in DEFAULT_FORBIDDEN_HEADERS
        .iter()
        .chain([&header::CONTENT_LENGTH])
    {
        headers.remove(name);
    }
    let body = Bytes::from(request.body.unwrap_or_default());
    let host = uri
        .authority()
        .and_then(|authority| authority.as_str().rsplit('@').next()?.parse().ok());
    let length = (!body.is_empty()).then(|| HeaderValue::from(body.len()));
    for (name, value) in [(header::HOST, host), (header::CONTENT_LENGTH, length)] {
        if let Some(value) = value {
            let inserted = headers.try_insert(name, value);
            inserted.map_err(|error| (HttpError::RuntimeError, error.to_string()))?;
        }
    }
    let mut outgoing = http::Request::new(
        Full::new(body)
            .map_err(|never| match never {})
            .boxed_unsync(),
    );
    if let Some((_, method)) = METHODS.iter().find(|(own, _)| *own == request.method) {
        *outgoing.method_mut() = method.clone();
    }
    (*outgoing.uri_mut(), *outgoing.headers_mut()) = (uri, headers);
    Ok(outgoing)
}
