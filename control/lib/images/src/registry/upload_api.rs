//! The requests of a blob upload.
//!
//! An upload stays on the server where it began. A load balancer may send its later requests to other servers, which
//! find that server and forward them.

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, LOCATION, RANGE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Request, StatusCode};

use super::copies::{Copies, within};
use super::error::OciError;
use super::protocol::{CONTENT_DIGEST, Query, created, parse_digest};
use super::uploads::{SharedUpload, Upload};
use crate::{Algorithm, Digest};

const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// Precedes the client's path in a forwarded request.
pub(super) const FORWARDED: &str = "/euston/v1/uploads";
/// For a forwarded request, including its body: the largest blob at 150 kB/s. The upload's server ends one that stalls.
const FORWARD_MAX: Duration = Duration::from_secs(60 * 60);

/// The repository and the id of an upload.
type Key<'a> = (&'a str, &'a str);

/// Mounts a blob, begins an upload, or takes a whole blob in one request.
pub(super) async fn begin(
    copies: &Copies,
    name: &str,
    query: &Query,
    body: Body,
) -> Result<Response, OciError> {
    if let Some(name) = &query.digest_algorithm
        && !Algorithm::ALL.iter().any(|known| known.name() == name)
    {
        let why = "digest-algorithm must be sha256 or sha512";
        return Err(OciError::digest_invalid(why.to_owned()));
    }
    // All repositories share blobs, so a mount only checks that the blob exists.
    if let Some(mount) = &query.mount {
        let digest = parse_digest(mount)?;
        if copies.blobs.keep(&digest).await?.is_some() {
            return Ok(created(&format!("/v2/{name}/blobs/{digest}"), digest));
        }
    }
    let expected = query.digest.as_deref().map(parse_digest).transpose()?;
    let (id, slot) = copies.uploads.begin(name).await?.ok_or_else(|| {
        OciError::too_many("too many uploads are in progress; try again shortly".to_owned())
    })?;
    let Some(expected) = expected else {
        return Ok(accepted(name, &id, 0));
    };
    let finished = finish(copies, (name, &id), &slot, None, body, expected).await;
    // The client does not know the id, so it cannot resume after an error.
    copies.uploads.forget(&id);
    finished
}

