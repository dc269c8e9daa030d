//! `euston db export` and `import`.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use euston_data::{Kind, Name};
use serde_json::json;

use super::session::Session;
use super::{client, file};
use crate::common::output::{self, Format};
use crate::common::partial_file::PartialFile;
use crate::operator::backup::FromBackupArgs;

#[derive(Args, Debug, Clone)]
pub(super) struct ExportArgs {
    /// The database, or APP for APP.default
    name: String,
    /// A new file
    file: PathBuf,
}

#[derive(Args, Debug, Clone)]
pub(super) struct ImportArgs {
    /// The database, or APP for APP.default
    name: String,
    /// A SQLite file, with its -wal file beside it if it has one; a SQL dump; or a blob store's tar archive
    #[arg(
        required_unless_present = "from_backup",
        conflicts_with = "from_backup"
    )]
    file: Option<PathBuf>,
    /// Replace the content that the database has
    #[arg(long, alias = "force")]
    replace: bool,
    /// Its full name in the backup [default: the same]
    #[arg(long, value_name = "[NAMESPACE/]NAME", conflicts_with = "file")]
    source: Option<String>,
    #[command(flatten)]
    backup: FromBackupArgs,
}

impl ExportArgs {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let (name, path) = (
            session.resolve(&self.name).await?,
            self.file.display().to_string(),
        );
        let exported = async {
            let (partial, mut file) = PartialFile::create(&self.file)?;
            let (kind, size) = client::export(&session.client, &name, &mut file).await?;
            if kind == Kind::Blobs {
                check_archive(partial.path())?;
            }
            partial.persist().map(|()| size)
        };
        let size = exported
            .await
            .with_context(|| format!("cannot export the database {name} to {path}"))?;
        print(session.format, &name, ("Exported", "to"), &path, size)
    }
}

impl ImportArgs {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let name = session.resolve(&self.name).await?;
        let imported = Box::pin(self.import(session, &name)).await;
        imported.with_context(|| format!("cannot import into the database {name}"))
    }

    async fn import(&self, session: &Session, name: &Name) -> anyhow::Result<()> {
        let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
        let directory = scratch.path().to_owned();
        let path = self
            .file
            .clone()
            .unwrap_or_else(|| directory.join("extracted"));
        let mut origin = path.display().to_string();
        if let Some(archive) = self.backup.find().await? {
            let source = self.source.as_deref().unwrap_or(name.name());
            let (namespace, source) = source.split_once('/').unwrap_or((name.namespace(), source));
            archive
                .database(&Name::new(namespace, source)?, &path)
                .await?;
            origin = archive.to_string();
        }
        let checked = tokio::task::spawn_blocking(move || check(path, &directory)).await?;
        let (kind, path) = checked.with_context(|| format!("cannot use {origin}"))?;
        anyhow::ensure!(
            kind == Kind::SQLite || name.name() == self.name,
            "that is the name of a SQLite database, not a blob store; the application's is {}.wasi.blobstore",
            self.name
        );
        let size = client::import(&session.client, name, (kind, &path), self.replace).await?;
        print(session.format, name, ("Imported", "from"), &origin, size)
    }
}

/// The file to upload, which may be a copy in `directory`.
fn check(path: PathBuf, directory: &Path) -> anyhow::Result<(Kind, PathBuf)> {
    const TAR_MAGIC: std::ops::Range<usize> = 257..263;
    const EMPTY_TAR: [u8; 1024] = [0; 1024];
    let mut start = Vec::new();
    if path.is_file() {
        File::open(&path)?
            .take(EMPTY_TAR.len() as u64 + 1)
            .read_to_end(&mut start)?;
    }
    anyhow::ensure!(
        !euston_backup::archive::is_archive(&start),
        "it is a backup; use --from-backup"
    );
    anyhow::ensure!(
        !start.starts_with(b"\x1f\x8b"),
        "it is compressed; run gunzip on it first"
    );
    let is_tar = matches!(start.get(TAR_MAGIC), Some(b"ustar\0" | b"ustar "))
        && start.contains(&0)
        && !start.starts_with(b"SQLite format 3\0");
    if is_tar || start == EMPTY_TAR {
        check_archive(&path)?;
        return Ok((Kind::Blobs, path));
    }
    Ok((Kind::SQLite, file::checked_copy(&path, directory)?))
}

fn check_archive(path: &Path) -> io::Result<()> {
    euston_data_log::check_blob_archive(&mut BufReader::new(File::open(path)?))
}

fn print(
    format: Format,
    name: &Name,
    (verb, direction): (&str, &str),
    path: &str,
    size: u64,
) -> anyhow::Result<()> {
    let (namespace, name) = (name.namespace(), name.name());
    match format {
        Format::Json => output::json(
            &json!({"namespace": namespace, "name": name, "file": path, "bytes": size}),
        ),
        Format::Text => output::text(&format!(
            "{verb} {name} {direction} {path}: {}\n",
            output::size(size)
        )),
    }
}
