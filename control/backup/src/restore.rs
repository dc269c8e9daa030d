//! Turning an archive into the data directory of a new cluster of one server.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use euston_machine::data_dir::DataDir;
use euston_tls::Authority;
use raft_store::{Config, NewGroup, revisions_to_skip};

use crate::archive;
use crate::archive::Contents;
use crate::catalog;
use crate::catalog::Clusters;
use crate::encryption::Identities;
use crate::location::Location;
use crate::recovery::Marker;
use crate::s3_options::S3Options;
use crate::transfer;
use crate::transfer::Depth;
use crate::volume_entries::{STAGED, State};

/// Inside the data directory, which may be a mount point, so that its entries can be renamed into place.
const STAGING: &str = ".restore";
/// What a restore creates. The store is last: until it is in place, the restore can be repeated.
const ENTRIES: [&str; 7] = [
    Marker::FILE,
    "pki",
    "tokens",
    "images",
    STAGED,
    euston_data_log::DIRECTORY,
    "store",
];

/// What a server writes when it starts, and no archive has.
const STARTED: [&str; 3] = ["kubeconfig", "pki/apiserver.crt", "images/uploads"];

pub struct Restore<'a> {
    /// An archive, or a location whose newest archive is taken.
    pub source: &'a str,
    pub s3: &'a S3Options,
    /// The file with the key of an encrypted archive. It is not read once the restore is done.
    pub identity: Option<&'a Path>,
    /// The new server's name.
    pub name: &'a str,
    pub data_dir: &'a Path,
    pub node_grace: Duration,
}

#[non_exhaustive]
pub struct Restored {
    pub archive: String,
    pub contents: Contents,
    pub group: NewGroup,
}

impl Restore<'_> {
    /// Restores unless the data directory was restored from the same source, so that a service can be restarted.
    pub async fn once(&self) -> anyhow::Result<()> {
        let (source, dir) = (self.source, self.data_dir);
        if dir.join("store").exists()
            && Marker::read(dir)?.is_some_and(|done| done.source == source)
        {
            tracing::warn!(
                "{} was already restored from {source}; continuing with its data",
                dir.display()
            );
            return Ok(());
        }
        let Restored {
            archive, contents, ..
        } = Box::pin(self.run()).await?;
        tracing::warn!(
            "restored {archive}, taken at {:.0}. {}",
            contents.manifest.created,
            self.notice(&contents)
        );
        Ok(())
    }

    pub fn notice(&self, contents: &Contents) -> String {
        let volumes = match contents.manifest.format {
            1 => "with empty volumes if they have any: this backup has no volume data",
            _ => "with their volumes as the backup has them",
        };
        let others = contents
            .volumes
            .iter()
            .filter(|one| one.state != State::Saved);
        let damaged = contents.damaged_databases.iter();
        let lost = contents.lost.describe();
        let lacks: String =
            others
                .map(|one| format!(" The backup lacks the claim {one}."))
                .chain(damaged.map(|one| {
                    format!(" The data of {one} is damaged; an older backup may have it.")
                }))
                .chain(lost.map(|why| format!(" When it was taken, {why}.")))
                .collect();
        format!(
            "Nodes that do not reconnect within {} s of the server's start are deleted, and their pods start on other \
             nodes, {volumes}.{lacks}",
            self.node_grace.as_secs()
        )
    }

    /// Restores. After a failure the data directory is as it was.
    pub async fn run(&self) -> anyhow::Result<Restored> {
        let identities = &Identities::read(self.identity)?;
        let (location, name) =
            catalog::find(self.source, self.s3, identities, Clusters::Refuse).await?;
        let existed = self.data_dir.exists();
        let place = DataDir::open(Some(self.data_dir), "")?.lock().await?;
        let restored = self
            .unpack(&location, &name, identities, place.path())
            .await;
        if let Err(error) = remove(&place.path().join(STAGING)) {
            tracing::warn!(%error, "cannot remove {STAGING} from the data directory");
        }
        if restored.is_err() && !existed {
            // Fails only if it is not empty.
            let _ = fs::remove_dir(place.path());
        }
        let archive = location.describe(&name);
        let (contents, group) = restored.with_context(|| {
            format!("cannot restore {archive} into {}", self.data_dir.display())
        })?;
        Ok(Restored {
            archive,
            contents,
            group,
        })
    }

    async fn unpack(
        &self,
        location: &Location,
        name: &str,
        identities: &Identities,
        dir: &Path,
    ) -> anyhow::Result<(Contents, NewGroup)> {
        let was_interrupted = dir.join(Marker::FILE).exists() && !dir.join("store").exists();
        if was_interrupted && STARTED.iter().any(|entry| dir.join(entry).exists()) {
            bail!(
                "there is no store in {}, but the data beside it has been in use since it was restored; nothing was \
                 changed. Mount the store's disk or put it back. To restore again, move everything except `nodes` out \
                 of the data directory",
                dir.join("store").display()
            );
        }
        if !was_interrupted
            && let Some(found) = ENTRIES.iter().find(|entry| dir.join(entry).exists())
        {
            bail!(
                "the directory is not empty, it has {found}; give an empty or a new one, or one that has only `nodes`"
            );
        }
        let staging = dir.join(STAGING);
        remove(&staging)?;
        fs::DirBuilder::new().mode(0o700).create(&staging)?;
        let contents =
            transfer::verify(location, name, identities, Depth::Extract(staging.clone())).await?;
        let config = Config::new(self.name, staging.join("store"));
        let mut marker = Marker::new(self.source, self.name, self.node_grace);
        marker.record_volumes(&contents.volumes);
        let dir = dir.to_owned();
        tokio::task::spawn_blocking(move || {
            Authority::load_or_create(&staging.join("pki"))?;
            let group = raft_store::restore(
                &staging.join(archive::SNAPSHOT),
                &config,
                revisions_to_skip(),
            )?;
            if contents.manifest.databases {
                let data = File::open(staging.join(archive::DATA_SNAPSHOT))?;
                euston_data_log::restore(data, &staging).context("cannot restore the databases")?;
            }
            marker.revision = group.revision;
            marker.write(&staging)?;
            install(&staging, &dir)?;
            Ok((contents, group))
        })
        .await?
    }
}

fn install(staging: &Path, dir: &Path) -> io::Result<()> {
    let blobs = euston_images::Algorithm::ALL.map(archive::blob_dir);
    let blobs = blobs.iter().flat_map(|dir| Path::new(dir).ancestors());
    for created in blobs.chain(["pki", "tokens", STAGED].map(Path::new)) {
        if let Ok(created) = File::open(staging.join(created)) {
            created.sync_all()?;
        }
    }
    for entry in ENTRIES {
        if entry != Marker::FILE {
            remove(&dir.join(entry))?;
        }
        if staging.join(entry).exists() {
            fs::rename(staging.join(entry), dir.join(entry))?;
            File::open(dir)?.sync_all()?;
        }
    }
    Ok(())
}

fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
