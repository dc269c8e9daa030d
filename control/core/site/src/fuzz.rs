//! The fuzz target for `_headers` and `_redirects`; see docs/internals/fuzzing.md.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue};

use crate::{Headers, Redirects, Url, assets, lines};

/// The first line is a request's path and query. The rest is read as each of the files.
///
/// # Panics
/// If a line is dropped silently, a client chooses the host of a redirect, or a destination is not valid in a header.
pub fn site_rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (target, file) = text.split_once('\n').unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let url = Url::new(true, "a.example", path, query);
    assert!(assets::hash(path).is_none_or(|hash| path.contains(hash)));
    if let Ok((redirects, ignored)) = Redirects::parse(file) {
        assert_eq!(
            redirects.is_empty(),
            ignored.len() == lines::of(file).count()
        );
        redirects.check(&BTreeSet::from([path.to_owned()]));
        for existing in [None, Some("a.html")] {
            if let Ok(Some(action)) = redirects.find(&url, existing) {
                assert!(
                    HeaderValue::from_str(&action.to).is_ok() && !action.to.contains(['\\', '\t'])
                );
                let is_local = action.to.starts_with('/') && !action.to.starts_with("//");
                assert!(
                    is_local || action.status.is_redirection() && file.contains("//"),
                    "{text:?}"
                );
                assert!(existing.is_none() || action.is_forced);
            }
        }
    }
    let mut response = HeaderMap::new();
    if Headers::parse(file).is_ok_and(|(headers, _)| headers.apply(&url, &mut response).is_ok()) {
        assert!(
            !response.contains_key("basic-auth") && !response.contains_key("content-length"),
            "{text:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rand::prelude::*;

    use super::*;

    fn input(seed: u64) -> Vec<u8> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut some = |parts: &str, most: usize| {
            let parts = Vec::from_iter(parts.split('|'));
            String::from_iter(
                (0..rng.random_range(0..=most)).map(|_| *parts.choose(&mut rng).unwrap()),
            )
        };
        let mut text = format!(
            "/{}",
            some("a|/|/|%2f|%5c|%0a|%ff|é|..|?x=|-B7xq2LkD|.js", 5)
        );
        for _ in 0..3 {
            text += &format!("\n/{}", some("a|/|*|*|:x|:|é|%2f| x=:x", 3));
            text += &some(
                " /| /| /| https://b|\n A: |\n! A|\nBasic-Auth:|\nContent-Length:",
                1,
            );
            text += &some(":splat|:splat|:x|/|é|?|#|\\|\0", 2);
            text += &some(" 200| 302!| 404!| Role=a", 1);
        }
        text.into_bytes()
    }

    #[test]
    fn no_request_or_rule_yields_an_unsafe_response() {
        (0..10_000).for_each(|seed| site_rules(&input(seed)));
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let seeds = Vec::from_iter((0..12).map(|seed| ("site_rules", input(seed))));
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        fuzz_support::replay(&corpus, &[("site_rules", site_rules)], &seeds);
    }
}
