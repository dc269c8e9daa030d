//! Creates a project from the template of a language.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::{Context, bail};

use crate::adapter;
use crate::language::Language;
use crate::project::Project;

/// Stands for the project's name. It is a valid name itself, so that linters can check the files.
const PLACEHOLDER: &str = "project-name";

/// Writes the project to the directory `name`, and returns the paths within it.
///
/// # Errors
/// If one of the files exists or cannot be written.
pub fn create(language: &Language, name: &str) -> anyhow::Result<Vec<&'static str>> {
    let files = files(language, name);
    write(Path::new(name), &files)?;
    if let Some(adapter) = Project::find(Path::new(name))?.and_then(|one| one.file.adapter) {
        adapter::install(Path::new(name), adapter)?;
    }
    Ok(files.iter().map(|(path, _)| *path).collect())
}

/// Relative paths and contents. `name` must be a DNS label, which needs no quoting in any of the files.
fn files(language: &Language, name: &str) -> Vec<(&'static str, String)> {
    let files = language.template.iter();
    files
        .map(|(path, text)| (*path, text.replace(PLACEHOLDER, name)))
        .collect()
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
    use crate::{languages, project, python, rust};

    #[test]
    fn nothing_is_written_if_a_path_is_taken() {
        let files = files(&rust::LANGUAGE, "shop");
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
        write(dir.path(), &files(&python::LANGUAGE, "shop")).unwrap();
        assert!(dir.path().join("src/app.py").is_file());
    }

    #[test]
    fn every_project_has_its_name_and_the_latest_edition() {
        for language in languages::ALL.iter().filter(|one| one.has_template()) {
            let (template, files) = (language.name, files(language, "shop"));
            let found = files.iter().find(|(path, _)| *path == project::FILE);
            let (_, text) = found.unwrap();
            let file = project::File::parse(text).expect(template);
            assert_eq!(file.name.as_deref(), Some("shop"), "{template}");
            assert_eq!(file.follows_ignore_file, Some(true), "{template}");
            assert_eq!(
                file.packages.installs_project,
                file.mode().is_some(),
                "{template}"
            );
            assert_eq!(file.edition, euston_project::Edition::LATEST, "{template}");
        }
    }
}
