//! Compares the public Rust API with that of the last release.
//!
//! A [`Listing`] states facts about each public path, such as a method's signature or that an enum has no further variants.
//! A change is compatible if every released fact still holds. Types are named by their released paths, so moving one behind a
//! re-export or an alias changes no fact.
//!
//! `#[doc(hidden)]` does not exempt an item, because the aliases that keep released names are hidden. Only hidden crates and hidden
//! modules named `internal` are left out, except for the types that a listed item exposes.
//!
//! The sources are parsed, not compiled. The check therefore misses auto traits such as `Send`, dyn compatibility, the output of
//! macros and changes within dependencies. It rejects some compatible spellings: a renamed generic parameter, `impl Future` for
//! `async`, or another path to an external type.

mod facts;
mod index;
mod listing;
mod names;
#[cfg(test)]
mod tests;

use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::cargo;
use index::Index;
use listing::Listing;

/// The listing of the last release, relative to the repository.
pub const RELEASED: &str = "tests/compat/released-api.txt";

/// Returns the API of the workspace in `sources`, or fails if it breaks the listing in the file `released`.
pub fn check(sources: &Path, released: &Path) -> Result<Listing> {
    let released = Listing::parse(&read(released)?);
    let metadata = cargo::metadata(sources)?;
    let tests = metadata.workspace_root.join("tests");
    let mut index = Index::default();
    for target in metadata
        .packages
        .iter()
        .filter(|package| !package.manifest_path.starts_with(&tests))
        .flat_map(|package| &package.targets)
    {
        if target.kind == ["lib"] {
            index.add_crate(&target.name, &read(&target.src_path)?, &target.src_path)?;
        }
    }
    successor(&index, &released)
}

/// The listing that may replace `released`: one in which every released fact still holds.
fn successor(index: &Index, released: &Listing) -> Result<Listing> {
    let current = facts::list(index, released);
    let breaks = released.breaks(&current);
    ensure!(
        breaks.is_empty(),
        "released items have changed:\n\n{}\n\nRestore them. Keep a re-export or a deprecated alias for an item that moves. If a \
         type needs more, add a #[non_exhaustive] successor, and convert the released type in the crate's compat.rs.",
        breaks.join("\n")
    );
    Ok(current)
}

/// Replaces the listing in the file `released`, unless that would hide a break.
pub fn record(sources: &Path, released: &Path) -> Result<()> {
    Ok(std::fs::write(
        released,
        check(sources, released)?.to_string(),
    )?)
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}
