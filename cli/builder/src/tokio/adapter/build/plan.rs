//! Decides what a binary's dependencies need next.

use std::collections::BTreeSet;

use crate::crates::{SUPPORTED, Series, UNSUPPORTED};
use crate::error::{Error, Result};
use crate::version::{Package, Version};

#[derive(Debug)]
pub enum Step<'a> {
    /// In the private lock file.
    Update(&'a Package, Version),
    /// The same for a release after the tested one, unless the project requires it.
    Lower(&'a Package, Version),
    Edit(Vec<(&'a Package, &'static Series)>),
    Build,
}

/// `is_pinned` holds for the versions that the project locks or requires, which are never lowered.
pub fn next<'a>(
    packages: &'a BTreeSet<Package>,
    is_pinned: impl Fn(&Package) -> bool,
    is_copy: impl Fn(&Package) -> bool,
) -> Result<Step<'a>> {
    let mut edits = Vec::new();
    for series in SUPPORTED {
        for package in packages
            .iter()
            .filter(|one| contains(series, one) && !is_copy(one))
        {
            let is_edited = !series.edits.is_empty();
            match package.source {
                Some(_) if is_edited => return Err(Error::Source(package.clone())),
                Some(_) => {}
                None if is_untested(series, package) && !is_pinned(package) => {
                    return Ok(Step::Lower(package, series.tested));
                }
                None if package.version < series.oldest => {
                    return Ok(Step::Update(package, series.tested));
                }
                None => edits.extend(is_edited.then_some((package, series))),
            }
        }
    }
    // Updates and edits change the graph, so only the final one is checked.
    if !edits.is_empty() {
        return Ok(Step::Edit(edits));
    }
    packages
        .iter()
        .filter(|one| one.source.is_none())
        .try_for_each(check)?;
    Ok(Step::Build)
}

fn contains(series: &Series, package: &Package) -> bool {
    series.name == package.name && series.tested.is_compatible(package.version)
}

fn is_untested(series: &Series, package: &Package) -> bool {
    contains(series, package) && !series.edits.is_empty() && package.version.1 > series.tested.1
}

/// A note for each edited package of a later minor release than the tested one.
pub fn untested(edited: &BTreeSet<Package>) -> Vec<String> {
    let note = |package: &Package| {
        let Package { name, version, .. } = package;
        let tested = SUPPORTED
            .iter()
            .find(|series| is_untested(series, package))?
            .tested;
        Some(format!(
            "{name} {version} is untested, but the build's edits apply to it. If it fails, run `cargo update {name}@{version} --precise {tested}`"
        ))
    };
    edited.iter().filter_map(note).collect()
}

fn check(package: &Package) -> Result<()> {
    if let Some((_, remedy)) = UNSUPPORTED.iter().find(|(name, _)| *name == package.name) {
        let name = package.name.clone();
        return Err(Error::Unsupported { name, remedy });
    }
    let mut known = SUPPORTED
        .iter()
        .filter(|series| series.name == package.name);
    let Some(newest) = known.clone().next() else {
        return Ok(());
    };
    let needs_nothing = known.clone().all(|series| series.edits.is_empty())
        || (newest.edits.is_empty() && package.version > newest.tested);
    match needs_nothing || known.any(|series| contains(series, package)) {
        true => Ok(()),
        false => Err(unsupported_version(package, newest.tested)),
    }
}

pub fn unsupported_version(package: &Package, supported: Version) -> Error {
    let package = package.clone();
    Error::Version { package, supported }
}

/// The packages that replace those of the project's lock file.
pub fn differences(own: &[(&str, Version)], private: &[(&str, Version)]) -> Vec<String> {
    let changed = private.iter().filter(|package| !own.contains(package));
    let changed = changed.filter(|(name, _)| {
        own.iter()
            .any(|old| old.0 == *name && !private.contains(old))
    });
    changed
        .map(|(name, version)| format!("{name} {version}"))
        .collect()
}
