//! Where archives are kept: a directory, or a prefix in an S3 bucket.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use tempfile::TempPath;
use tokio::io::AsyncWriteExt;
use tokio_util::io::ReaderStream;

use crate::s3;
use crate::s3::Bucket;
use crate::s3_options::{S3_SCHEME, S3Options};
use crate::volume_transfer::Chunks;

pub const CHUNK_BYTES: usize = 256 << 10;
/// The start of the name of a file that is being written.
const PARTIAL: &str = ".euston-partial-";
/// A partial file that is older was left by a crash.
const PARTIAL_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

#[non_exhaustive]
pub enum Location {
    Directory(PathBuf),
    /// The prefix is empty or ends with a slash.
    S3(Box<Bucket>, String),
}

/// An archive that is being written. It has no name until it is committed.
#[non_exhaustive]
pub enum Upload<'a> {
    File {
        file: tokio::fs::File,
        partial: Option<TempPath>,
        path: PathBuf,
    },
    S3(s3::Upload<'a>),
}

impl Location {
    /// A directory or an S3 prefix. No request is sent.
    pub fn new(text: &str, s3: &S3Options) -> anyhow::Result<Self> {
        let Some(rest) = text.strip_prefix(S3_SCHEME) else {
            ensure!(
                !text.is_empty() && !text.contains("://"),
                "{text:?} is neither a path nor s3://BUCKET/PREFIX"
            );
            return Ok(Self::Directory(text.into()));
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        ensure!(!bucket.is_empty(), "{text:?} names no bucket");
        ensure!(
            !prefix.split('/').any(|part| part == "." || part == ".."),
            "{text:?} has a relative path segment"
        );
        let prefix = match prefix.trim_end_matches('/') {
            "" => String::new(),
            prefix => format!("{prefix}/"),
        };
        Ok(Self::S3(Box::new(s3.open(bucket)?), prefix))
    }

    /// A location, and the archive in it if `text` names one: a path that is no directory and has no trailing
    /// slash, or an S3 key that ends in `.tar` or `.tar.age`.
    pub fn with_name(text: &str, s3: &S3Options) -> anyhow::Result<(Self, Option<String>)> {
        let is_archive = match text.strip_prefix(S3_SCHEME) {
            Some(rest) => {
                rest.contains('/') && (rest.ends_with(".tar") || rest.ends_with(".tar.age"))
            }
            None => !(text.is_empty() || text.ends_with('/') || Path::new(text).is_dir()),
        };
        let (parent, name) = match text.rfind('/') {
            _ if !is_archive => (text, None),
            Some(at) => (&text[..=at], Some(&text[at + 1..])),
            None => (".", Some(text)),
        };
        Ok((Self::new(parent, s3)?, name.map(str::to_owned)))
    }

    /// The path or URL of an archive.
    pub fn describe(&self, name: &str) -> String {
        match self {
            Self::Directory(dir) => dir.join(name).display().to_string(),
            Self::S3(bucket, prefix) => format!("{S3_SCHEME}{}/{prefix}{name}", bucket.name()),
        }
    }

    /// The names and sizes of all files.
    pub(crate) async fn files(&self) -> anyhow::Result<Vec<(String, u64)>> {
        let all = match self {
            Self::Directory(dir) => list(dir).await.map_err(anyhow::Error::from),
            Self::S3(bucket, prefix) => bucket.list(prefix).await,
        };
        all.with_context(|| format!("cannot list {}", self.describe("")))
    }

    pub async fn open(&self, name: &str) -> anyhow::Result<Chunks> {
        match self {
            Self::Directory(dir) => {
                let file = tokio::fs::File::open(dir.join(name)).await?;
                Ok(Box::pin(ReaderStream::with_capacity(file, CHUNK_BYTES)))
            }
            Self::S3(bucket, prefix) => bucket.get(&format!("{prefix}{name}")).await,
        }
    }

    /// Begins a new archive.
    pub(crate) async fn create(&self, name: &str) -> anyhow::Result<Upload<'_>> {
        const EXISTS: &str = "it exists; choose another name";
        let dir = match self {
            Self::Directory(dir) => dir,
            Self::S3(bucket, prefix) => {
                let key = format!("{prefix}{name}");
                ensure!(bucket.size(&key).await?.is_none(), EXISTS);
                return Ok(Upload::S3(bucket.upload(key)));
            }
        };
        let path = dir.join(name);
        ensure!(!path.exists(), EXISTS);
        let mut builder = tokio::fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(dir).await?;
        // `tempfile` creates it with mode 0600.
        let partial = tempfile::Builder::new().prefix(PARTIAL).tempfile_in(dir)?;
        let (file, partial) = partial.into_parts();
        Ok(Upload::File {
            file: file.into(),
            partial: Some(partial),
            path,
        })
    }

    /// Deletes an archive, if it exists.
    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self {
            Self::Directory(dir) => match tokio::fs::remove_file(dir.join(name)).await {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
                _ => Ok(()),
            },
            Self::S3(bucket, prefix) => bucket.delete(&format!("{prefix}{name}")).await,
        }
    }

    /// Deletes the partial files that crashes left in a directory.
    pub(crate) async fn delete_partial(&self) -> anyhow::Result<()> {
        let Self::Directory(dir) = self else {
            return Ok(());
        };
        for (name, _) in list(dir).await? {
            if name.starts_with(PARTIAL)
                && let Ok(metadata) = tokio::fs::metadata(dir.join(&name)).await
                && metadata.modified()?.elapsed().unwrap_or_default() > PARTIAL_AGE_MAX
            {
                self.delete(&name).await?;
            }
        }
        Ok(())
    }
}

/// Names and sizes; none if the directory does not exist.
async fn list(dir: &Path) -> std::io::Result<Vec<(String, u64)>> {
    let mut entries = match tokio::fs::read_dir(dir).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut all = Vec::new();
    while let Some(entry) = entries.next_entry().await? {
        // Another server may just have deleted it.
        if let Ok(metadata) = entry.metadata().await {
            all.push((
                entry.file_name().to_string_lossy().into_owned(),
                metadata.len(),
            ));
        }
    }
    Ok(all)
}

impl Upload<'_> {
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        match self {
            Self::File { file, .. } => Ok(file.write_all(bytes).await?),
            Self::S3(upload) => upload.write(bytes).await,
        }
    }

    /// Makes the archive durable under its name.
    pub(crate) async fn commit(&mut self) -> anyhow::Result<()> {
        match self {
            Self::File {
                file,
                partial,
                path,
            } => {
                file.flush().await?;
                file.sync_all().await?;
                let partial = partial.take().context("the upload has ended")?;
                partial.persist_noclobber(&path)?;
                let dir = tokio::fs::File::open(path.parent().unwrap_or(path)).await?;
                Ok(dir.sync_all().await?)
            }
            Self::S3(upload) => upload.commit().await,
        }
    }

    pub(crate) async fn abort(self) {
        // A partial file is deleted when it is dropped.
        if let Self::S3(upload) = self {
            upload.abort().await;
        }
    }
}
