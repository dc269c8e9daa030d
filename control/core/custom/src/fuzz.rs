//! Fuzz targets: patterns and CEL rules. `control/fuzz` has their binaries; see docs/internals/fuzzing.md. Not part of the
//! public interface.

use fuzz_support::Target;
use serde_json::json;

use crate::cel::{Expression, Facts};
use crate::pattern::{Pattern, pattern};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[("patterns", patterns), ("cel", cel)];

/// A pattern and a text, separated by a zero byte. Reducing the alphabet changes no match, and a quoted text matches
/// itself.
///
/// # Panics
/// If either does not hold.
pub fn patterns(data: &[u8]) {
    let data = String::from_utf8_lossy(data);
    let (source, text) = data.split_once('\0').unwrap_or((&data, "aé"));
    if let (Ok(reduced), Ok(plain)) = (Pattern::new(source), pattern(source)) {
        let expect: Vec<&str> = plain.find_iter(text).map(|m| m.as_str()).collect();
        assert_eq!(reduced.find_all(text, usize::MAX), expect, "{source}");
        assert_eq!(reduced.is_match(text), !expect.is_empty(), "{source}");
    }
    if !source.contains(r"\E") && source.len() < 1_000 {
        let quoted = Pattern::new(&format!(r"^\Q{source}\E$"));
        assert_eq!(quoted.map(|p| p.is_match(source)), Ok(true), "{source}");
    }
}

/// An expression is rejected, fails or has a value, and the result is the same when it is evaluated again.
///
/// # Panics
/// If it is not.
pub fn cel(data: &[u8]) {
    let Ok(expression) = Expression::new(&String::from_utf8_lossy(data), &["o"], &[]) else {
        return;
    };
    let object = json!({"i": 1, "n": 0.5, "s": "aé", "l": [1, 2], "m": {"a": null}});
    let evaluate = || Facts::new([("o", &object)]).value(&expression);
    assert_eq!(evaluate(), evaluate());
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fuzz_support::{Seed, replay};

    use super::*;

    #[test]
    fn the_corpus_finds_nothing() {
        let seeds = [
            ("patterns", "(?i)^[\\w-.[:^alpha:]]{1,9}?|\\Q{\\E\\b$\0a-É{"),
            ("patterns", "(?P<n>\\p{Greek}|[^\\x{e9}\\101])*\0αéA"),
            ("cel", "o.l.transformMapEntry(i, v, {string(v): [i].sum()})"),
            (
                "cel",
                "'%s %.2f %x'.format([o.?m.orValue({}), o.n, o.s.findAll('.')[1]])",
            ),
            (
                "cel",
                "url('http://u@[::1]:80/%41?a=b#c').getQuery().a + [o.s.substring(1)]",
            ),
            (
                "cel",
                "timestamp('2026-01-01T00:00:00Z').getHours('+01:00') < semver('v1.2', true).minor()",
            ),
        ];
        let seeds = seeds.map(|(target, text)| -> Seed { (target, text.into()) });
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        replay(&corpus, TARGETS, &seeds);
    }
}
