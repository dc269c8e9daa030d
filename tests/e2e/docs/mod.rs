//! The manual agrees with the repository and with the binary.

mod annotations;
mod examples;
mod links;
pub mod markdown;
mod quick_start;

use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Reads a file by its path in the repository.
fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The files that git tracks, or `None` after reporting that this is not a git checkout.
fn tracked_files() -> Option<Vec<String>> {
    let output = Command::new("git")
        .args(["ls-files", "-z"])
        .current_dir(root())
        .output();
    match output {
        Ok(output) if output.status.success() && !output.stdout.is_empty() => {
            let list = String::from_utf8(output.stdout).unwrap();
            Some(list.split_terminator('\0').map(str::to_owned).collect())
        }
        other => {
            test_support::missing(&format!("a git checkout: {other:?}"));
            None
        }
    }
}
