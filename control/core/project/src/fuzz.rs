//! The fuzz targets of this crate; see docs/internals/fuzzing.md.

use fuzz_support::Target;

use crate::dockerfile::{Entry, words};
use crate::env_file::{self, EnvFile, Outside};
use crate::migrations::{Script, hazards, select};
use crate::{Settings, SpinManifest};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[
    ("project_file", project_file),
    ("migration", migration),
    ("env_file", env_file),
    ("dockerfile", dockerfile),
];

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
    match (
        Settings::parse(text),
        Settings::parse(&format!("#\n{text}")),
    ) {
        (Err(error), Err(shifted)) => {
            assert!(lines.contains(&error.line), "{error}");
            assert_eq!(error.message, shifted.message);
        }
        (file, shifted) => assert_eq!(file, shifted),
    }
}

/// Reads the input as a migration, and its lines as the paths of a directory.
///
/// # Panics
/// If a statement moves to a later line than the last, or a "down" file is selected.
pub fn migration(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let lines = 1..=text.split('\n').count();
    match Script::new(&text) {
        Ok(script) => assert!(hazards(&script.sql).all(|hazard| lines.contains(&hazard.line))),
        Err(line) => assert!(lines.contains(&line)),
    }
    let selection = select(&text.lines().map(str::to_owned).collect(), None).unwrap_or_default();
    assert!(
        selection
            .migrations
            .iter()
            .all(|(_, path)| !path.ends_with(".down.sql"))
    );
}

/// Parses the input as an environment file.
///
/// # Panics
/// If a message names a line that does not exist, the result exceeds the limit, or the kind of line end changes it.
pub fn env_file(data: &[u8]) {
    let text = String::from_utf8_lossy(data).replace('\r', "\n");
    let outside = Outside {
        earlier_files: &Default::default(),
        shell: &|name| (name == "A").then(|| "$A".to_owned()),
    };
    let parsed = EnvFile::parse(&text, outside);
    assert_eq!(parsed, EnvFile::parse(&text.replace('\n', "\r\n"), outside));
    let lines = 1..=text.split('\n').count();
    match parsed {
        Ok(file) => {
            assert!(file.warnings.iter().all(|one| lines.contains(&one.line)));
            assert!(file.variables.values().map(String::len).sum::<usize>() <= env_file::BYTES_MAX);
        }
        Err(error) => assert!(lines.contains(&error.line), "{error}"),
    }
}

/// Parses the input as a Dockerfile.
///
/// # Panics
/// If a warning names a line that does not exist, a value exceeds the limit, or a path leaves the context or the image.
pub fn dockerfile(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let directories = ["", "a", "web"].map(|path| (path.to_owned(), Entry::Directory));
    let files = ["a/a", "a/é", "é", "shop.yaml"].map(|path| (path.to_owned(), Entry::File));
    let entries = directories.into_iter().chain(files).collect();
    let (file, details) = crate::dockerfile::read(&text, &entries).unwrap_or_default();
    let lines = 1..=text.split('\n').count();
    assert!(details.steps.keys().all(|line| lines.contains(line)));
    assert!(
        details
            .volumes
            .iter()
            .all(|(_, path)| path.starts_with('/'))
    );
    for program in details.programs {
        assert!(lines.contains(&program.line) && entries.contains_key(&program.package));
        assert!(program.path.is_none_or(|path| path.starts_with('/')));
    }
    assert!(file.warnings.iter().all(|(line, _)| lines.contains(line)));
    assert!(
        file.config
            .env
            .values()
            .all(|value| value.len() <= words::VALUE_BYTES_MAX)
    );
    for copied in file.files {
        assert!(entries.contains_key(&copied.source));
        assert!(!copied.source.starts_with('/') && copied.destination.starts_with('/'));
        assert!(
            (copied.source + &copied.destination)
                .split('/')
                .all(|name| name != "..")
        );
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
        let sql = b"-- migrate:up\nBEGIN; DROP TABLE [a];--> statement-breakpoint\nCREATE TRIGGER t BEGIN ';'; END;\n1_a.down.sql";
        let env = b"export B=\"a\\t$A\n\" # c\nC: ${B:+${D-{$$}}} #\nD='it\\'s'\nE=${A:?}";
        let seeds = [
            &seeds[..],
            &[("migration", sql.to_vec()), ("env_file", env.to_vec())],
            &[("dockerfile", crate::dockerfile::tests::TWO_STAGES.into())],
        ]
        .concat();
        fuzz_support::replay(&corpus, TARGETS, &seeds);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_statement_keeps_its_line_in_a_migration(
            start in r"(BEGIN\nTRANSACTION;|COMMIT;|DROP\nTABLE é;|SELECT ';\n';|/\*;\n\*/|-- ';\n|SELECT 1--> statement-breakpoint\n|\n){0,8}",
            rest in r"('|\[|--|/\*|é|;|\n|create trigger |end|1\.down\.sql){0,8}",
        ) {
            let text = format!("{start}UPDATE {rest}");
            migration(text.as_bytes());
            let sql = Script::new(&text).unwrap().sql;
            let update = hazards(&sql).find(|hazard| hazard.verb == "UPDATE").unwrap();
            prop_assert_eq!(update.line, start.split('\n').count());
        }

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
            let free = ["[env]", "[variables]", "[secrets]", "[secret-files]", "[volumes]", "[files]"];
            let mut is_free = false;
            let keys = Vec::from_iter(lines.iter().enumerate().filter_map(|(at, line)| {
                if line.starts_with('[') {
                    is_free = free.iter().any(|table| line.starts_with(table));
                }
                let (key, _) = line.split_once(" = ").filter(|_| !is_free && !line.starts_with('#'))?;
                Some((at, key.to_owned()))
            }));
            let (at, key) = index.get(&keys);
            // That is another key.
            prop_assume!(format!("{key}{letter}") != "workers");
            lines[*at].insert_str(key.len(), &letter);
            let error = Settings::parse(&lines.join("\n")).unwrap_err();
            prop_assert_eq!(error.line, at + 1);
            prop_assert!(error.message.ends_with(&format!("did you mean `{key}`?")), "{}", error);
        }
    }
}
