//! The fuzz target of this crate; see docs/internals/fuzzing.md.

use axum::http::Method;

use crate::allowed::is_allowed;

/// Checks the input as the path of a request.
///
/// # Panics
/// If a path is allowed that a server could read differently, or a pod could be changed.
pub fn dashboard_paths(data: &[u8]) {
    let path = String::from_utf8_lossy(data);
    if is_allowed(&Method::GET, &path) {
        assert!(path.starts_with('/'));
        assert!(
            !["%", "?", "\\", "//", "/../"]
                .iter()
                .any(|part| path.contains(part))
        );
    }
    assert!(!(path.starts_with("/api/") && is_allowed(&Method::PATCH, &path)));
}
