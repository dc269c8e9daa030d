//! Shared with other crates of the workspace.

use serde::Deserialize;
use serde::de::Error as _;

/// As [`serde_json::from_slice`], but checks the whole text for UTF-8 at once, which is faster than checking each string.
///
/// # Errors
/// If `json` is not a `T`.
pub fn from_slice<'a, T: Deserialize<'a>>(json: &'a [u8]) -> serde_json::Result<T> {
    serde_json::from_str(text(json)?)
}

pub(crate) fn text(json: &[u8]) -> serde_json::Result<&str> {
    str::from_utf8(json).map_err(serde_json::Error::custom)
}
