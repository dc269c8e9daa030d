//! The regular expressions that one namespace may have. Every node compiles all of them, so they are counted uncompiled.

use std::collections::BTreeSet;
use std::sync::Arc;

use euston_api::gateway::uses_regex;

use crate::annotations::NGINX;
use crate::api::precedence;
use crate::ingress::paths;
use crate::model::Kind;
use crate::pattern::PATTERNS_MAX;
pub use crate::pattern::PATTERNS_PER_NAMESPACE;
use crate::review::Source;

/// The most regular expressions that the translation of an object compiles.
pub fn patterns(source: Source<'_>) -> usize {
    match source {
        Source::Ingress(ingress) => {
            let has_patterns = uses_regex(ingress);
            let paths = paths(ingress).filter(|path| has_patterns && path.path_type != "Exact");
            let annotations = ingress.metadata.annotations.iter().flatten();
            let of_canary = annotations
                .filter(|(key, _)| key.strip_prefix(NGINX) == Some("canary-by-header-pattern"));
            paths.count().min(PATTERNS_MAX) + of_canary.count()
        }
        Source::Route(_, _, spec) => {
            let matches = spec.rules.iter().flat_map(|rule| &rule.matches);
            let counts = matches.map(|one| {
                let texts = one
                    .headers
                    .iter()
                    .chain(&one.query_params)
                    .chain([&one.path]);
                let texts =
                    texts.filter(|text| text.r#type.as_deref() == Some("RegularExpression"));
                let has = |part: &str| {
                    one.method[part]
                        .as_str()
                        .is_some_and(|text| !text.is_empty())
                };
                let of_grpc =
                    one.method["type"] == "RegularExpression" || (has("method") && !has("service"));
                texts.count() + usize::from(of_grpc)
            });
            counts.sum::<usize>().min(PATTERNS_MAX)
        }
    }
}

/// The kinds and names of some objects of a namespace.
pub type Names = BTreeSet<(Kind, Arc<str>)>;

/// The objects of one namespace whose patterns do not fit beside those of older ones.
pub fn exceeding<'a>(all: impl IntoIterator<Item = Source<'a>>) -> Names {
    let counted = all
        .into_iter()
        .map(|one| (one, patterns(one)))
        .filter(|(_, count)| *count > 0);
    let mut counted =
        Vec::from_iter(counted.map(|(one, count)| (precedence(one.meta()), one.kind(), count)));
    counted.sort();
    let (mut left, mut names) = (PATTERNS_PER_NAMESPACE, Names::new());
    for (precedence, kind, count) in counted {
        match left.checked_sub(count) {
            Some(rest) => left = rest,
            None => drop(names.insert((kind, precedence.name))),
        }
    }
    names
}
