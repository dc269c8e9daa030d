//! What an argument of `-f` can name, as with kubectl.

use std::path::{Path, PathBuf};
use std::{fmt, fs};

use anyhow::{Context, ensure};
use euston_machine::text_file;

use crate::common::download;

/// The size of one manifest, so that an endless stream cannot exhaust memory.
const BYTES_MAX: usize = 256 << 20;

#[derive(Debug)]
pub(super) enum Source {
    StandardInput,
    Url(String),
    File(PathBuf),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StandardInput => f.write_str("standard input"),
            Self::Url(url) => f.write_str(url),
            Self::File(path) => path.display().fmt(f),
        }
    }
}

impl Source {
    /// Blocks on files and pipes; nothing else runs yet.
    pub(super) async fn read(&self) -> anyhow::Result<Vec<u8>> {
        let bytes = match self {
            Self::StandardInput => text_file::bytes_from(std::io::stdin(), "", BYTES_MAX as u64)
                .map_err(|error| error.cause.into()),
            Self::Url(url) => download::fetch(url, BYTES_MAX).await.map(Vec::from),
            Self::File(path) => {
                text_file::bytes(path, BYTES_MAX as u64).map_err(|error| error.cause.into())
            }
        };
        bytes.with_context(|| format!("cannot read the manifest {self}"))
    }
}

/// The sources that an argument names. Commas and wildcards apply only if no file has that very name.
pub(super) fn expand(argument: &Path, recursive: bool) -> anyhow::Result<Vec<Source>> {
    let text = argument.to_str().unwrap_or_default();
    if text == "-" {
        return Ok(vec![Source::StandardInput]);
    }
    let is_url = text.starts_with("http://") || text.starts_with("https://");
    let paths: Vec<PathBuf> = if argument.exists() {
        vec![argument.to_owned()]
    } else if text.contains(',') {
        let parts = text
            .split(',')
            .map(|part| expand(Path::new(part), recursive));
        let parts = parts.collect::<anyhow::Result<Vec<_>>>()?;
        return Ok(parts.into_iter().flatten().collect());
    } else if is_url {
        return Ok(vec![Source::Url(text.to_owned())]);
    } else {
        let matches = glob::glob(text).into_iter().flatten();
        matches.collect::<Result<_, _>>()?
    };
    let shown = argument.display();
    ensure!(
        !paths.is_empty(),
        "cannot read the manifest {shown}: no such file or directory"
    );
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            list(&path, recursive, &mut files)?;
        } else {
            files.push(path);
        }
    }
    ensure!(
        !files.is_empty(),
        "there is no .yaml, .yml or .json file in the directory {shown}; -R includes subdirectories"
    );
    Ok(files.into_iter().map(Source::File).collect())
}

/// Appends the manifests of a directory in the order of their names. Links to directories are not followed.
fn list(directory: &Path, recursive: bool, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.with_context(|| format!("cannot list {}", directory.display()))?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        let extension = path.extension().and_then(|e| e.to_str());
        if path.is_file() && matches!(extension, Some("yaml" | "yml" | "json")) {
            files.push(path);
        } else if recursive && entry.file_type()?.is_dir() {
            list(&path, recursive, files)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_names_files_as_for_kubectl() {
        let dir = tempfile::tempdir().unwrap();
        let root = format!("{}/", dir.path().display());
        let found = |argument: &str, recursive| {
            let sources = expand(Path::new(&argument.replace('@', &root)), recursive);
            let names = sources.map(|all| all.iter().map(Source::to_string).collect::<Vec<_>>());
            let text = names.map_or_else(|error| error.to_string(), |names| names.join(" "));
            text.replace(&root, "")
        };
        assert!(found("@", false).contains("no .yaml, .yml or .json file"));
        fs::create_dir(dir.path().join("b")).unwrap();
        for name in ["c.yaml", "a.yml", "d,e.json", "README.md", "b/x.yaml"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        for (argument, recursive, expect) in [
            ("@", false, "a.yml c.yaml d,e.json"),
            ("@", true, "a.yml b/x.yaml c.yaml d,e.json"),
            ("@d,e.json", false, "d,e.json"),
            (
                "@README.md,@b,-",
                false,
                "README.md b/x.yaml standard input",
            ),
            ("@*.y*ml", false, "a.yml c.yaml"),
            ("https://example.com/a", false, "https://example.com/a"),
            (
                "@none",
                false,
                "cannot read the manifest none: no such file or directory",
            ),
        ] {
            assert_eq!(found(argument, recursive), expect, "{argument}");
        }
    }
}
