//! The fuzz target for annotations, patterns and passwords; see docs/internals/fuzzing.md.

use euston_api::exposure::restricts_ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::annotations::{self, Defaults, NGINX};
use crate::model::Kind;
use crate::passwords::Passwords;
use crate::pattern::Pattern;

/// Each line is a key, a space and a value. A key without a slash is one of ingress-nginx. Each value is also read as a
/// password file, and as a pattern for the other values.
///
/// # Panics
/// If a restriction is lost, or the cheap test of a pattern refuses a text that it matches.
pub fn route_settings(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let pairs = Vec::from_iter(
        text.lines()
            .filter_map(|line| line.split_once(' '))
            .take(16),
    );
    let all = pairs.iter().map(|(key, value)| match key.contains('/') {
        true => ((*key).to_owned(), (*value).to_owned()),
        false => (format!("{NGINX}{key}"), (*value).to_owned()),
    });
    let meta = ObjectMeta {
        annotations: Some(all.collect()),
        ..ObjectMeta::default()
    };
    let policy = annotations::read(Kind::Ingress, &meta, Defaults::Nginx).policy;
    let mut all = meta.annotations.iter().flatten();
    assert!(
        policy.restricts()
            || !all.any(|(key, value)| restricts_ingress(key, value) && !value.contains("0/0"))
    );
    let mut all = meta.annotations.iter().flatten();
    assert!(
        policy.restricts()
            || !policy.rates.is_empty()
            || !all.any(|(key, _)| key == annotations::CLIENT_RATE_LIMIT)
    );
    for (_, value) in &pairs {
        Passwords::read([("auth", value.as_bytes())].into_iter(), false);
        for pattern in [Pattern::location(value), Pattern::whole(value)]
            .into_iter()
            .flatten()
        {
            for (_, text) in &pairs {
                let is_lost =
                    pattern.is_match(text.as_bytes()) && !pattern.may_match(text.as_bytes());
                assert!(!is_lost, "{value:?} on {text:?}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;
    use std::path::Path;

    fn input(seed: u64) -> Vec<u8> {
        let keys = "auth-type auth-secret auth-url auth-signin whitelist-source-range denylist-source-range rewrite-target \
            proxy-body-size limit-rps canary canary-weight euston.dev/client-rate-limit euston.dev/auth-url";
        let parts = "/ / a a b ( ) | ? * {0} [ ] \\ $ 1 é , basic true http:// $host 10.0.0.0/8 m /s :$2y$ 99999999999999999999";
        let [keys, parts] = [keys, parts].map(|all| Vec::from_iter(all.split_whitespace()));
        let (mut rng, mut text) = (StdRng::seed_from_u64(seed), String::new());
        for _ in 0..4 {
            text += &format!("\n{} ", keys.choose(&mut rng).unwrap());
            text.extend((0..rng.random_range(1..6)).map(|_| *parts.choose(&mut rng).unwrap()));
        }
        text.into_bytes()
    }

    #[test]
    fn no_value_loses_a_restriction_or_a_match() {
        (0..2_000).for_each(|seed| route_settings(&input(seed)));
        route_settings(b"a /a|/b\nb /a)|(/b\nc /ab?\nd /a\ne /b");
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let seeds = Vec::from_iter((0..12).map(|seed| ("route_settings", input(seed))));
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        fuzz_support::replay(&corpus, &[("route_settings", route_settings)], &seeds);
    }
}
