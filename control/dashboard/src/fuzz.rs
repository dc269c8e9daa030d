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

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn the_corpus_passes() {
        let seeds = [
            "/api/v1/namespaces/a/pods/b/log",
            "/apis/apps/v1/namespaces/a/deployments/b/scale",
        ];
        fuzz_support::replay(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus"),
            &[("dashboard_paths", super::dashboard_paths)],
            &seeds.map(|seed| ("dashboard_paths", seed.into())),
        );
    }
}
