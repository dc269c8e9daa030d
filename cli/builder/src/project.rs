//! Finds a project's `euston.toml`, and the names by which its objects are found.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use euston_machine::text_file;
pub use euston_project::Settings as File;
use euston_project::{SpinManifest, values};
use euston_spin::MANIFEST_FILE;

use crate::adapter;

/// The name of a project's settings.
pub const FILE: &str = "euston.toml";
/// A directory with this file is a site.
pub const INDEX_PAGE: &str = "index.html";
/// The label on everything that `euston deploy` creates. Its value is the workload's name.
pub const NAME_LABEL: &str = euston_api::release::APPLICATION;

/// The label selector for the objects of a workload.
pub fn selector(name: &str) -> String {
    format!("{NAME_LABEL}={name}")
}

/// A directory with an `euston.toml`.
#[derive(Clone, Debug)]
pub struct Project {
    /// Empty for the current directory, so that paths in messages stay short.
    pub directory: PathBuf,
    /// Its settings.
    pub file: File,
    /// A `.wasm` file or a Spin manifest; without a guest, the directory of the site.
    pub source: PathBuf,
    has_guest: bool,
}

/// Whether a path without an `euston.toml` is a static site.
pub fn is_site(path: &Path) -> bool {
    path.join(INDEX_PAGE).is_file() && !path.join(MANIFEST_FILE).exists()
}

/// The name of a workload that is named after its directory.
///
/// # Errors
/// As [`workload_name`].
pub fn directory_name(directory: &Path) -> anyhow::Result<String> {
    let directory = Path::new(".").join(directory).canonicalize()?;
    workload_name(&directory.file_name().unwrap_or_default().to_string_lossy())
}

/// Where the `euston.toml` of a directory or TOML file would be; `None` for any other file.
pub fn file_of(path: &Path) -> Option<PathBuf> {
    if path == Path::new(".") {
        Some(FILE.into())
    } else if path.is_dir() {
        Some(path.join(FILE))
    } else {
        is_toml(path).then(|| path.with_file_name(FILE))
    }
}

fn is_toml(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "toml")
}

impl Project {
    /// The project of a directory, an `euston.toml`, or a Spin manifest beside one.
    ///
    /// # Errors
    /// If the file cannot be read or is invalid.
    pub fn find(path: &Path) -> anyhow::Result<Option<Self>> {
        let Some(location) = file_of(path) else {
            return Ok(None);
        };
        let text = if location == path {
            Some(text_file::read(&location)?)
        } else {
            text_file::read_optional(&location)?
        };
        let Some(text) = text else {
            return Ok(None);
        };
        let mut file = File::parse(&text).with_context(|| location.display().to_string())?;
        let directory = location.parent().unwrap_or(&location).to_owned();
        let manifest = directory.join(MANIFEST_FILE);
        let guest = match &file.source {
            _ if location != path && !path.is_dir() => Some(path.to_owned()),
            Some(source) => Some(directory.join(source)),
            None if file.adapter.is_some() => Some(adapter::Output::of(&directory).wasm),
            None => manifest.exists().then_some(manifest),
        };
        let has_guest = guest.is_some();
        let source = match (guest, &file.site) {
            (Some(dir), _) if dir.is_dir() => dir.join(MANIFEST_FILE),
            (Some(guest), _) => guest,
            (None, Some(site)) => directory.join(&site.directory),
            (None, None) => bail!(
                "{} needs `source = \"PATH.wasm\"`, `adapter` in [build], `directory` in [static], or a {MANIFEST_FILE} beside it",
                location.display()
            ),
        };
        if file.name.is_none() && (!has_guest || file.adapter.is_some()) {
            file.base.name = directory_name(&directory).ok();
        }
        Ok(Some(Self {
            directory,
            file,
            source,
            has_guest,
        }))
    }

    /// Its `.wasm` file or Spin manifest; `None` if it is only a static site.
    pub fn guest(&self) -> Option<&Path> {
        self.has_guest.then_some(&self.source)
    }

    /// `None` if the source is a `.wasm` file.
    ///
    /// # Errors
    /// If the manifest cannot be read or is invalid.
    pub fn spin_manifest(&self) -> anyhow::Result<Option<SpinManifest>> {
        let read = || read_spin_manifest(&self.source);
        is_toml(&self.source).then(read).transpose()
    }
}

fn read_spin_manifest(path: &Path) -> anyhow::Result<SpinManifest> {
    SpinManifest::parse(&text_file::read(path)?).with_context(|| path.display().to_string())
}

/// The workload name of the project in the current directory, which need not be built.
///
/// # Errors
/// If its `euston.toml` or `spin.toml` is invalid.
pub fn current_name() -> anyhow::Result<Option<String>> {
    let (file, source) = match Project::find(Path::new("."))? {
        Some(project) => (project.file, project.source),
        None if Path::new(MANIFEST_FILE).exists() => (File::default(), MANIFEST_FILE.into()),
        None => return Ok(None),
    };
    let name = match file.base.name {
        Some(name) => name,
        None if is_toml(&source) => {
            workload_name(&read_spin_manifest(&source)?.name.unwrap_or_default())?
        }
        None => workload_name(&source.file_stem().unwrap_or_default().to_string_lossy())?,
    };
    Ok(Some(name))
}

/// Converts the name of an application or file.
///
/// # Errors
/// If the result is not a valid name.
pub fn workload_name(original: &str) -> anyhow::Result<String> {
    let words = original.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let name = values::name(&words.join("-").to_ascii_lowercase()).ok();
    name.with_context(|| format!("cannot derive a workload name from {original:?}; use --name"))
}