/// Serves a later request of an upload, or forwards it to the server that has the upload.
pub(super) async fn continue_anywhere(
    copies: &Copies,
    (name, id): Key<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, OciError> {
    if parts.method == Method::PUT {
        expected_digest(parts)?;
    }
    if let Some(slot) = copies.uploads.get(name, id) {
        return continue_here(copies, (name, id), &slot, parts, body).await;
    }
    let unknown = || OciError::upload_unknown(id);
    // Parsed, so that no other text of the client becomes part of a path.
    let id = uuid::Uuid::try_parse(id).map_err(|_| unknown())?;
    let path = format!("{FORWARDED}/v2/{name}/blobs/uploads/{id}");
    let peer = find_server(copies, &path).await.ok_or_else(unknown)?;
    let uri = match parts.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    let request = Request::builder().method(&parts.method).uri(uri).body(body);
    let mut request = request.map_err(|e| OciError::bad_query(e.to_string()))?;
    // Not the client's credentials.
    *request.headers_mut() = select(&parts.headers, &[CONTENT_RANGE]);
    let sent = copies.peers.send(&peer, request);
    let mut response = within(FORWARD_MAX, sent).await.map_err(|why| {
        OciError::unavailable(format!("the upload is on the server {peer}: {why}"))
    })?;
    let relayed = [
        CONTENT_DIGEST,
        CONTENT_LENGTH,
        CONTENT_TYPE,
        LOCATION,
        RANGE,
        UPLOAD_ID,
    ];
    let headers = select(response.headers(), &relayed);
    let status = response.status();
    Ok((status, headers, std::mem::take(response.body_mut())).into_response())
}

/// The other server that has the upload at `path`. One that is down has lost its uploads.
async fn find_server(copies: &Copies, path: &str) -> Option<String> {
    let ask = |peer: String| async move {
        let request = Request::head(path).body(Body::empty()).ok()?;
        let sent = copies.peers.send(&peer, request);
        let response = within(copies.limits.sibling_idle, sent).await.ok()?;
        (response.status() == StatusCode::NO_CONTENT).then_some(peer)
    };
    let mut answers: FuturesUnordered<_> = copies.peers.list().into_iter().map(ask).collect();
    while let Some(answer) = answers.next().await {
        if answer.is_some() {
            return answer;
        }
    }
    None
}

fn select(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    let pair = |name: &HeaderName| Some((name.clone(), headers.get(name)?.clone()));
    names.iter().filter_map(pair).collect()
}

/// Serves a later request of an upload that is on this server.
pub(super) async fn continue_here(
    copies: &Copies,
    (name, id): Key<'_>,
    slot: &SharedUpload,
    parts: &Parts,
    body: Body,
) -> Result<Response, OciError> {
    let unknown = || OciError::upload_unknown(id);
    match parts.method {
        Method::GET => {
            let size = slot.lock().await.as_ref().ok_or_else(unknown)?.size();
            Ok((StatusCode::NO_CONTENT, accepted(name, id, size)).into_response())
        }
        Method::PATCH => {
            let mut slot = slot.lock().await;
            let upload = slot.as_mut().ok_or_else(unknown)?;
            append(copies, upload, content_range(&parts.headers)?, body).await?;
            // The idle time starts when the request ends.
            copies.uploads.get(name, id);
            Ok(accepted(name, id, upload.size()))
        }
        Method::PUT => {
            let (expected, range) = (expected_digest(parts)?, content_range(&parts.headers)?);
            finish(copies, (name, id), slot, range, body, expected).await
        }
        Method::DELETE => {
            drop(slot.lock().await.take());
            copies.uploads.forget(id);
            Ok(StatusCode::NO_CONTENT.into_response())
        }
        ref other => Err(OciError::method(other, parts.uri.path())),
    }
}

fn expected_digest(parts: &Parts) -> Result<Digest, OciError> {
    let missing = || OciError::digest_invalid("finishing an upload needs ?digest=".to_owned());
    parse_digest(&Query::parse(parts.uri.query()).digest.ok_or_else(missing)?)
}

async fn append(
    copies: &Copies,
    upload: &mut Upload,
    range: Option<(u64, u64)>,
    body: Body,
) -> Result<(), OciError> {
    check_range(upload, range)?;
    let limits = &copies.limits;
    let appended = upload.append(body, limits.blob_bytes_max, limits.body_idle);
    Ok(appended.await?)
}

async fn finish(
    copies: &Copies,
    (name, id): Key<'_>,
    slot: &SharedUpload,
    range: Option<(u64, u64)>,
    body: Body,
    expected: Digest,
) -> Result<Response, OciError> {
    let unknown = || OciError::upload_unknown(id);
    let mut slot = slot.lock().await;
    append(copies, slot.as_mut().ok_or_else(unknown)?, range, body).await?;
    let upload = slot.take().ok_or_else(unknown)?;
    copies.uploads.forget(id);
    let (file, digest) = upload.finish(expected.algorithm()).await?;
    if digest != expected {
        return Err(OciError::digest_invalid(format!(
            "the uploaded bytes have the digest {digest} and not {expected}"
        )));
    }
    copies.blobs.adopt(file, digest).await?;
    Ok(created(&format!("/v2/{name}/blobs/{digest}"), digest))
}

/// `Content-Range: START-END` of a chunk, both inclusive; clients that stream send none.
fn content_range(headers: &HeaderMap) -> Result<Option<(u64, u64)>, OciError> {
    let Some(value) = headers.get(CONTENT_RANGE) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    let range = text.strip_prefix("bytes ").unwrap_or(&text);
    let range = range.split('/').next().unwrap_or(range);
    range
        .split_once('-')
        .and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)))
        .map(Some)
        .ok_or_else(|| OciError::range_invalid(format!("Content-Range {text:?} is not START-END")))
}

fn check_range(upload: &Upload, range: Option<(u64, u64)>) -> Result<(), OciError> {
    match range {
        Some((start, _)) if start != upload.size() => Err(OciError::range_invalid(format!(
            "the chunk begins at {start} and the upload holds {} bytes",
            upload.size()
        ))),
        _ => Ok(()),
    }
}

fn accepted(name: &str, id: &str, size: u64) -> Response {
    let headers = [
        (LOCATION, format!("/v2/{name}/blobs/uploads/{id}")),
        // The last byte's index; "0-0" also stands for nothing yet, as clients expect.
        (RANGE, format!("0-{}", size.saturating_sub(1))),
        (UPLOAD_ID, id.to_owned()),
        (CONTENT_LENGTH, "0".to_owned()),
    ];
    (StatusCode::ACCEPTED, headers).into_response()
}
