//! The archives of a location.
//!
//! An archive that lacks volumes or databases has a file `NAME.missing` beside it with their names, so that listing and retention need
//! not read it.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail};
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;

use crate::archive;
use crate::archive::Contents;
use crate::encryption::Identities;
use crate::location::Location;
use crate::names::{MANUAL, Name};
use crate::s3_options::S3Options;
use crate::selection;
use crate::selection::{DATABASE, Listed};
use crate::volume_entries::Volume;

const MISSING_BYTES_MAX: usize = 16 << 20;
/// Holds the manifest, also after the header of age and in its first chunk of 64 KiB.
const START_BYTES: usize = 256 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Files that are read at a time.
const CONCURRENCY: usize = 8;

fn missing_file(archive: &str) -> String {
    format!("{archive}.missing")
}

/// About the first `bytes_max` bytes of a file.
async fn read_start(location: &Location, name: &str, bytes_max: usize) -> anyhow::Result<Vec<u8>> {
    let read = async {
        let (mut chunks, mut start) = (location.open(name).await?, Vec::new());
        while start.len() < bytes_max
            && let Some(chunk) = chunks.try_next().await?
        {
            start.extend_from_slice(&chunk);
        }
        Ok(start)
    };
    tokio::time::timeout(READ_TIMEOUT, Box::pin(read)).await?
}

/// The archives with generated names that `is_wanted` accepts, oldest first.
pub async fn list(
    location: &Location,
    identities: &Identities,
    is_wanted: impl Fn(&Name) -> bool,
) -> anyhow::Result<Vec<Listed>> {
    let files = location.files().await?;
    let names: BTreeSet<&String> = files.iter().map(|(name, _)| name).collect();
    let mut found = Vec::new();
    for (file, bytes) in &files {
        if let Some(name) = Name::parse(file).filter(&is_wanted) {
            found.push((name, *bytes, names.contains(&missing_file(file))));
        }
    }
    found.sort();
    let all = futures::stream::iter(found).map(|(name, bytes, is_incomplete)| {
        describe(location, identities, name, bytes, is_incomplete)
    });
    all.buffered(CONCURRENCY).try_collect().await
}

async fn describe(
    location: &Location,
    identities: &Identities,
    name: Name,
    bytes: u64,
    is_incomplete: bool,
) -> anyhow::Result<Listed> {
    let (file, mut missing) = (name.to_string(), BTreeSet::new());
    if is_incomplete {
        let file = missing_file(&file);
        let text = read_start(location, &file, MISSING_BYTES_MAX).await;
        let text = text.with_context(|| format!("cannot read {}", location.describe(&file)))?;
        missing.extend(String::from_utf8_lossy(&text).lines().map(str::to_owned));
    }
    let cluster = match name.origin.as_str() {
        MANUAL => {
            let start = read_start(location, &file, START_BYTES).await;
            let manifest = start
                .ok()
                .and_then(|start| archive::peek(identities.open(&start[..]).ok()?.0));
            manifest.map(|manifest| manifest.cluster_id)
        }
        cluster => Some(cluster.to_owned()),
    };
    Ok(Listed {
        name,
        bytes,
        cluster,
        missing,
    })
}

/// Records the volumes and databases that an archive with a generated name lacks.
pub(crate) async fn record_missing(
    location: &Location,
    archive: &str,
    contents: &Contents,
) -> anyhow::Result<()> {
    let damaged = contents
        .damaged_databases
        .iter()
        .map(|name| format!("{DATABASE}{name}"));
    let lost = contents.lost.blobs.iter();
    let damaged = damaged.chain(lost.map(|digest| format!("{}{digest}", selection::BLOB)));
    let lines: Vec<String> = contents.missing().map(Volume::key).chain(damaged).collect();
    if lines.is_empty() || Name::parse(archive).is_none() {
        return Ok(());
    }
    let file = missing_file(archive);
    // Left by an attempt that failed within the same second.
    location.delete(&file).await?;
    let mut upload = location.create(&file).await?;
    upload.write(lines.join("\n").as_bytes()).await?;
    upload.commit().await
}

pub(crate) async fn delete(location: &Location, archive: &Listed) -> anyhow::Result<()> {
    let name = archive.name.to_string();
    location.delete(&name).await?;
    match archive.missing.is_empty() {
        true => Ok(()),
        false => location.delete(&missing_file(&name)).await,
    }
}

/// What to do in a location that has the backups of several clusters.
#[derive(Clone, Copy, PartialEq)]
#[non_exhaustive]
pub enum Clusters {
    Refuse,
    TakeNewest,
}

/// The archive that `text` names, or the newest one in the location that it names. Those dated in the future are skipped.
pub async fn find(
    text: &str,
    s3: &S3Options,
    identities: &Identities,
    clusters: Clusters,
) -> anyhow::Result<(Location, String)> {
    let (location, name) = Location::with_name(text, s3)?;
    if let Some(name) = name {
        return Ok((location, name));
    }
    let (all, now) = (
        list(&location, identities, |_| true).await?,
        Timestamp::now(),
    );
    let path = |one: &Listed| location.describe(&one.name.to_string());
    let newest = selection::newest_by_cluster(&all, now);
    if newest.len() > 1 && clusters == Clusters::Refuse {
        let line = |one: &&Listed| {
            let cluster = one.cluster.as_deref().unwrap_or("unknown");
            format!("\n  {} (cluster {cluster})", path(one))
        };
        bail!(
            "{text} has backups of several clusters, so name the archive. A restore, and a server that starts without its \
             data, begin a new cluster. The newest archive of each:{}",
            newest.iter().map(line).collect::<String>()
        );
    }
    let (future, past): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.is_in_future(now));
    let advice = "check this machine's clock, or name the archive";
    match (past.last(), future.last().map(|one| path(one))) {
        (None, None) => bail!("there is no backup in {text}"),
        (None, Some(skipped)) => bail!("{skipped} is dated in the future; {advice}"),
        (Some(chosen), skipped) => {
            if let Some(skipped) = skipped {
                eprintln!(
                    "warning: skipping {skipped}, which is dated in the future; to use it, {advice}"
                );
            }
            let name = chosen.name.to_string();
            Ok((location, name))
        }
    }
}
