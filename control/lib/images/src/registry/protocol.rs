//! Query parameters and response headers that several handlers share.

use axum::response::{IntoResponse, Response};
use http::header::{LINK, LOCATION};
use http::{HeaderMap, HeaderName, StatusCode};

use super::error::OciError;
use crate::Digest;

pub(super) const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// Names in one page of the catalogue or of a tag list, unless fewer are asked for.
const PAGE_MAX: usize = 1000;

/// The query's parameters that the registry knows.
#[derive(Default)]
pub(super) struct Query {
    pub(super) digest: Option<String>,
    pub(super) digest_algorithm: Option<String>,
    pub(super) artifact_type: Option<String>,
    pub(super) mount: Option<String>,
    n: Option<String>,
    pub(super) last: Option<String>,
}

impl Query {
    pub(super) fn parse(query: Option<&str>) -> Self {
        let mut found = Self::default();
        for (key, value) in form_urlencoded::parse(query.unwrap_or("").as_bytes()) {
            match key.as_ref() {
                "digest" => found.digest = Some(value.into_owned()),
                "digest-algorithm" => found.digest_algorithm = Some(value.into_owned()),
                // A media type has no spaces, so one stands for a `+` that was not escaped.
                "artifactType" => found.artifact_type = Some(value.replace(' ', "+")),
                "mount" => found.mount = Some(value.into_owned()),
                "n" => found.n = Some(value.into_owned()),
                "last" => found.last = Some(value.into_owned()),
                _ => {}
            }
        }
        found
    }

    pub(super) fn page_size(&self) -> Result<usize, OciError> {
        match &self.n {
            None => Ok(PAGE_MAX),
            Some(n) => n
                .parse::<usize>()
                .map(|n| n.min(PAGE_MAX))
                .map_err(|_| OciError::bad_page(format!("n={n:?} is not a number"))),
        }
    }
}

pub(super) fn parse_digest(text: &str) -> Result<Digest, OciError> {
    text.parse()
        .map_err(|e: crate::digest::DigestError| OciError::digest_invalid(e.to_string()))
}

pub(super) fn created(location: &str, digest: Digest) -> Response {
    let headers = [
        (LOCATION, location.to_owned()),
        (CONTENT_DIGEST, digest.to_string()),
    ];
    (StatusCode::CREATED, headers).into_response()
}

/// The header that points to the next page of a list.
pub(super) fn next_page(path: &str, query: &[(&str, &str)]) -> HeaderMap {
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(query)
        .finish();
    let link = format!("<{path}?{query}>; rel=\"next\"").parse();
    link.into_iter().map(|value| (LINK, value)).collect()
}
