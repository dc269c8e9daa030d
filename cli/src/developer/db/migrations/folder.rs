//! Reads a directory of migrations.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use euston_images::Digest;
use euston_machine::text_file;
use euston_project::migrations::{Script, select};
use serde::Deserialize;

use crate::developer::db::client::read_script;

/// Drizzle's list of migrations.
const JOURNAL: &str = "meta/_journal.json";

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Migration {
    /// What the database records.
    pub(super) name: String,
    pub(super) path: PathBuf,
    /// The SHA-256 of the text, with Unix line ends and without those at its end.
    pub(super) checksum: String,
    pub(super) script: Script,
}

impl Migration {
    pub(super) fn new(name: String, path: PathBuf, text: &str) -> anyhow::Result<Self> {
        // Also for running it: a string of several lines is the same from every checkout.
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let script = Script::new(&text)
            .map_err(|line| anyhow!("line {line}: a migration cannot use ROLLBACK"))?;
        let checksum = Digest::of(text.trim_end_matches('\n').as_bytes()).hex();
        Ok(Self {
            name,
            path,
            checksum,
            script,
        })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Folder {
    /// In order.
    pub(super) migrations: Vec<Migration>,
    pub(crate) warnings: Vec<String>,
    /// The files and directories whose change can change the result.
    pub(crate) inputs: Vec<PathBuf>,
}

impl Folder {
    /// # Errors
    /// If the directory or a migration cannot be read, or two have one name.
    pub(crate) fn read(dir: &Path) -> anyhow::Result<Self> {
        let context = || format!("cannot read the migrations in {}", dir.display());
        let (paths, journal) = (
            paths(dir).with_context(context)?,
            journal(dir).with_context(context)?,
        );
        let selection = select(&paths, journal.as_deref())
            .map_err(|name| anyhow!("two are named {name}"))
            .with_context(context)?;
        let read = |(name, path): (String, String)| {
            let path = dir.join(path);
            let read = || {
                ensure!(path.metadata()?.is_file(), "it is not a regular file");
                Migration::new(name, path.clone(), &read_script(File::open(&path)?)?)
            };
            read().with_context(|| format!("cannot use {}", path.display()))
        };
        let warning = |(path, why)| {
            format!(
                "{} does not run as a migration: {why}",
                dir.join::<String>(path).display()
            )
        };
        let mut warnings = Vec::from_iter(selection.skipped.into_iter().map(warning));
        if selection.migrations.is_empty() {
            warnings.push(format!("{} has no migrations", dir.display()));
        }
        let migrations = selection
            .migrations
            .into_iter()
            .map(read)
            .collect::<anyhow::Result<Vec<_>>>()?;
        check_copies(&migrations)?;
        // A subdirectory may still lack its file.
        let entries = fs::read_dir(dir)?
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| path.is_dir());
        let mut inputs = Vec::from_iter(entries.chain([dir.to_owned(), dir.join(JOURNAL)]));
        inputs.extend(migrations.iter().map(|file| file.path.clone()));
        Ok(Self {
            migrations,
            warnings,
            inputs,
        })
    }
}

/// Refuses the likes of `2_prices copy.sql`.
fn check_copies(migrations: &[Migration]) -> anyhow::Result<()> {
    for (first, second) in migrations.iter().zip(migrations.iter().skip(1)) {
        let is_copy = first.checksum == second.checksum
            && !first.script.is_empty
            && second.name.starts_with(&format!("{} ", first.name));
        ensure!(
            !is_copy,
            "{} is a copy of {}; delete it, or give it a new number",
            second.path.display(),
            first.name
        );
    }
    Ok(())
}

/// The files in `dir` and in its subdirectories, apart from hidden ones.
fn paths(dir: &Path) -> std::io::Result<BTreeSet<String>> {
    let names = |dir: &Path| {
        let names =
            fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let names = names.collect::<std::io::Result<Vec<_>>>();
        names.map(|names| names.into_iter().filter(|name| !name.starts_with('.')))
    };
    let mut paths = BTreeSet::new();
    for name in names(dir)? {
        match dir.join(&name) {
            inner if inner.is_dir() => {
                paths.extend(names(&inner)?.map(|file| format!("{name}/{file}")))
            }
            _ => paths.extend([name]),
        }
    }
    Ok(paths)
}

fn journal(dir: &Path) -> anyhow::Result<Option<Vec<String>>> {
    #[derive(Deserialize)]
    struct Journal {
        entries: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        tag: String,
    }
    let Some(text) = text_file::read_optional(&dir.join(JOURNAL))? else {
        return Ok(None);
    };
    let journal: Journal = serde_json::from_str(&text).context(JOURNAL)?;
    Ok(Some(
        journal.entries.into_iter().map(|entry| entry.tag).collect(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_is_an_input_and_a_copy_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let [file, copy] = ["1_a.sql", "1_a copy.sql"].map(|name| dir.path().join(name));
        fs::write(&file, "SELECT 1").unwrap();
        assert!(Folder::read(dir.path()).unwrap().inputs.contains(&file));
        fs::copy(file, copy).unwrap();
        let error = Folder::read(dir.path()).unwrap_err().to_string();
        assert!(error.contains("is a copy of 1_a"), "{error}");
    }
}
