//! Authentication and authorization for the image registry, which is served on the API port.
//!
//! It accepts the API's client certificates and bearer tokens, and Basic authentication as
//! `docker login` sends it. The password is a token of this cluster
//! (`kubectl create token ACCOUNT`); the user name is ignored.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_access::user::ANONYMOUS;
use euston_images::Usage;
use euston_model::error::ApiError;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Request};

use super::filters::error_response;
use super::request_info::RequestInfo;
use super::{Api, audited};
use crate::access::ImageUsage;
use crate::audit;

/// Registry clients send credentials only after this challenge.
const CHALLENGE: HeaderValue = HeaderValue::from_static(r#"Basic realm="euston""#);

/// Authorizes registry requests as non-resource URLs.
pub(super) async fn authorize(
    State(api): State<Arc<Api>>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    if let Some(token) = password(&parts.headers) {
        parts.headers.insert(AUTHORIZATION, token);
    }
    let info = RequestInfo::of(&parts);
    let (user, record) = api.identify(&parts, &info).await;
    let work = async {
        let allowed = user.and_then(|user| {
            let allowed = api.authorize(&user, &info.asked(&parts));
            if allowed.is_err() && user.name == ANONYMOUS {
                return Err(ApiError::unauthorized());
            }
            allowed.map(|()| user)
        });
        let error = match allowed {
            Ok(user) => {
                let usage: Arc<dyn Usage> = Arc::new(ImageUsage {
                    storage: api.registry.storage().clone(),
                    client: Some((user, api.access.clone())),
                });
                parts.extensions.insert(usage);
                return next.run(Request::from_parts(parts, body)).await;
            }
            Err(error) => error,
        };
        let mut response = error_response(&error, &parts);
        if error.code == 401 {
            response.headers_mut().insert(WWW_AUTHENTICATE, CHALLENGE);
        }
        response
    };
    let response = audit::scope(record.clone(), work).await;
    audited::response(record, &info, response)
}

/// The password of Basic authentication (RFC 7617), as the bearer token that it is.
fn password(headers: &HeaderMap) -> Option<HeaderValue> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, login) = value.trim().split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let login = STANDARD.decode(login.trim()).ok()?;
    let (_, token) = std::str::from_utf8(&login).ok()?.split_once(':')?;
    let mut token = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
    token.set_sensitive(true);
    Some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_a_token() {
        for (value, expect) in [
            (
                format!("Basic {}", STANDARD.encode("me:t.o:k")),
                Some("Bearer t.o:k"),
            ),
            (
                format!("basic  {}", STANDARD.encode(":t")),
                Some("Bearer t"),
            ),
            (format!("Basic {}", STANDARD.encode("me")), None),
            (format!("Basic {}", STANDARD.encode("me:a\nb")), None),
            ("Basic %".to_owned(), None),
            ("Bearer t".to_owned(), None),
            ("Basic".to_owned(), None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, value.parse().unwrap());
            let found = password(&headers);
            assert_eq!(
                found.as_ref().map(|v| v.to_str().unwrap()),
                expect,
                "{value}"
            );
        }
    }
}
