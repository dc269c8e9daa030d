//! Objects reduced to their metadata (`PartialObjectMetadata`), for clients such as
//! garbage collectors that look at owners and labels of every kind.

use bytes::Bytes;
use euston_model::error::{ApiError, Result};

use crate::storage::Entry;

/// `apiVersion` of such an object.
pub const API_VERSION: &str = "meta.k8s.io/v1";

/// `kind` of such an object.
pub const KIND: &str = "PartialObjectMetadata";

/// `kind` of a list of them.
pub const LIST_KIND: &str = "PartialObjectMetadataList";

/// Appends the object's metadata as a `PartialObjectMetadata`.
///
/// # Errors
/// 500 if the stored object is broken.
pub fn write(entry: &Entry, out: &mut Vec<u8>) -> Result<()> {
    out.extend_from_slice(
        br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":"#,
    );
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
pub fn object(entry: &Entry) -> Result<Bytes> {
    let mut out = Vec::new();
    write(entry, &mut out)?;
    Ok(out.into())
}
