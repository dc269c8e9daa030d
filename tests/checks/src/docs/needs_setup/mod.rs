//! The checks that need git.

mod annotations;
mod examples;
mod links;

use std::process::Command;

use euston_checks::repository::root;

/// The files that git tracks, except those deleted from the working tree.
fn tracked_files() -> Vec<String> {
    let output = Command::new("git")
        .args(["ls-files", "-z"])
        .current_dir(root())
        .output()
        .expect("this check needs git");
    assert!(
        !output.stdout.is_empty(),
        "this check needs a git checkout: {output:?}"
    );
    let list = String::from_utf8(output.stdout).unwrap();
    let present = list
        .split_terminator('\0')
        .filter(|file| root().join(file).exists());
    present.map(str::to_owned).collect()
}
