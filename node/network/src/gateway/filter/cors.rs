//! Cross-origin resource sharing. Follows <https://fetch.spec.whatwg.org/#http-cors-protocol>.

use crate::body::{Body, empty};
use euston_gateway::model::Cors;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, request};

/// The scheme, host and port.
fn parts(origin: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = origin.split_once("://")?;
    let usual = if scheme.eq_ignore_ascii_case("https") {
        "443"
    } else {
        "80"
    };
    let with_port = rest
        .rsplit_once(':')
        .filter(|(_, port)| !port.contains(']'));
    let (host, port) = with_port.unwrap_or((rest, usual));
    Some((scheme, host, port))
}

fn allows(allowed: &str, origin: &str) -> bool {
    let Some(((scheme, host, port), given)) = parts(allowed).zip(parts(origin)) else {
        return allowed == "*" || allowed == origin;
    };
    let is_host = match host.strip_prefix('*') {
        Some(suffix) => {
            given.1.len() > suffix.len() && given.1.ends_with(&suffix.to_ascii_lowercase())
        }
        None => host.eq_ignore_ascii_case(given.1),
    };
    is_host && scheme.eq_ignore_ascii_case(given.0) && port == given.2
}

/// The request's origin, if it is allowed.
pub(in crate::gateway) fn allowed_origin(
    cors: &Cors,
    head: &request::Parts,
) -> Option<HeaderValue> {
    let origin = head.headers.get(ORIGIN)?;
    let text = origin.to_str().ok()?;
    cors.origins
        .iter()
        .any(|one| allows(one, text))
        .then(|| origin.clone())
}

fn is_all(list: &[String]) -> bool {
    list.iter().any(|one| one == "*")
}

fn set(headers: &mut HeaderMap, name: HeaderName, list: &[String]) {
    if let Some(value) = HeaderValue::try_from(list.join(", "))
        .ok()
        .filter(|_| !list.is_empty())
    {
        headers.insert(name, value);
    }
}

/// The response to a preflight request, before [`allow`]; `None` for another request.
pub(in crate::gateway) fn preflight(cors: &Cors, head: &request::Parts) -> Option<Response<Body>> {
    let is_preflight = head.method == Method::OPTIONS
        && head.headers.contains_key(ORIGIN)
        && head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = is_preflight.then(|| Response::new(empty()))?;
    *response.status_mut() = StatusCode::NO_CONTENT;
    if allowed_origin(cors, head).is_none() {
        return Some(response);
    }
    let headers = response.headers_mut();
    for (allowed, asked, name) in [
        (
            &cors.methods,
            ACCESS_CONTROL_REQUEST_METHOD,
            ACCESS_CONTROL_ALLOW_METHODS,
        ),
        (
            &cors.headers,
            ACCESS_CONTROL_REQUEST_HEADERS,
            ACCESS_CONTROL_ALLOW_HEADERS,
        ),
    ] {
        // With credentials, a browser reads `*` as a name.
        match is_all(allowed) {
            true => headers.extend(head.headers.get(asked).map(|value| (name, value.clone()))),
            false => set(headers, name, allowed),
        }
    }
    headers.insert(ACCESS_CONTROL_MAX_AGE, cors.max_age_seconds.into());
    Some(response)
}

/// Replaces what the backend allows. `origin` is the [allowed origin](allowed_origin).
pub(in crate::gateway) fn allow(cors: &Cors, origin: Option<HeaderValue>, headers: &mut HeaderMap) {
    headers.remove(ACCESS_CONTROL_ALLOW_ORIGIN);
    headers.remove(ACCESS_CONTROL_ALLOW_CREDENTIALS);
    headers.append(VARY, HeaderValue::from_static("origin"));
    let Some(origin) = origin else { return };
    let any = (is_all(&cors.origins) && !cors.credentials).then(|| HeaderValue::from_static("*"));
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, any.unwrap_or(origin));
    if cors.credentials {
        headers.insert(
            ACCESS_CONTROL_ALLOW_CREDENTIALS,
            HeaderValue::from_static("true"),
        );
    }
    if cors.credentials && is_all(&cors.exposed_headers) {
        let names = Vec::from_iter(headers.keys().map(HeaderName::to_string));
        set(headers, ACCESS_CONTROL_EXPOSE_HEADERS, &names);
    } else {
        set(
            headers,
            ACCESS_CONTROL_EXPOSE_HEADERS,
            &cors.exposed_headers,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::allows;

    #[test]
    fn an_origin_matches_in_scheme_host_and_port() {
        for (allowed, origin, expect) in [
            ("*", "null", true),
            ("https://a.test", "https://a.test:443", true),
            ("https://a.test", "http://a.test", false),
            ("https://a.test", "https://a.test:8443", false),
            ("https://a.test", "https://a.test.evil.test", false),
            ("https://*.a.test", "https://x.y.a.test", true),
            ("https://*.a.test", "https://xa.test", false),
            ("https://*.a.test", "null", false),
            ("http://[::1]", "http://[::1]:80", true),
        ] {
            assert_eq!(allows(allowed, origin), expect, "{allowed} {origin}");
        }
    }
}
