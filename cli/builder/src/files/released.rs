//! The part of `.dockerignore` that applies in process mode without `ignore-file = true`. No I/O.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use euston_project::Adapter;

use super::patterns::Docker;
use crate::tree::{extension, file_name, parent};

const OUTPUT: [&str; 7] = [
    "dist",
    "build",
    "out",
    "public",
    "static",
    "assets",
    "generated",
];

/// The source files that `rules` exclude, such as the settings for development. Others stay, because a Dockerfile often generates them.
/// `None` if the rules do not apply, because they exclude a Python entry.
pub(super) fn excluded<'a>(
    adapter: Adapter,
    rules: &Docker,
    entry: &Path,
    files: impl Iterator<Item = &'a Path>,
) -> Option<BTreeSet<PathBuf>> {
    let of_entry = rules.excluding(entry);
    let is_source = |path: &str| match adapter {
        Adapter::Python => extension(path) == "py",
        _ => is_module(path),
    };
    let excluded = files.filter(|path| {
        is_source(&path.to_string_lossy())
            && rules
                .excluding(path)
                .is_some_and(|rule| Some(rule) != of_entry)
    });
    (adapter != Adapter::Python || of_entry.is_none())
        .then(|| excluded.map(Path::to_owned).collect())
}

fn is_module(path: &str) -> bool {
    let (name, end) = (file_name(path), extension(path));
    let is_output = |directory: &str| OUTPUT.contains(&directory) || directory.starts_with('.');
    let is_settings =
        name == "package.json" || name.starts_with("tsconfig") || name.starts_with("jsconfig");
    (matches!(
        end,
        "js" | "cjs" | "mjs" | "ts" | "cts" | "mts" | "jsx" | "tsx"
    ) || end == "json" && !is_settings)
        && !parent(path).split('/').any(is_output)
}
