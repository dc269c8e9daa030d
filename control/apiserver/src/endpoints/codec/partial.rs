//! Objects reduced to their metadata (`PartialObjectMetadata`), for clients such as
//! garbage collectors that look at owners and labels of every kind.

use bytes::Bytes;
use euston_model::error::{ApiError, Result};

use crate::storage::Entry;

/// `kind` of such an object.
pub const KIND: &str = "PartialObjectMetadata";

/// `kind` of a list of them.
pub const LIST_KIND: &str = "PartialObjectMetadataList";

/// Appends the object's metadata as a `PartialObjectMetadata`.
///
/// # Errors
/// 500 if the stored object is broken.
pub fn write(entry: &Entry, api_version: &str, out: &mut Vec<u8>) -> Result<()> {
    out.extend_from_slice(br#"{"kind":"PartialObjectMetadata","apiVersion":""#);
    out.extend_from_slice(api_version.as_bytes());
    out.extend_from_slice(br#"","metadata":"#);
    if !entry.write_metadata(out) {
        return Err(ApiError::internal("a stored object has no metadata"));
    }
    out.push(b'}');
    Ok(())
}

/// The object's metadata as a `PartialObjectMetadata`.
///
/// # Errors
/// As [`write`].
pub fn object(entry: &Entry, api_version: &str) -> Result<Bytes> {
    let mut out = Vec::new();
    write(entry, api_version, &mut out)?;
    Ok(out.into())
}
