//! `euston init`: writes the `euston.toml` of an existing project. See docs/guides/languages.md.

use std::path::PathBuf;

use euston_builder::init;

use crate::common::output::{self, Format};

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
    let outcome = init::run(&args.directory)?;
    if format == Format::Json {
        return output::json(&outcome);
    }
    let (path, warnings) = (outcome.file.display(), &outcome.warnings);
    if !outcome.created {
        return output::text(&format!("{path} exists, and is unchanged\n"));
    }
    output::text(&format!(
        "Created {path} for {}\n",
        outcome.kinds.join(" and ")
    ))?;
    output::warnings(warnings);
    let next = if warnings.is_empty() {
        "Run it"
    } else {
        "After these changes, run it"
    };
    output::text(&format!(
        "{next} with `euston deploy`, in that file's directory\n"
    ))
}
