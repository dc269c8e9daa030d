//! A call of `fermyon:spin/http`: its request, and where a redirect sends it. No I/O.
//!
//! Spin sends these calls with reqwest, whose rules for redirects are those of RFC 9110, section 15.4.

use super::v1::http_types::HttpError;
use bytes::Bytes;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use url::{Position, Url};
use wasmtime_wasi_http::DEFAULT_FORBIDDEN_HEADERS;

const REDIRECTS_MAX: usize = 10;

/// The guest's error code, and the reason for the log.
pub(super) type Failure = (HttpError, String);

pub(super) fn failure(reason: impl ToString) -> Failure {
    (HttpError::RuntimeError, reason.to_string())
}

pub(super) struct Call {
    method: Method,
    url: Url,
    headers: HeaderMap,
    body: Bytes,
    redirects: usize,
}

impl Call {
    /// `own` is the authority of a relative URL.
    pub(super) fn new(
        (method, url): (Method, &str),
        mut headers: HeaderMap,
        body: Bytes,
        own: Option<Authority>,
    ) -> Result<Self, Failure> {
        let url = match own.filter(|_| url.starts_with('/')) {
            Some(own) => Url::parse(&format!("http://{own}{url}")),
            None => Url::parse(url),
        };
        let Some(url) = url.ok().filter(is_http) else {
            let reason =
                "its URL must begin with http:// or https://, or with / in a Spin application";
            return Err((HttpError::InvalidUrl, reason.to_owned()));
        };
        for name in DEFAULT_FORBIDDEN_HEADERS {
            headers.remove(name);
        }
        headers.remove(header::CONTENT_LENGTH);
        // A range of a compressed body cannot be decoded.
        if !headers.contains_key(header::RANGE) && !is_component(&url) {
            let entry = headers.try_entry(header::ACCEPT_ENCODING);
            let gzip = HeaderValue::from_static("gzip");
            entry
                .map_err(failure)?
                .or_try_insert(gzip)
                .map_err(failure)?;
        }
        Ok(Self {
            method,
            url,
            headers,
            body,
            redirects: 0,
        })
    }

    /// Whether it calls another component of the application. Spin returns such a response unchanged.
    pub(super) fn is_chained(&self) -> bool {
        is_component(&self.url)
    }

    pub(super) fn request(&self) -> Result<http::Request<Bytes>, Failure> {
        let invalid = |error| {
            (
                HttpError::InvalidUrl,
                format!("its URL is invalid: {error}"),
            )
        };
        let mut request = http::Request::new(self.body.clone());
        *request.uri_mut() = self.url[..Position::AfterQuery]
            .parse::<http::Uri>()
            .map_err(invalid)?;
        *request.method_mut() = self.method.clone();
        let headers = request.headers_mut();
        headers.clone_from(&self.headers);
        let host = HeaderValue::from_str(&self.url[Position::BeforeHost..Position::AfterPort]).ok();
        let length = (!self.body.is_empty()).then(|| HeaderValue::from(self.body.len()));
        for (name, value) in [(header::HOST, host), (header::CONTENT_LENGTH, length)] {
            if let Some(value) = value {
                headers.try_insert(name, value).map_err(failure)?;
            }
        }
        Ok(request)
    }

    /// Becomes the request that a redirect asks for. Returns false if the response is the call's result.
    pub(super) fn follow(
        &mut self,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Result<bool, Failure> {
        let becomes_get = match status.as_u16() {
            301 | 302 => self.method == Method::POST,
            303 => self.method != Method::HEAD,
            307 | 308 => false,
            _ => return Ok(false),
        };
        let location = headers.get(header::LOCATION).filter(|_| !self.is_chained());
        let location = location.and_then(|value| str::from_utf8(value.as_bytes()).ok());
        let Some(next) = location.and_then(|location| self.url.join(location).ok()) else {
            return Ok(false);
        };
        if self.redirects == REDIRECTS_MAX {
            return Err(failure(format!(
                "it was redirected more than {REDIRECTS_MAX} times"
            )));
        }
        if !is_http(&next) {
            return Err(failure("it was redirected to a URL that is not HTTP"));
        }
        if next.origin() != self.url.origin() {
            // Another server must not reach components that have no public route.
            if is_component(&next) || matches!(next.host_str(), Some("self" | "self.alt")) {
                let reason = "it was redirected to a name that is internal to the application";
                return Err((HttpError::DestinationNotAllowed, reason.to_owned()));
            }
            for name in [header::AUTHORIZATION, header::COOKIE] {
                self.headers.remove(name);
            }
        }
        if becomes_get {
            (self.method, self.body) = (Method::GET, Bytes::new());
            for name in [header::CONTENT_TYPE, header::CONTENT_ENCODING] {
                self.headers.remove(name);
            }
        }
        self.url = next;
        self.redirects += 1;
        Ok(true)
    }
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

fn is_component(url: &Url) -> bool {
    url.host_str()
        .is_some_and(|host| host.ends_with(".spin.internal"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The request after a response with `status` and `location`, or the guest's error.
    fn after(request: &str, status: u16, location: &str) -> String {
        let (method, url) = request.split_once(' ').unwrap();
        let one = |name, value: &str| {
            HeaderMap::from_iter([(name, HeaderValue::from_bytes(value.as_bytes()).unwrap())])
        };
        let (headers, own) = (one(header::AUTHORIZATION, "token"), "self.alt".parse().ok());
        let mut call =
            Call::new((method.parse().unwrap(), url), headers, "body".into(), own).unwrap();
        match call.follow(status.try_into().unwrap(), &one(header::LOCATION, location)) {
            Ok(true) => {}
            Ok(false) => return "returned".to_owned(),
            Err((code, _)) => return code.name().to_owned(),
        }
        let (head, body) = call.request().unwrap().into_parts();
        assert_eq!(head.headers["host"], head.uri.authority().unwrap().as_str());
        let token = head.headers.contains_key("authorization");
        format!("{} {} {} {token}", head.method, head.uri, body.len())
    }

    #[test]
    fn a_redirect_keeps_only_what_its_status_and_origin_allow() {
        for (request, status, location, expect) in [
            (
                "POST http://a/x/y",
                301,
                "z?ü#top",
                "GET http://a/x/z?%C3%BC 0 true",
            ),
            ("PUT http://a/", 302, "/b", "PUT http://a/b 4 true"),
            ("PUT http://a/", 303, "/b", "GET http://a/b 0 true"),
            ("HEAD http://a/", 303, "/b", "HEAD http://a/b 4 true"),
            ("POST http://a/", 307, "//b/", "POST http://b/ 4 false"),
            (
                "POST http://a/",
                308,
                "http://a:81",
                "POST http://a:81/ 4 false",
            ),
            (
                "POST https://a/",
                308,
                "http://a/",
                "POST http://a/ 4 false",
            ),
            ("POST //a", 307, "/b", "POST http://self.alt/b 4 true"),
            ("GET http://a/", 304, "/b", "returned"),
            ("GET http://a/", 301, "http://[", "returned"),
            ("GET http://a.spin.internal/", 302, "/b", "returned"),
            ("GET http://a/", 302, "file:///b", "runtime-error"),
            (
                "GET http://a/",
                302,
                "http://B.Spin.Internal",
                "destination-not-allowed",
            ),
            (
                "GET http://a/",
                302,
                "http://self.alt/",
                "destination-not-allowed",
            ),
        ] {
            assert_eq!(
                after(request, status, location),
                expect,
                "{request} {status}"
            );
        }
    }
}
