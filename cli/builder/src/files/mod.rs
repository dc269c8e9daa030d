//! Chooses the files of an image: an adapter's project, and the directories of `[files]` and `[static]`. See docs/reference/euston-toml.md.
//!
//! `walk` lists a directory, `exclusions` says what an image never has, and `patterns` reads the ignore file. That file does not
//! apply to the output of the build, which `generated` records. `selection` combines them.

mod exclusions;
pub(crate) mod generated;
mod patterns;
mod released;
mod selection;
#[cfg(test)]
mod tests;
mod walk;

use std::path::PathBuf;

pub use self::selection::{Listing, Selection};
pub use self::walk::{Entry, Lister, file_names, is_hidden};

/// Entries that a message names.
const NAMED_MAX: usize = 8;

fn named(paths: &[PathBuf]) -> String {
    let first = paths.iter().take(NAMED_MAX);
    let list = Vec::from_iter(first.map(|path| format!("{path:?}"))).join(", ");
    match paths.len().saturating_sub(NAMED_MAX) {
        0 => list,
        more => format!("{list} and {more} more"),
    }
}

/// Reads the input as a `.dockerignore`; see docs/internals/fuzzing.md.
///
/// # Panics
/// If the last pattern that matches does not decide.
#[cfg(any(test, feature = "fuzzing"))]
pub fn fuzz_ignore_file(data: &[u8]) {
    let text = format!("{}\n!a/b\nc", String::from_utf8_lossy(data));
    if let Ok(rules) = patterns::Docker::parse(&text) {
        let excludes = |path: &str| rules.excluding(path.as_ref()).is_some();
        assert!(!excludes("a/b/x") && excludes("c/x"));
    }
}
