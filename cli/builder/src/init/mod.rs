//! Writes the `euston.toml` of an existing project.
//!
//! `tree` reads the project's files. The other steps have no I/O: each language finds its handler, `site` finds static files,
//! `launch` reads the Procfile and the Dockerfile, `takeover` turns what they do into a `draft` or a warning, and `plan` combines them.
//! For Python, the build's resolver then checks the packages.

mod application;
mod commands;
mod copies;
mod draft;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod plan;
mod process;
mod service;
mod steps;
mod takeover;
#[cfg(test)]
mod tests;
mod variables;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use euston_machine::text_file;
use euston_project::Adapter;
use serde::Serialize;

use self::plan::Plan;
use crate::files::Selection;
use crate::project::{self, File, Project};
use crate::python::detect::needs_handler_mode;
use crate::python::resolver;
use crate::tree::Tree;

const IGNORE_FILE: &str = "\nignore-file = true\n";
const INSTALL: &str = "\n[packages]\ninstall = \"project\"\n";

/// What [`run`] found and did.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Outcome {
    /// The path of `euston.toml`.
    pub file: PathBuf,
    /// False if the file existed.
    pub created: bool,
    /// What was recognised.
    pub kinds: Vec<&'static str>,
    /// What will not work, and what to change.
    pub warnings: Vec<String>,
}

/// Writes the file unless it exists, and installs the project's adapter.
///
/// # Errors
/// If the project is of no known kind, its `euston.toml` is invalid, or a file cannot be written.
pub fn run(directory: &Path) -> anyhow::Result<Outcome> {
    let path = project::file_of(directory).filter(|_| directory.is_dir());
    let path = path.with_context(|| {
        format!(
            "{} is not a directory; `euston new` creates a project",
            directory.display()
        )
    })?;
    if let Some(text) = text_file::read_optional(&path)? {
        install_adapter(directory, &text).with_context(|| path.display().to_string())?;
        return Ok(Outcome {
            file: path,
            ..Outcome::default()
        });
    }
    let absolute = directory.canonicalize()?;
    let name = absolute.file_name().unwrap_or_default().to_string_lossy();
    let tree = Tree::read(directory)?;
    let Plan {
        kinds,
        mut text,
        mut warnings,
        copied,
    } = Plan::new(&tree, &name)?;
    install_adapter(directory, &text)?;
    let file = File::parse(&text)?;
    if file.adapter == Some(Adapter::Python) {
        let report = resolver::check(directory, &file.packages.extras, needs_handler_mode(&tree));
        warnings.extend(report.warnings);
        if !report.compile.is_empty() {
            let lines = format!("{INSTALL}compile = {}\n", serde_json::json!(report.compile));
            text = text.replacen(INSTALL, &lines, 1);
        }
    }
    fs::File::create_new(&path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("cannot create {}", path.display()))?;
    let kept = ignored(directory, copied);
    if !kept.is_empty() {
        let lines = format!("{IGNORE_FILE}keep = {}\n", serde_json::json!(kept));
        fs::write(&path, text.replacen(IGNORE_FILE, &lines, 1))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(Outcome {
        file: path,
        created: true,
        kinds,
        warnings,
    })
}

/// The `copied` paths that Git ignores. Docker does not read its file, so the Dockerfile's image has them.
fn ignored(directory: &Path, mut copied: Vec<String>) -> Vec<String> {
    copied.retain(|path| !path.is_empty() && !path.contains(['*', '?']));
    let project = Project::find(directory)
        .ok()
        .flatten()
        .filter(|_| !copied.is_empty());
    // The first deployment reports files that cannot be listed.
    let listing = project.and_then(|project| Selection::of(&project).project().ok());
    let excluded = listing.map(|listing| listing.excluded).unwrap_or_default();
    let by_git = Vec::from_iter(
        excluded
            .iter()
            .filter(|(_, why)| why.starts_with(".gitignore")),
    );
    copied.retain(|path| {
        by_git
            .iter()
            .any(|(above, _)| Path::new(path).starts_with(above))
    });
    copied
}

/// Editors and unit tests need the adapter before the first build.
fn install_adapter(directory: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(adapter) = File::parse(text)?.adapter {
        crate::adapter::install(directory, adapter)?;
    }
    Ok(())
}
