//! Lists the files of the adapters. For release builds, also records the commit.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};

/// Directories of an adapter that projects do not get.
const NOT_EMBEDDED: [&str; 3] = ["tests", "__pycache__", "node_modules"];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    list_adapters()?;
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if let Some(commit) = is_release.then(commit).flatten() {
        println!("cargo::rustc-env=EUSTON_COMMIT={commit}");
    }
    Ok(())
}

/// Writes the table that src/adapter.rs includes.
fn list_adapters() -> io::Result<()> {
    println!("cargo::rerun-if-changed=adapters");
    let (mut rows, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(Path::new("adapters").join(&dir))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || NOT_EMBEDDED.contains(&&*name) {
                continue;
            }
            let path = dir.join(name);
            if entry.file_type()?.is_dir() {
                pending.push(path);
            } else if dir != Path::new("") {
                let source =
                    format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/adapters/", {path:?})"#);
                rows.push(format!("({path:?}, include_bytes!({source})),\n"));
            }
        }
    }
    rows.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    std::fs::write(out.join("adapters.rs"), format!("&[\n{}]", rows.concat()))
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
