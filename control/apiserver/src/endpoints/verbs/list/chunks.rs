//! A list response. It is encoded in chunks as the client reads, and until then holds only pointers to cached objects.

use std::sync::Arc;
use std::vec::IntoIter;

use axum::response::Response;
use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_model::kind::Kind;
use euston_protobuf::envelope;
use http::StatusCode;
use serde_json::json;
use tokio::time::Instant;

use super::Page;
use crate::endpoints::codec::delivery::{self, Budget, Late};
use crate::endpoints::codec::negotiate::{Accepted, Encoding, Form};
use crate::endpoints::codec::table::{self, IncludeObject};
use crate::endpoints::codec::{partial, protobuf, respond};
use crate::endpoints::serve::REQUEST_TIMEOUT;
use crate::resources::Resource;
use crate::storage::Entry;

/// The chunk size. It is small enough that ten thousand stalled clients hold little memory, and
/// large enough to encode efficiently.
const PIECE_BYTES: usize = 64 << 10;

/// Encodes the page in the accepted format.
///
/// # Errors
/// 500 if a stored object is corrupt; 429 if too many large lists are in flight.
pub async fn respond(
    resource: Resource<'_>,
    page: Page,
    accepted: Accepted,
    include: IncludeObject,
    budget: &Budget,
) -> Result<Response> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let names = &resource.kind.names;
    let (version, kind) = match accepted.form {
        Form::Metadata => (accepted.meta_version.to_owned(), partial::LIST_KIND),
        _ => (names.api_version(), names.list_kind.as_str()),
    };
    let gvk = (version.as_str(), kind);
    let pointers = page.entries.len() * size_of::<Arc<Entry>>();
    if accepted.encoding == Encoding::Protobuf {
        // The whole body is built before it is sent. The size of the JSON is an upper bound.
        let bytes: usize = page.entries.iter().map(|entry| entry.value.len()).sum();
        let held = (bytes > PIECE_BYTES).then(|| budget.hold(bytes));
        let held = held.transpose()?;
        let pieces = Pieces::new(resource.kind, page, accepted, include, gvk)?;
        let whole = sealed(pieces, gvk).await?;
        let media_type = envelope::MEDIA_TYPE;
        let Some(held) = held else {
            return Ok(respond::typed(StatusCode::OK, media_type, whole.concat()));
        };
        let whole = futures::stream::iter(whole.into_iter().map(Ok));
        let body = delivery::body(whole, held, deadline, Late::Breaks);
        return Ok(respond::streamed(media_type, body));
    }
    let mut pieces = Pieces::new(resource.kind, page, accepted, include, gvk)?;
    // An error in the first chunk can still be returned as an error response.
    let first = pieces.next().transpose()?.unwrap_or_default();
    let media_type = "application/json";
    if pieces.done {
        return Ok(respond::typed(StatusCode::OK, media_type, first));
    }
    let held = budget.hold(pointers + 2 * PIECE_BYTES)?;
    let all = std::iter::once(Ok(first)).chain(pieces);
    let body = delivery::body(futures::stream::iter(all), held, deadline, Late::Breaks);
    Ok(respond::streamed(media_type, body))
}

/// Encodes the list as protobuf. The body starts with its length, so it is built completely, one
/// chunk at a time to let other tasks run.
async fn sealed(mut pieces: Pieces, (version, kind): (&str, &str)) -> Result<Vec<Bytes>> {
    pieces.apart = true;
    // A placeholder for the envelope's header.
    let mut sealed = vec![Bytes::new()];
    // Concatenated protobuf messages decode as one message with all their items.
    for piece in pieces {
        let piece = piece?;
        let mut out = Vec::with_capacity(piece.len());
        protobuf::append(version, kind, &piece, &mut out)?;
        sealed.push(out.into());
        tokio::task::yield_now().await;
    }
    let length = sealed.iter().map(Bytes::len).sum();
    let (before, behind) = envelope::around(version, kind, length);
    sealed[0] = before.into();
    sealed.push(behind.into());
    Ok(sealed)
}

/// The JSON of a list, in pieces of about [`PIECE_BYTES`].
struct Pieces {
    kind: Arc<Kind>,
    form: Form,
    meta_version: &'static str,
    include: IncludeObject,
    now: jiff::Timestamp,
    /// Written, not yet sent.
    out: Vec<u8>,
    entries: IntoIter<Arc<Entry>>,
    first: bool,
    done: bool,
    /// Whether each chunk is a complete list.
    apart: bool,
}

impl Pieces {
    fn new(
        kind: &Arc<Kind>,
        page: Page,
        Accepted {
            form, meta_version, ..
        }: Accepted,
        include: IncludeObject,
        (version, list_kind): (&str, &str),
    ) -> Result<Self> {
        let mut meta = json!({ "resourceVersion": page.revision.to_string() });
        if let Some(token) = page.token {
            meta["continue"] = json!(token);
        }
        if let Some(remaining) = page.remaining {
            meta["remainingItemCount"] = json!(remaining);
        }
        let out = if form == Form::Table {
            table::head(kind, meta_version, &meta, true)?
        } else {
            let head = format!(
                r#"{{"kind":"{list_kind}","apiVersion":"{version}","metadata":{meta},"items":["#
            );
            head.into_bytes()
        };
        Ok(Pieces {
            kind: kind.clone(),
            form,
            meta_version,
            include,
            now: euston_clock::now(),
            out,
            entries: page.entries.into_iter(),
            first: true,
            done: false,
            apart: false,
        })
    }

    fn push(&mut self, entry: &Entry) -> Result<()> {
        let out = &mut self.out;
        if !std::mem::take(&mut self.first) {
            out.push(b',');
        }
        match self.form {
            Form::Object => {
                entry.write_json(out);
                Ok(())
            }
            Form::Lean => {
                entry.write_lean_json(out);
                Ok(())
            }
            Form::Metadata => partial::write(entry, self.meta_version, out),
            Form::Table => table::row(
                &self.kind,
                self.meta_version,
                entry,
                self.include,
                self.now,
                out,
            ),
        }
    }
}

impl Iterator for Pieces {
    type Item = Result<Bytes>;

    fn next(&mut self) -> Option<Result<Bytes>> {
        if self.done {
            return None;
        }
        while self.out.len() < PIECE_BYTES {
            let Some(entry) = self.entries.next() else {
                self.done = true;
                // The same bytes close a list and a table.
                self.out.extend_from_slice(table::TAIL);
                break;
            };
            if let Err(error) = self.push(&entry) {
                self.done = true;
                tracing::error!(key = entry.key.as_str(), %error, "aborted a list response");
                return Some(Err(ApiError::internal(error)));
            }
        }
        let mut next = Vec::with_capacity(if self.done { 0 } else { PIECE_BYTES + 4096 });
        if self.apart && !self.done {
            self.out.extend_from_slice(table::TAIL);
            next.extend_from_slice(br#"{"items":["#);
            self.first = true;
        }
        Some(Ok(std::mem::replace(&mut self.out, next).into()))
    }
}
