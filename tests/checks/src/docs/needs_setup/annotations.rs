//! docs/reference/annotations.md has a row for each `euston.dev/` key of the product, and for no other.

use std::collections::BTreeSet;

use euston_checks::repository::read;

use super::tracked_files;

const DOMAIN: &str = "euston.dev/";
const PRODUCT: [&str; 4] = ["cli/", "control/", "node/", "raft-store/"];

/// The keys in `text`, with their subdomains.
fn keys(text: &str) -> impl Iterator<Item = String> {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '-';
    text.match_indices(DOMAIN).filter_map(move |(at, _)| {
        let subdomain = text[..at].rsplit(|c| is_separator(c) && c != '.').next()?;
        let name = text[at + DOMAIN.len()..].split(is_separator).next()?;
        (!name.is_empty()).then(|| format!("{subdomain}{DOMAIN}{name}"))
    })
}

#[test]
fn the_reference_has_exactly_the_keys_of_the_source() {
    let files = tracked_files();
    let mut used = BTreeSet::new();
    for file in files {
        if file.ends_with(".rs") && PRODUCT.iter().any(|top| file.starts_with(top)) {
            used.extend(keys(&read(&file)));
        }
    }
    assert!(used.contains("euston.dev/scale-to-zero"), "{used:?}");

    let page = read("docs/reference/annotations.md");
    let first_cells = page
        .lines()
        .filter_map(|line| line.strip_prefix('|')?.split('|').next());
    let documented: BTreeSet<_> = first_cells.flat_map(keys).collect();

    let undocumented: Vec<_> = used.difference(&documented).collect();
    let unused: Vec<_> = documented.difference(&used).collect();
    assert!(
        undocumented.is_empty() && unused.is_empty(),
        "no row in docs/reference/annotations.md: {undocumented:?}; not in the source: {unused:?}"
    );
}
