//! Keeps server code out of static sites. It often holds secrets, such as the values of `.env` that a build has inlined.

mod rules;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, bail};

pub(crate) use self::rules::find;
use crate::project::Project;

/// How much of a file is examined.
const READ_BYTES_MAX: u64 = 4 << 20;

/// Checks the files that a site would publish. Their names are relative to `directory`. Blocks.
///
/// # Errors
/// If one is server code, or cannot be read.
pub fn check_site<'a>(
    directory: &Path,
    names: impl IntoIterator<Item = &'a Path>,
) -> anyhow::Result<()> {
    let names = names.into_iter().filter_map(Path::to_str).collect();
    let read = |name: &str| {
        let (path, mut bytes) = (directory.join(name), Vec::new());
        File::open(&path)
            .and_then(|file| file.take(READ_BYTES_MAX).read_to_end(&mut bytes))
            .with_context(|| format!("cannot read {}", path.display()))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let real = directory.canonicalize()?;
    let own_name = real.file_name().unwrap_or_default().to_string_lossy();
    match find(&own_name, &names, read)? {
        Some(name) => bail!(refusal(&directory.join(name))),
        None => Ok(()),
    }
}

/// Checks that a project's static directory does not contain its handler.
///
/// # Errors
/// If it has the entry file, the program, or the manifest that builds the program.
pub fn check_project(project: &Project) -> anyhow::Result<()> {
    let (Some(site), Some(guest)) = (&project.file.site, project.guest()) else {
        return Ok(());
    };
    // Reading the site reports a missing directory.
    let Ok(site) = project.directory.join(&site.directory).canonicalize() else {
        return Ok(());
    };
    let sources = match &project.file.entry {
        Some(entry) => Vec::from_iter(entry.split(':').next()),
        None => vec!["Cargo.toml", "go.mod", "src/lib.rs", "src/main.rs"],
    };
    let sources = sources.iter().map(|name| project.directory.join(name));
    let mut paths = sources.chain([guest.to_owned()]);
    match paths.find(|path| {
        path.canonicalize()
            .is_ok_and(|real| real.starts_with(&site))
    }) {
        Some(path) => bail!(refusal(&path)),
        None => Ok(()),
    }
}

pub(crate) fn refusal(path: &Path) -> String {
    format!(
        "{path:?} is server code, which a static site would publish with its secrets, and not run. Build the project as a static site, \
         or serve a directory that has only files for browsers. If it was deployed before, replace those secrets"
    )
}
