//! `euston init`: writes the `euston.toml` of an existing project. See docs/guides/languages.md.
//!
//! `tree` reads the project's files. The other modules have no I/O: one for each language finds the handler, `site` finds
//! static files, and `plan` combines them.

mod handler;
mod javascript;
mod plan;
mod python;
mod rust;
mod site;
#[cfg(test)]
mod tests;
mod tree;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use euston_machine::text_file;
use serde_json::json;

use self::plan::Plan;
use self::tree::Tree;
use crate::output::{self, Format};
use crate::project::{self, File};

#[derive(clap::Args, Debug)]
pub(crate) struct InitArgs {
    /// Directory of the project
    #[arg(default_value = ".", value_name = "DIR")]
    directory: PathBuf,
}

/// Runs the command. What will not work is only a warning.
///
/// # Errors
/// If the project is of no known kind, its `euston.toml` is invalid, or a file cannot be written.
pub(crate) fn run(args: &InitArgs, format: Format) -> anyhow::Result<()> {
    let directory = &args.directory;
    let path = project::file_of(directory).filter(|_| directory.is_dir());
    let path = path.with_context(|| {
        format!(
            "{} is not a directory; `euston new` creates a project",
            directory.display()
        )
    })?;
    if let Some(text) = text_file::read_optional(&path)? {
        install_adapter(directory, &text).with_context(|| path.display().to_string())?;
        return match format {
            Format::Json => {
                output::json(&json!({"file": path, "created": false, "kinds": [], "warnings": []}))
            }
            Format::Text => output::text(&format!("{} exists, and is unchanged\n", path.display())),
        };
    }
    let absolute = directory.canonicalize()?;
    let name = absolute.file_name().unwrap_or_default().to_string_lossy();
    let Plan {
        kinds,
        text,
        warnings,
    } = Plan::new(&Tree::read(directory)?, &name)?;
    install_adapter(directory, &text)?;
    fs::File::create_new(&path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("cannot create {}", path.display()))?;
    if format == Format::Json {
        return output::json(
            &json!({"file": path, "created": true, "kinds": kinds, "warnings": warnings}),
        );
    }
    output::text(&format!(
        "Created {} for {}\n",
        path.display(),
        kinds.join(" and ")
    ))?;
    output::warnings(&warnings);
    let next = if warnings.is_empty() {
        "Run it"
    } else {
        "After these changes, run it"
    };
    output::text(&format!(
        "{next} with `euston deploy`, in that file's directory\n"
    ))
}

/// Editors and unit tests need the adapter before the first build.
fn install_adapter(directory: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(adapter) = File::parse(text)?.adapter {
        crate::adapter::install(directory, adapter)?;
    }
    Ok(())
}
