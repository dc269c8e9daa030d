//! Expands a component's `files` and `exclude_files`.

use std::collections::{BTreeMap, BTreeSet};

use glob::Pattern;

use super::directory::Directory;
use super::manifest::{Component, Mount};
use crate::content::guest_path;
use crate::error::{Context, Result, fail};

const GLOB_CHARS: [char; 3] = ['*', '?', '['];
/// Matching recurses at each wildcard.
const PATTERN_BYTES_MAX: usize = 512;
/// Every file is tested against every exclusion.
const EXCLUSIONS_MAX: usize = 256;

/// Maps guest paths to project paths. A later mount overrides an earlier one.
pub(super) fn expand(
    directory: &mut Directory,
    component: &Component,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, String>> {
    if component.exclude_files.len() > EXCLUSIONS_MAX {
        fail!("exclude_files has more than {EXCLUSIONS_MAX} patterns");
    }
    let excluded = component.exclude_files.iter().map(|text| pattern(text));
    let excluded = excluded.collect::<Result<Vec<_>>>()?;
    let mut files = BTreeMap::new();
    for mount in &component.files {
        let (source, destination) = match mount {
            Mount::Pattern(path) => (path, path),
            Mount::Placement {
                source,
                destination,
            } => (source, destination),
        };
        let source = if source.is_empty() { "." } else { source };
        let (from, to, names) = match directory.find(source)? {
            Some(path) if path.is_dir() => (
                source,
                destination.as_str(),
                directory.list(source, usize::MAX)?,
            ),
            // As in Spin, exclusions do not apply to a file that is listed by name.
            Some(_) => {
                files.insert(guest_path(destination)?, source.to_owned());
                continue;
            }
            None if matches!(mount, Mount::Pattern(_)) && source.contains(GLOB_CHARS) => {
                let (prefix, names) = glob(directory, source)?;
                (prefix, prefix, names)
            }
            None => fail!("{source:?} does not exist"),
        };
        if names.is_empty() {
            warnings.push(format!("{source:?} matches no files"));
        }
        for name in names {
            let path = format!("{from}/{name}");
            let clean = clean(&path);
            if !excluded.iter().any(|pattern| pattern.matches(&clean)) {
                files.insert(guest_path(&format!("{to}/{name}"))?, path);
            }
        }
    }
    Ok(files)
}

/// The directory before the first wildcard, and the matching files relative to it.
fn glob<'a>(directory: &mut Directory, text: &'a str) -> Result<(&'a str, Vec<String>)> {
    let literal = text.split(GLOB_CHARS).next().unwrap_or_default();
    let (prefix, rest) = literal
        .rfind('/')
        .map_or((".", text), |slash| text.split_at(slash + 1));
    let segments = pattern(rest)?
        .as_str()
        .split('/')
        .map(pattern)
        .collect::<Result<Vec<_>>>()?;
    let levels = if rest.contains("**") {
        usize::MAX
    } else {
        segments.len()
    };

    let mut names = directory.list(prefix, levels)?;
    names.retain(|name| matches(&segments, name));
    Ok((prefix, names))
}

/// Matches segment by segment: `require_literal_separator` makes the `glob` crate take exponential time.
fn matches(segments: &[Pattern], path: &str) -> bool {
    let names: Vec<_> = path.split('/').collect();
    // How many names the segments so far can have consumed.
    let mut consumed = BTreeSet::from([0]);
    for segment in segments {
        consumed = match consumed.first() {
            None => return false,
            Some(&fewest) if segment.as_str() == "**" => (fewest..=names.len()).collect(),
            Some(_) => (consumed.iter())
                .filter(|&&index| names.get(index).is_some_and(|name| segment.matches(name)))
                .map(|index| index + 1)
                .collect(),
        };
    }
    consumed.contains(&names.len())
}

fn pattern(text: &str) -> Result<Pattern> {
    if text.len() > PATTERN_BYTES_MAX {
        fail!("a pattern is longer than {PATTERN_BYTES_MAX} bytes");
    }
    Pattern::new(&clean(text)).at(format_args!("pattern {text:?}"))
}

/// Drops empty and `.` segments, so that an exclusion applies however the path is spelled.
fn clean(path: &str) -> String {
    let segments = path
        .split('/')
        .filter(|segment| !matches!(*segment, "" | "."));
    segments.collect::<Vec<_>>().join("/")
}
