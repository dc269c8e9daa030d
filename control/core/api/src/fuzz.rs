//! Fuzz targets: selectors and durations. `control/fuzz` has their binaries; see docs/internals/fuzzing.md. Not part of the
//! public interface.

use fuzz_support::Target;

use crate::selector::{FieldSelector, LabelSelector};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[("selectors", selectors), ("durations", durations)];

/// A label or field selector that parses survives a round trip through its text form.
///
/// # Panics
/// If it does not.
pub fn selectors(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    if let Ok(selector) = LabelSelector::parse(text) {
        assert_eq!(LabelSelector::parse(&selector.to_string()), Ok(selector));
    }
    if let Ok(selector) = FieldSelector::parse(text) {
        assert_eq!(FieldSelector::parse(&selector.to_string()), Ok(selector));
    }
}

/// A duration that parses keeps its value when written in nanoseconds.
///
/// # Panics
/// If it does not.
pub fn durations(data: &[u8]) {
    if let Ok(nanos) = crate::duration::parse(&String::from_utf8_lossy(data)) {
        assert_eq!(crate::duration::parse(&format!("{nanos}ns")), Ok(nanos));
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use fuzz_support::{Seed, replay};

    use super::*;

    fn seeds() -> Vec<Seed> {
        let texts = [
            "a=b,c!=d,e in (x,y),!f,g",
            "x.y/z notin (a,,b),n>3,m<4,p==q",
            "metadata.name=a,spec.nodeName!=b\\,c\\=d\\\\",
            "",
        ];
        let seed = |text: &&str| ("selectors", text.as_bytes().to_vec());
        let duration = ("durations", b"-1h2m3.5s4us".to_vec());
        texts.iter().map(seed).chain([duration]).collect()
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        replay(&corpus, TARGETS, &seeds());
    }
}
