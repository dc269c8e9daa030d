//! The fuzz targets of this crate; see docs/internals/fuzzing.md.

use fuzz_support::Target;

use crate::{File, SpinManifest};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[("project_file", project_file)];

/// Parses the input as `euston.toml` and as `spin.toml`.
///
/// # Panics
/// If an error names a line that does not exist, or a preceding comment changes more than that line.
pub fn project_file(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let text = text.trim_start_matches('\u{feff}');
    let lines = 1..=text.split('\n').count();
    if let Err(error) = SpinManifest::parse(text) {
        assert!(lines.contains(&error.line), "{error}");
    }
    match (File::parse(text), File::parse(&format!("#\n{text}"))) {
        (Err(error), Err(shifted)) => {
            assert!(lines.contains(&error.line), "{error}");
            assert_eq!(error.message, shifted.message);
        }
        (file, shifted) => assert_eq!(file, shifted),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::file::tests::example;
    use crate::spin::tests::MANIFEST;

    #[test]
    fn the_corpus_passes() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        let seeds = [example(), MANIFEST].map(|seed| ("project_file", seed.as_bytes().to_vec()));
        fuzz_support::replay(&corpus, TARGETS, &seeds);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_invariants_hold_with_any_value_replaced(
            index: prop::sample::Index,
            value in r#"-?[0-9]{1,20}|true|\[\]|\{\}|\[?"(@|/|:|\.|\*|é|a|1|s|h|Mi|e9| ){0,6}"\]?"#,
        ) {
            for seed in [example(), MANIFEST] {
                let mut lines = Vec::from_iter(seed.lines().map(str::to_owned));
                let line = index.get_mut(&mut lines);
                *line = format!("{}= {value}", line.split('=').next().unwrap());
                project_file(lines.join("\n").as_bytes());
            }
        }

        #[test]
        fn a_key_with_an_extra_letter_is_reported_at_its_line_with_the_right_key(
            index: prop::sample::Index,
            letter in "[a-z]",
        ) {
            let mut lines = Vec::from_iter(example().lines().map(str::to_owned));
            // Users choose the keys of these tables.
            let free = ["[env]", "[variables]", "[secrets]", "[volumes]"];
            let mut is_free = false;
            let keys = Vec::from_iter(lines.iter().enumerate().filter_map(|(at, line)| {
                if line.starts_with('[') {
                    is_free = free.iter().any(|table| line.starts_with(table));
                }
                let (key, _) = line.split_once(" = ").filter(|_| !is_free)?;
                Some((at, key.to_owned()))
            }));
            let (at, key) = index.get(&keys);
            lines[*at].insert_str(key.len(), &letter);
            let error = File::parse(&lines.join("\n")).unwrap_err();
            prop_assert_eq!(error.line, at + 1);
            prop_assert!(error.message.ends_with(&format!("did you mean `{key}`?")), "{}", error);
        }
    }
}
