//! Queries cargo about a workspace, without compiling.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct Metadata {
    pub packages: Vec<Package>,
    pub workspace_root: PathBuf,
}

#[derive(Deserialize)]
pub struct Package {
    pub name: String,
    pub manifest_path: PathBuf,
    pub targets: Vec<Target>,
    #[cfg(test)]
    pub dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
pub struct Target {
    pub name: String,
    pub kind: Vec<String>,
    pub src_path: PathBuf,
}

#[cfg(test)]
#[derive(Deserialize)]
pub struct Dependency {
    pub name: String,
    pub rename: Option<String>,
    /// Set for the workspace's own crates.
    pub path: Option<PathBuf>,
    /// `dev`, `build`, or `None` for a normal dependency.
    pub kind: Option<String>,
}

/// Runs cargo in `root` with arguments separated by spaces, and returns its output.
pub fn run(root: &Path, arguments: &str) -> Result<String> {
    let output = Command::new(env!("CARGO"))
        .args(arguments.split(' '))
        .current_dir(root)
        .output()
        .with_context(|| format!("running cargo in {}", root.display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cargo {arguments}: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}

/// The members of the workspace in `root`.
pub fn metadata(root: &Path) -> Result<Metadata> {
    let json = run(root, "metadata --no-deps --format-version 1")?;
    Ok(serde_json::from_str(&json)?)
}
