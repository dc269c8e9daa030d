//! The paths that a match of a protected route covers; see [`Rule::extent`](crate::model::Rule::extent).

use euston_api::gateway::{Extent, restricted_extent};
use k8s_openapi::api::networking::v1::HTTPIngressPath;

use super::types::MatchSpec;
use crate::model::PathMatch;
use crate::pattern::literal_start;

fn absolute(path: &str) -> String {
    format!("/{}", path.trim_start_matches('/'))
}

fn unanchored(pattern: &str) -> &str {
    pattern
        .trim_start_matches('^')
        .trim_start_matches("(?i)")
        .trim_start_matches('^')
}

fn as_in_ingress(pattern: String) -> (String, Extent) {
    let path = HTTPIngressPath {
        path: Some(pattern),
        ..HTTPIngressPath::default()
    };
    let (start, extent) = restricted_extent(&path, true);
    (absolute(&start), extent)
}

/// `None` if the match covers just what it matches.
pub(super) fn of_valid(path: &PathMatch) -> Option<(String, Extent)> {
    match path {
        PathMatch::Pattern(pattern) => {
            let text = unanchored(pattern.text()).trim_end_matches('$');
            // Unlike an Ingress's pattern, it must match the whole path.
            let end = if text.ends_with(".+") || text.ends_with("(.+)") {
                ""
            } else {
                "$"
            };
            Some(as_in_ingress(format!("{text}{end}")))
                .filter(|(_, extent)| *extent != Extent::Unknown)
        }
        // A pattern with the wrong type.
        PathMatch::Exact(text) | PathMatch::Prefix(text) => text
            .contains(['(', '[', '*'])
            .then(|| as_in_ingress(text.clone())),
    }
}

/// The path of a match as it was written.
pub(super) fn text(spec: &MatchSpec) -> String {
    if let Some(path) = &spec.path.value {
        return path.clone();
    }
    let part = |name: &str| spec.method[name].as_str().filter(|text| !text.is_empty());
    let [service, method] = ["service", "method"].map(|name| part(name).unwrap_or(".*"));
    format!("/{service}/{method}")
}

/// All paths that start like a path that cannot be matched.
pub(super) fn of_invalid(text: &str) -> (String, Extent) {
    (absolute(literal_start(unanchored(text))), Extent::Unknown)
}
