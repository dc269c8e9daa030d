//! The manual's examples are tested.

use euston_checks::markdown::Page;
use euston_checks::repository::read;

use super::tracked_files;

/// Installing needs packages and root. `tests/e2e/packaging.rs` covers its commands, and runs the tutorial.
const TESTED_WITH_THE_PACKAGES: [&str; 2] = ["guides/install", "guides/tutorial"];

/// The first line of `excerpt` that does not follow the earlier ones in `source`. A line with `...` stands for a gap.
fn first_missing<'a>(excerpt: &'a str, source: &str) -> Option<&'a str> {
    let is_gap = |line: &str| line.trim_start_matches(['/', '#', ' ']).starts_with("...");
    let mut source = source.lines().map(str::trim);
    let lines = excerpt.lines().map(str::trim);
    lines
        .filter(|line| !line.is_empty() && !is_gap(line))
        .find(|line| !source.any(|other| other == *line))
}

#[test]
fn an_excerpt_may_have_gaps_but_no_other_order() {
    let source = "a\n  b\nc\n";
    assert_eq!(first_missing("a\n// ...\n\nc", source), None);
    assert_eq!(first_missing("b\na", source), Some("a"));
}

#[test]
fn every_excerpt_is_in_its_source() {
    let mut excerpts = 0;
    for page in tracked_files().iter().filter(|file| file.ends_with(".md")) {
        for block in Page::parse(&read(page)).blocks {
            let mut notes = block.notes.iter();
            if let Some(file) = notes.find_map(|note| note.strip_prefix("excerpt: ")) {
                let missing = first_missing(&block.text, &read(file));
                assert_eq!(missing, None, "{page} quotes {file}");
                excerpts += 1;
            }
        }
    }
    assert!(excerpts > 0);
}

#[test]
fn a_test_follows_every_guide() {
    let (tests, files) = (read("tests/e2e/docs/mod.rs"), tracked_files());
    let pages = files
        .iter()
        .filter_map(|file| file.strip_prefix("docs/")?.strip_suffix(".md"));
    let untested = pages.filter(|page| {
        page.starts_with("guides/")
            && !TESTED_WITH_THE_PACKAGES.contains(page)
            && !tests.contains(&format!("{page:?}"))
    });
    assert_eq!(untested.collect::<Vec<_>>(), [""; 0]);
}
