//! Where the Go programs of a stage are.

use std::collections::BTreeMap;
use std::path::Path;

use super::Entry;
use super::go_build::{GoBuild, GoProgram};
use super::start::file_name;
use super::wildcard;
use super::words::UNKNOWN;
use crate::image::resolve;

/// A stage keeps no further programs, which bounds its memory.
pub(super) const PROGRAMS_MAX: usize = 32;

type Entries = BTreeMap<String, Entry>;

/// The programs of a command that runs in `working_dir`. `origin` maps a path of the stage to the context.
pub(super) fn built(
    (line, build): (usize, &GoBuild),
    working_dir: &str,
    entries: &Entries,
    origin: impl Fn(&str) -> Option<String>,
) -> Vec<GoProgram> {
    let below = build.directory.as_deref().unwrap_or(".");
    let directory = resolve(working_dir, below);
    let mut programs = Vec::new();
    for word in &build.packages {
        let is_files = word.ends_with(".go") || word.ends_with('*');
        let path = match is_files || word.ends_with("...") {
            true => word.rsplit_once('/').map_or(".", |(parent, _)| parent),
            false => word,
        };
        // Without a copy, the context is mounted. An import path ends in the package's directory.
        let suffixes = path.match_indices('/').map(|(at, _)| &path[at + 1..]);
        let candidates = [path].into_iter().chain(suffixes);
        let candidates = candidates.map(|path| resolve(&resolve("/", below), path)[1..].to_owned());
        let found = (origin(&resolve(&directory, path))
            .into_iter()
            .chain(candidates))
        .find(|path| entries.get(path) == Some(&Entry::Directory));
        let packages = match found {
            Some(root) if word.ends_with("...") => mains_below(&root, entries),
            found => Vec::from_iter(found),
        };
        for package in packages {
            let name = match word.strip_suffix(".go") {
                Some(file) => file_name(file),
                None => file_name(&package),
            };
            // The name of the root's program is that of its module.
            let in_directory = |path: &str| (!name.is_empty()).then(|| resolve(path, name));
            let path = match &build.output {
                Some(path) if path.contains(UNKNOWN) => None,
                Some(path) if path.ends_with('/') || word.ends_with("...") => {
                    in_directory(&resolve(&directory, path))
                }
                Some(path) => Some(resolve(&directory, path)),
                None => in_directory(&directory),
            };
            programs.push(GoProgram {
                line,
                package,
                path,
                flags: build.flags.clone(),
                unknown: build.unknown.clone(),
            });
        }
        if programs.len() >= PROGRAMS_MAX {
            break;
        }
    }
    programs
}

fn mains_below(root: &str, entries: &Entries) -> Vec<String> {
    let files = entries.keys().filter(|path| file_name(path) == "main.go");
    let directories = files.filter_map(|path| Path::new(path).parent()?.to_str());
    let inside = directories.filter(|path| Path::new(path).starts_with(root));
    inside.take(PROGRAMS_MAX).map(str::to_owned).collect()
}

/// The program after a copy of `source` to `target`, unless the copy leaves it out. Both paths are absolute.
pub(super) fn copied(
    program: &GoProgram,
    source: &str,
    (target, is_directory): (&str, bool),
) -> Option<GoProgram> {
    let from = program.path.as_deref()?;
    let is_match = wildcard::is_pattern(source)
        && wildcard::select(source, [from.to_owned()].into_iter()).is_some();
    let path = match Path::new(from).strip_prefix(source).ok() {
        Some(rest) if rest != Path::new("") => resolve(target, rest.to_str()?),
        None if !is_match => return None,
        _ if is_directory => resolve(target, file_name(from)),
        _ => target.to_owned(),
    };
    Some(GoProgram {
        path: Some(path),
        ..program.clone()
    })
}
