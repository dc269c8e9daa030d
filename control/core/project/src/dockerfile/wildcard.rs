//! Wildcards in the sources of `COPY` and `ADD`, which follow Go's `filepath.Match`.

use std::collections::BTreeSet;

use glob::Pattern;

/// Each match becomes a line of `[files]`.
const MATCHES_MAX: usize = 200;
/// Bounds the time for one pattern.
const PATHS_MAX: usize = 100_000;

pub(super) fn is_pattern(path: &str) -> bool {
    path.contains(['*', '?', '['])
}

/// The absolute `paths` that match. `None` if there are none or too many, or the pattern is not understood.
pub(super) fn select(
    pattern: &str,
    mut paths: impl Iterator<Item = String>,
) -> Option<BTreeSet<String>> {
    let names: Vec<_> = pattern
        .split('/')
        .map(name_pattern)
        .collect::<Option<_>>()?;
    let matches = |path: &String| {
        path != "/"
            && path.split('/').count() == names.len()
            && (names.iter().zip(path.split('/'))).all(|(pattern, name)| pattern.matches(name))
    };
    let found = BTreeSet::from_iter(paths.by_ref().take(PATHS_MAX).filter(matches));
    ((1..=MATCHES_MAX).contains(&found.len()) && paths.next().is_none()).then_some(found)
}

/// Go negates a class with `^` and not with `!`, and gives `**` no meaning of its own.
fn name_pattern(text: &str) -> Option<Pattern> {
    let mut chars = Vec::from_iter(text.replace("[^", "[!").chars());
    chars.dedup_by(|a, b| (*a, *b) == ('*', '*'));
    Pattern::new(&String::from_iter(chars))
        .ok()
        .filter(|_| !text.contains("[!"))
}
