//! References to file contents, and guest paths.

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::error::{Result, fail};

/// A reference to a Wasm binary or to the contents of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// `sha256:` and 64 lowercase hexadecimal digits.
    pub digest: String,
    /// The contents, if the application embeds them. They match the digest.
    pub inline: Option<Bytes>,
}

pub(crate) fn sha256_hex(data: &[u8]) -> String {
    format!("{:x}", Sha256::digest(data))
}

pub(crate) fn digest_of(data: &[u8]) -> String {
    format!("sha256:{}", sha256_hex(data))
}

pub(crate) fn parse_digest(digest: &str) -> Result<String> {
    let hex = digest.strip_prefix("sha256:").unwrap_or_default();
    if hex.len() != 64 || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        fail!("invalid digest {digest:?}: expected \"sha256:\" and 64 hexadecimal digits");
    }
    Ok(digest.to_ascii_lowercase())
}

/// Normalizes the path of a file to one that is relative to the guest's root and has no `.` or `..` segment.
pub(crate) fn guest_path(path: &str) -> Result<String> {
    const PATH_BYTES_MAX: usize = 4096;
    if path.len() > PATH_BYTES_MAX {
        fail!("a path is longer than {PATH_BYTES_MAX} bytes");
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." if segments.is_empty() => fail!("path {path:?} is outside the guest's root"),
            ".." => segments.truncate(segments.len() - 1),
            name => segments.push(name),
        }
    }
    if segments.is_empty() || path.ends_with('/') || path.contains('\0') {
        fail!("path {path:?} does not name a file");
    }
    Ok(segments.join("/"))
}
