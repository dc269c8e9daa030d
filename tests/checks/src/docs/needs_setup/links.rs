//! Links and paths in Markdown files lead to tracked files.

use std::collections::BTreeMap;

use euston_checks::markdown::Page;
use euston_checks::repository::read;

use super::tracked_files;

/// Built by `wasm-examples/build.sh`, and so not tracked.
const BUILT_GUESTS: &str = "wasm-examples/dist";
const INDEX: &str = "docs/README.md";

fn pages(files: &[String]) -> BTreeMap<&str, Page> {
    let markdown = files.iter().filter(|file| file.ends_with(".md"));
    markdown
        .map(|file| (file.as_str(), Page::parse(&read(file))))
        .collect()
}

/// Whether `path` is a tracked file, or a directory that contains one.
fn exists(files: &[String], path: &str) -> bool {
    let directory = format!("{}/", path.trim_end_matches('/'));
    files
        .iter()
        .any(|file| file == path || file.starts_with(&directory))
}

/// The repository path and the anchor of a link on the page `from`. `None` for a URL.
fn resolve<'a>(from: &str, link: &'a str) -> Option<(String, Option<&'a str>)> {
    if link.contains("://") || link.starts_with("mailto:") {
        return None;
    }
    let (path, anchor) = match link.split_once('#') {
        Some((path, anchor)) => (path, Some(anchor)),
        None => (link, None),
    };
    let mut parts: Vec<_> = from.split('/').collect();
    if !path.is_empty() {
        parts.pop();
        for part in path.split('/') {
            if part == ".." && parts.last().is_some_and(|last| *last != "..") {
                parts.pop();
            } else if part != "." {
                parts.push(part);
            }
        }
    }
    Some((parts.join("/"), anchor))
}

#[test]
fn every_relative_link_and_anchor_resolves() {
    let files = tracked_files();
    let pages = pages(&files);
    let mut broken = Vec::new();
    for (name, page) in &pages {
        for link in &page.links {
            let resolves = match resolve(name, link) {
                None => true,
                Some((path, None)) => exists(&files, &path),
                Some((path, Some(anchor))) => pages
                    .get(path.as_str())
                    .is_some_and(|target| target.anchors.iter().any(|known| known == anchor)),
            };
            if !resolves {
                broken.push(format!("{name}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn the_index_links_to_every_page() {
    let files = tracked_files();
    let index = Page::parse(&read(INDEX));
    let linked: Vec<_> = index
        .links
        .iter()
        .filter_map(|link| Some(resolve(INDEX, link)?.0))
        .collect();
    let unlinked: Vec<_> = files
        .iter()
        .filter(|file| file.starts_with("docs/") && file.ends_with(".md"))
        .filter(|file| file.as_str() != INDEX && !linked.contains(file))
        .collect();
    assert!(unlinked.is_empty(), "not in {INDEX}: {unlinked:#?}");
}

/// Whether a word is acceptable: it is not a repository path, or it names one that exists.
///
/// A word that starts with a top-level directory must exist as written. Any other name of a Rust file must be the end
/// of a tracked path.
fn is_valid_path(files: &[String], word: &str) -> bool {
    let is_pattern = word.contains(['*', '{', '$']) || word.contains("NAME");
    if is_pattern || word.starts_with(BUILT_GUESTS) {
        return true;
    }
    let is_rooted = word
        .split_once('/')
        .is_some_and(|(top, _)| !top.is_empty() && exists(files, top));
    if is_rooted {
        return exists(files, word);
    }
    let suffix = format!("/{word}");
    !word.ends_with(".rs") || files.iter().any(|file| file.ends_with(&suffix))
}

#[test]
fn every_repository_path_in_code_exists() {
    let files = tracked_files();
    let mut missing = Vec::new();
    for (name, page) in pages(&files) {
        let shell = page.blocks.iter().filter(|block| block.language == "sh");
        let commands = shell.flat_map(|block| block.text.lines());
        // Only first words: an argument such as `node/w1` names an object.
        for code in page.spans.iter().map(String::as_str).chain(commands) {
            let word = code.split_whitespace().next().unwrap_or_default();
            if !is_valid_path(&files, word) {
                missing.push(format!("{name}: {word}"));
            }
        }
    }
    assert!(missing.is_empty(), "paths that do not exist: {missing:#?}");
}
