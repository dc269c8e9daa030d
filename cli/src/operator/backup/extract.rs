//! Takes one claim, database or blob store out of a backup, which is verified as a whole.

use std::fmt;
use std::fs::File;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use euston_backup::Identities;
use euston_backup::archive::{Contents, DATA_SNAPSHOT};
use euston_backup::catalog::{self, Clusters};
use euston_backup::location::Location;
use euston_backup::transfer::{self, Depth};
use euston_backup::volume_entries::State;
use euston_data::Name;
use tempfile::NamedTempFile;

use super::flags::FromBackupArgs;

/// The archive that `--from-backup` selects.
pub(crate) struct Archive {
    location: Location,
    name: String,
    identities: Identities,
}

impl FromBackupArgs {
    /// `None` without `--from-backup`.
    ///
    /// # Errors
    /// If the flags select no single archive.
    pub(crate) async fn find(&self) -> anyhow::Result<Option<Archive>> {
        let (s3, identity) = (self.s3.options(), self.identity.age_identity.as_deref());
        s3.check_used(self.from_backup.iter())?;
        let Some(source) = &self.from_backup else {
            ensure!(identity.is_none(), "--age-identity needs --from-backup");
            return Ok(None);
        };
        let identities = Identities::read(identity)?;
        let (location, name) =
            Box::pin(catalog::find(source, &s3, &identities, Clusters::Refuse)).await?;
        Ok(Some(Archive {
            location,
            name,
            identities,
        }))
    }
}

impl fmt::Display for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location.describe(&self.name))
    }
}

impl Archive {
    async fn extract(&self, depth: Depth) -> anyhow::Result<Contents> {
        let contents = transfer::verify(&self.location, &self.name, &self.identities, depth).await;
        contents.with_context(|| format!("cannot read {self}"))
    }

    /// The files of a claim as a tar archive.
    ///
    /// # Errors
    /// When the backup cannot be read, or lacks those files.
    pub(crate) async fn claim(
        &self,
        namespace: &str,
        claim: &str,
    ) -> anyhow::Result<NamedTempFile> {
        let key = format!("{namespace}/{claim}");
        let file = NamedTempFile::new().context("cannot create a temporary file")?;
        let contents = self
            .extract(Depth::Claim(key.clone(), file.path().to_owned()))
            .await?;
        match contents.volumes.iter().find(|volume| volume.key() == key) {
            Some(volume) if volume.state == State::Saved => Ok(file),
            Some(volume) => bail!("{self} lacks the files of {volume}. Name an older archive"),
            None => bail!("{self} has no files of {key}"),
        }
    }

    /// Writes a database or blob store to `file` as `euston db export` would.
    ///
    /// # Errors
    /// When the backup cannot be read, or has no intact copy.
    pub(crate) async fn database(&self, name: &Name, file: &Path) -> anyhow::Result<()> {
        let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
        let contents = self.extract(Depth::Data(scratch.path().to_owned())).await?;
        ensure!(contents.manifest.databases, "{self} has no databases");
        let (name, file) = (name.clone(), File::create(file)?);
        let exported = tokio::task::spawn_blocking(move || {
            let (dir, snapshot) = (scratch.path(), scratch.path().join(DATA_SNAPSHOT));
            euston_data_log::restore(File::open(&snapshot)?, dir)?;
            std::fs::remove_file(snapshot)?;
            euston_data_log::export_restored(dir, &name, file)
        });
        exported
            .await?
            .with_context(|| format!("cannot use {self}"))
    }
}
