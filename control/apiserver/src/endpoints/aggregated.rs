//! Proxies requests to aggregated API servers, with the user in the headers.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use euston_access::User;
use euston_model::error::{ApiError, Result};
use http::Request;
use http::request::Parts;
use http_body_util::BodyExt;

use super::subresources::agent::Pipe;
use super::subresources::proxy::without_credentials;
use crate::aggregate::{Aggregated, Remote, show_user};
use crate::outbound::agent::unreachable;

/// The timeout for the response headers, equal to the normal request timeout.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Proxies an authorized request with any method.
///
/// # Errors
/// 400 if the user cannot be encoded in headers; 503 if the server is unavailable.
pub async fn pass(
    aggregated: &Aggregated,
    to: &Remote,
    user: &User,
    parts: &Parts,
    body: Body,
    pipe: Pipe,
) -> Result<Response> {
    if euston_streams::wanted_upgrade(&parts.headers).is_some() {
        pipe.check()?;
    }
    let path = parts.uri.path_and_query().map_or("/", |p| p.as_str());
    let host = &to.service.name;
    let mut request = Request::builder()
        .method(parts.method.clone())
        .uri(format!("https://{host}{path}"))
        .body(body.map_err(Into::into).boxed_unsync())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let mut headers = without_credentials(parts);
    show_user(&mut headers, user).map_err(|error| {
        ApiError::bad_request(format!(
            "failed to pass the user's identity to API service {}: {error}",
            to.name
        ))
    })?;
    *request.headers_mut() = headers;
    let answer = aggregated.send(to, request, HEAD_TIMEOUT);
    let answer = tokio::time::timeout(HEAD_TIMEOUT, answer).await;
    let answer = answer.unwrap_or_else(|_| Err("the request timed out".to_owned()));
    let answer = answer.map_err(|why| {
        let name = &to.name;
        unreachable(format!("failed to reach API service {name}: {why}"))
    })?;
    Ok(pipe.pass(answer))
}
