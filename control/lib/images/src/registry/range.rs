//! Serves a part of a blob (RFC 9110, section 14), so that clients can resume a download.

use std::io::SeekFrom;
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, IF_RANGE, RANGE};
use http::{HeaderMap, StatusCode};
use http_range_header::{ParsedRanges, RangeUnsatisfiableError, parse_range_header};
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio_util::io::ReaderStream;

use super::blobs::READ_BYTES;
use super::copies::Copies;
use super::error::OciError;
use super::protocol::CONTENT_DIGEST;
use crate::Digest;

/// The request's range, if it has a single valid one. `If-Range` never matches, because blobs have no validator.
pub(super) fn requested(headers: &HeaderMap) -> Option<ParsedRanges> {
    let parsed = parse_range_header(headers.get(RANGE)?.to_str().ok()?).ok()?;
    (parsed.ranges.len() == 1 && !headers.contains_key(IF_RANGE)).then_some(parsed)
}

/// `None` if the whole blob is to be sent. A client cannot verify a part, so the blob is first copied here and verified.
pub(super) async fn serve(
    copies: &Arc<Copies>,
    digest: Digest,
    range: &ParsedRanges,
) -> Result<Option<Response>, OciError> {
    let brought = copies.bring(digest).await;
    brought.map_err(|missing| OciError::missing(&digest, missing))?;
    let Some((mut file, size @ 1..)) = copies.blobs.open_blob(&digest).await? else {
        return Ok(None);
    };
    let (first, last) = match range.validate(size).as_deref() {
        Ok([range]) => (*range.start(), *range.end()),
        Err(RangeUnsatisfiableError::FileSuffixOutOfBounds) => (0, size - 1),
        _ => {
            let headers = [(CONTENT_RANGE, format!("bytes */{size}"))];
            return Ok(Some(
                (headers, OciError::unsatisfiable(size)).into_response(),
            ));
        }
    };
    let length = last - first + 1;
    file.seek(SeekFrom::Start(first)).await?;
    let body = Body::from_stream(ReaderStream::with_capacity(file.take(length), READ_BYTES));
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_LENGTH, length.to_string()),
        (CONTENT_RANGE, format!("bytes {first}-{last}/{size}")),
        (CONTENT_DIGEST, digest.to_string()),
    ];
    Ok(Some(
        (StatusCode::PARTIAL_CONTENT, headers, body).into_response(),
    ))
}
