//! Records the commit of a release build.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if let Some(commit) = is_release.then(commit).flatten() {
        println!("cargo::rustc-env=EUSTON_COMMIT={commit}");
    }
}

/// The checked-out commit, unless the sources are no Git checkout or the caller has set `EUSTON_COMMIT`.
fn commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=EUSTON_COMMIT");
    if env::var_os("EUSTON_COMMIT").is_some() || !Path::new("../.git").exists() {
        return None;
    }
    let git = |arguments: &[&str]| {
        let output = Command::new("git")
            .arg("rev-parse")
            .args(arguments)
            .output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let log = git(&["--git-path", "logs/HEAD"])?;
    if Path::new(&log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    git(&["--short=8", "HEAD"])
}
