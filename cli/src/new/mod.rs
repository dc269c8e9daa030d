//! `euston new`: a project from a template. See docs/guides/languages.md.

mod template;
mod toolchain;

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, bail};
use euston_api::names;
use serde_json::json;

use self::template::Template;
use crate::adapter;
use crate::output::{self, Format};
use crate::project::Project;

#[derive(clap::Args, Debug)]
pub(crate) struct NewArgs {
    /// Name of the application and of its directory
    #[arg(value_parser = name)]
    name: String,
    /// Language of the project
    #[arg(short, long)]
    template: Template,
}

fn name(text: &str) -> Result<String, String> {
    let problem = names::dns1035_label(text).into_iter().next();
    problem.map_or_else(|| Ok(text.to_owned()), Err)
}

/// Runs the command. A missing toolchain is only a warning.
///
/// # Errors
/// If one of the files exists or cannot be written.
pub(crate) async fn run(args: &NewArgs, format: Format) -> anyhow::Result<()> {
    let NewArgs { name, template } = args;
    let files = template.files(name);
    write(Path::new(name), &files)?;
    if let Some(adapter) = Project::find(Path::new(name))?.and_then(|one| one.file.adapter) {
        adapter::install(Path::new(name), adapter)?;
    }
    let missing = toolchain::missing(*template).await;
    let paths: Vec<_> = files.iter().map(|(path, _)| *path).collect();
    if format == Format::Json {
        return output::json(&json!({"name": name, "files": paths, "missing": missing}));
    }
    output::text(&format!("Created {name}/ with {}\n", paths.join(", ")))?;
    for toolchain::Missing { tool, install } in &missing {
        eprintln!("\nwarning: the build needs {tool}. Install it with\n\n  {install}");
    }
    output::text(&format!(
        "\nBuild and run it with\n\n  cd {name}\n  euston deploy   # needs a cluster, such as `euston dev`\n"
    ))
}

/// Writes nothing if one of the files exists.
fn write(dir: &Path, files: &[(&str, String)]) -> anyhow::Result<()> {
    for (file, _) in files {
        let path = dir.join(file);
        // A dangling link counts as a file.
        match path.symlink_metadata() {
            Ok(_) => bail!("{} exists; choose another name", path.display()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => bail!("cannot create {}: {error}", path.display()),
        }
    }
    for (file, text) in files {
        let path = dir.join(file);
        fs::create_dir_all(path.parent().unwrap_or(dir))
            .and_then(|()| fs::File::create_new(&path)?.write_all(text.as_bytes()))
            .with_context(|| format!("cannot create {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_written_if_a_path_is_taken() {
        let files = Template::Rust.files("shop");
        for (taken, expected) in [
            ("euston.toml", "euston.toml exists"),
            ("src", "cannot create"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(taken), "mine").unwrap();
            let error = write(dir.path(), &files).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
            assert_eq!(fs::read(dir.path().join(taken)).unwrap(), b"mine");
        }
    }

    #[test]
    fn a_directory_with_other_files_is_used() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("README.md"), "mine").unwrap();
        write(dir.path(), &Template::Python.files("shop")).unwrap();
        assert!(dir.path().join("src/app.py").is_file());
    }
}
