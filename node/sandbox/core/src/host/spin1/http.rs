//! `fermyon:spin/http`, over the hooks of `wasi:http`, and the conversions that it shares with the handler.

use super::call::{Call, Failure, failure};
use super::gzip;
use super::v1::http::Host;
use super::v1::http_types::{HttpError, Method, Request, Response};
use crate::host::arguments;
use crate::http::buffer::{BODY_BYTES_MAX, Buffer};
use crate::spec::LogLevel;
use crate::state::Guest;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body_util::{BodyExt, Full};
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpHooks};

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
        let _memory = arguments::charge(
            &self.limits,
            request.uri.len() + request.body.as_ref().map_or(0, Vec::len),
        )?;
        Ok(send(self, request).await.map_err(|(code, reason)| {
            // The guest's error code carries no reason.
            let message = format!("an outgoing request failed: {reason}");
            self.services.output.log(LogLevel::Warn, "http", &message);
            code
        }))
    }
}

async fn send(guest: &mut Guest, request: Request) -> Result<Response, Failure> {
    let method = METHODS.iter().find(|(own, _)| *own == request.method);
    let method = method.map(|(_, method)| method.clone()).unwrap_or_default();
    let mut call = Call::new(
        (method, &request.uri),
        header_map(request.headers).map_err(failure)?,
        request.body.unwrap_or_default().into(),
        guest.services.network.default_authority(),
    )?;
    let (mut head, body) = loop {
        let (head, body) = exchange(guest, call.request()?).await?.into_parts();
        if !call.follow(head.status, &head.headers)? {
            break (head, body);
        }
    };
    let accounts = guest.limits.accounts();
    let body = Buffer::new(accounts.clone(), BODY_BYTES_MAX)
        .fill(body)
        .await;
    let mut body = body.map_err(|error| failure(format!("its response {error}")))?;
    if gzip::is_encoded(&head.headers) && !body.as_ref().is_empty() && !call.is_chained() {
        let decoded = gzip::decode(body.as_ref(), Buffer::new(accounts, BODY_BYTES_MAX)).await;
        body =
            decoded.map_err(|error| failure(format!("cannot decompress its response: {error}")))?;
        head.headers.remove(header::CONTENT_ENCODING);
        head.headers.remove(header::CONTENT_LENGTH);
    }
    Ok(Response {
        status: head.status.as_u16(),
        headers: Some(header_list(&head.headers)),
        // It counts again when it is copied into the guest's memory.
        body: Some(body.into_parts().0),
    })
}

/// Sends one request of a call. The network checks each against the allowed hosts.
async fn exchange(
    guest: &mut Guest,
    request: http::Request<Bytes>,
) -> Result<http::Response<WasiBody>, Failure> {
    let request = request.map(|body| {
        Full::new(body)
            .map_err(|never| match never {})
            .boxed_unsync()
    });
    let sent = guest
        .hooks()
        .send_request(request, None, Box::new(async { Ok(()) }));
    match Box::into_pin(sent).await {
        Ok((response, _)) => Ok(response),
        Err(error @ Error::HttpRequestDenied) => {
            Err((HttpError::DestinationNotAllowed, error.to_string()))
        }
        Err(error @ Error::ConnectionLimitReached) => {
            Err((HttpError::TooManyRequests, error.to_string()))
        }
        Err(error) => Err(failure(error)),
    }
}
