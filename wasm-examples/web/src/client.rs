//! Blocking requests.

use std::io::{Read, Write};
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, IncomingResponse, Method, OutgoingBody, OutgoingRequest, RequestOptions,
    Scheme,
};

/// More than this of a response is not read.
const BODY_BYTES_MAX: u64 = 1 << 20;

/// A response, read whole.
pub struct Fetched {
    pub status: u16,
    /// Empty after [`get`].
    pub headers: Vec<(String, Vec<u8>)>,
    pub body: Vec<u8>,
}

/// Gets an `http://` or `https://` URL.
pub fn get(url: &str, timeout_ms: u64) -> Result<Fetched, String> {
    let request = request(&Method::Get, url, Fields::new())?;
    let fetched = send(request, timeout_ms, || ()).and_then(|response| read(&response));
    fetched.map_err(|error| format!("GET {url}: {error}"))
}

/// Posts to an `http://` or `https://` URL.
pub fn post(
    url: &str,
    headers: &[(String, Vec<u8>)],
    bytes: &[u8],
    timeout_ms: u64,
) -> Result<Fetched, String> {
    let failed = |error: &dyn std::fmt::Display| format!("POST {url}: {error}");
    let headers = Fields::from_list(headers).map_err(|error| failed(&error))?;
    let length = bytes.len().to_string();
    let sized = headers.append("content-length", length.as_bytes());
    sized.map_err(|error| failed(&error))?;
    let request = request(&Method::Post, url, headers)?;
    let body = request.body().map_err(|()| failed(&"it has no body"))?;
    // A server may respond without reading the body, so the response decides the outcome.
    let write = || {
        if let Ok(mut stream) = body.write() {
            let _ = (stream.write_all(bytes)).and_then(|()| Write::flush(&mut stream));
        }
        let _ = OutgoingBody::finish(body, None);
    };
    let response = send(request, timeout_ms, write).map_err(|error| failed(&error))?;
    Ok(Fetched {
        headers: response.headers().entries(),
        ..read(&response).map_err(|error| failed(&error))?
    })
}

fn request(method: &Method, url: &str, headers: Fields) -> Result<OutgoingRequest, String> {
    let (scheme, rest) = match url.split_once("://") {
        Some(("http", rest)) => (Scheme::Http, rest),
        Some(("https", rest)) => (Scheme::Https, rest),
        _ => return Err(format!("{url:?} is not an http or https URL")),
    };
    let (authority, path) = match rest.find('/') {
        Some(at) => rest.split_at(at),
        None => (rest, "/"),
    };
    let refused = |what: &str| format!("{what} of {url:?} is not allowed");
    let request = OutgoingRequest::new(headers);
    request
        .set_method(method)
        .and_then(|()| request.set_scheme(Some(&scheme)))
        .map_err(|()| refused("the scheme"))?;
    request
        .set_authority(Some(authority))
        .map_err(|()| refused("the host"))?;
    request
        .set_path_with_query(Some(path))
        .map_err(|()| refused("the path"))?;
    Ok(request)
}

fn send(
    request: OutgoingRequest,
    timeout_ms: u64,
    write_body: impl FnOnce(),
) -> std::io::Result<IncomingResponse> {
    let options = RequestOptions::new();
    let nanos = timeout_ms.saturating_mul(1_000_000);
    // A host that does not know these options keeps its own limits.
    let _ = options.set_connect_timeout(Some(nanos));
    let _ = options.set_first_byte_timeout(Some(nanos));

    let failed = |code: ErrorCode| std::io::Error::other(format!("{code:?}"));
    let future = outgoing_handler::handle(request, Some(options)).map_err(failed)?;
    write_body();
    loop {
        match future.get() {
            Some(Ok(response)) => return response.map_err(failed),
            Some(Err(())) => return Err(std::io::Error::other("the response was taken already")),
            None => future.subscribe().block(),
        }
    }
}

fn read(response: &IncomingResponse) -> std::io::Result<Fetched> {
    let gone = || std::io::Error::other("the body was taken already");
    let body = response.consume().map_err(|()| gone())?;
    let stream = body.stream().map_err(|()| gone())?;
    let mut bytes = Vec::new();
    stream.take(BODY_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Fetched {
        status: response.status(),
        headers: Vec::new(),
        body: bytes,
    })
}
