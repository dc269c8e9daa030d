//! `euston snapshot`: a cluster's data in a file, and clusters from such files.

mod data_log;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Subcommand;
use euston_backup::service::{BYTES_ABOUT, PATH};
use euston_machine::data_dir::DataDir;
use euston_machine::{machine, permissions};
use euston_plane::server::retirement;
use http::Request;
use http_body_util::BodyExt;
use indicatif::{ProgressBar, ProgressStyle};
use raft_store::{NewGroup, SnapshotFormat, SnapshotStatus, Txn, revisions_to_skip};
use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output::Format;
use crate::common::partial_file::PartialFile;
use crate::common::{cluster, output};

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the cluster's store to a file
    Save {
        /// The new file
        file: PathBuf,
    },
    /// Verify a snapshot and print its revision, size and members
    Status {
        /// A file from `euston snapshot save`
        file: PathBuf,
    },
    /// Restore a snapshot into an empty data directory, as a new single-server cluster
    Restore {
        /// A file from `euston snapshot save`
        file: PathBuf,
        /// The new server's name
        #[arg(long)]
        name: String,
        /// The new server's data directory; it must be empty apart from `pki`
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Recover from quorum loss by creating a single-member cluster from this server's data. Stop the server first
    ForceNew {
        /// The server's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Continue although this server's copy of the databases, blobs and events is missing or damaged
        #[arg(long)]
        accept_data_loss: bool,
    },
}

/// For the next piece to come from the server.
const STALLED: Duration = Duration::from_secs(30);

/// Runs a snapshot command.
///
/// # Errors
/// When the cluster or the file does not let it.
pub(crate) async fn run(command: SnapshotCommand, global: &Global) -> anyhow::Result<()> {
    match command {
        SnapshotCommand::Save { file } => save(&file, global).await,
        SnapshotCommand::Status { file } => status(&file, global.output).await,
        SnapshotCommand::Restore {
            file,
            name,
            data_dir,
        } => restore(&file, &name, &data_dir, global.output).await,
        SnapshotCommand::ForceNew {
            data_dir,
            accept_data_loss,
        } => force_new(&data_dir, accept_data_loss, global.output).await,
    }
}

async fn save(file: &Path, global: &Global) -> anyhow::Result<()> {
    let shown = file.display();
    if file.exists() {
        bail!("cannot save a snapshot as {shown}: the file exists; choose another name");
    }
    let (client, url) = destination::connect(global, Access::cluster()).await?;
    cluster::ca_of_servers(&client, &url).await?;
    let attempt = || format!("cannot save a snapshot of {url} as {shown}");
    let request = Request::get(PATH).body(crate::common::streaming::unrepeatable(None).await?)?;
    let answer = client.send(request).await.with_context(attempt)?;
    let (head, mut body) = answer.into_parts();
    if !head.status.is_success() {
        let why = body
            .collect()
            .await
            .map(|b| b.to_bytes())
            .unwrap_or_default();
        let why = String::from_utf8_lossy(&why);
        bail!("{}: {} {}", attempt(), head.status, why.trim());
    }
    let about = head
        .headers
        .get(BYTES_ABOUT)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    let progress = progress(about, global.output);
    let (partial, mut out) = PartialFile::create(file).with_context(attempt)?;
    loop {
        let frame = tokio::time::timeout(STALLED, body.frame())
            .await
            .with_context(|| format!("{}: no data received for {STALLED:?}", attempt()))?;
        let Some(frame) = frame else { break };
        if let Ok(data) = frame.with_context(attempt)?.into_data() {
            progress.inc(data.len() as u64);
            out.write_all(&data).await.with_context(attempt)?;
        }
    }
    out.flush().await.with_context(attempt)?;
    out.sync_all().await.with_context(attempt)?;
    drop(out);
    progress.finish_and_clear();
    let found = check(partial.path()).await?;
    partial.persist().with_context(attempt)?;
    show(file, &found, global.output)
}

fn progress(bytes: Option<u64>, format: Format) -> ProgressBar {
    if format == Format::Json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(bytes.unwrap_or_default());
    if let Ok(style) =
        ProgressStyle::with_template("saving {bytes} of about {total_bytes} {bar:30}")
    {
        bar.set_style(style);
    }
    bar
}

/// Reads a whole file and checks all of it.
async fn check(file: &Path) -> anyhow::Result<SnapshotStatus> {
    let path = file.to_owned();
    let status = tokio::task::spawn_blocking(move || raft_store::snapshot_status(&path)).await?;
    status.with_context(|| format!("cannot use the snapshot {}", file.display()))
}

async fn status(file: &Path, format: Format) -> anyhow::Result<()> {
    show(file, &check(file).await?, format)
}

fn show(file: &Path, found: &SnapshotStatus, format: Format) -> anyhow::Result<()> {
    let hash = hex::encode(found.content_hash);
    let members: Vec<&str> = found.members.iter().map(|m| m.name.as_str()).collect();
    match format {
        Format::Json => output::json(&json!({
            "file": file,
            "bytes": found.bytes,
            "format": match found.format {
                SnapshotFormat::Own(version) => json!(version),
                SnapshotFormat::Etcd => json!("etcd"),
            },
            "hash": hash,
            "clusterId": format!("{:x}", found.cluster_id),
            "revision": found.revision,
            "compacted": found.compacted,
            "keys": found.keys,
            "members": members,
        })),
        Format::Text => {
            let cluster = match found.format {
                SnapshotFormat::Own(_) => {
                    format!("{:x} of {}", found.cluster_id, members.join(", "))
                }
                SnapshotFormat::Etcd => "not recorded in etcd's format".to_owned(),
            };
            output::text(&format!(
                "{}: verified, {}\n  revision  {}, history since {}\n  keys      {}\n  cluster   {cluster}\n  hash      {hash}\n",
                file.display(),
                output::size(found.bytes),
                found.revision,
                found.compacted,
                found.keys,
            ))
        }
    }
}

/// A new cluster of one server with what a file holds.
async fn restore(file: &Path, name: &str, data_dir: &Path, format: Format) -> anyhow::Result<()> {
    let name = machine::name(Some(name))?;
    let place = DataDir::open(Some(data_dir), "")?.lock().await?;
    let config = raft_store::Config::new(name.clone(), place.store());
    let (path, skipped) = (file.to_owned(), revisions_to_skip());
    let group = tokio::task::spawn_blocking(move || raft_store::restore(&path, &config, skipped))
        .await?
        .with_context(|| {
            format!(
                "cannot restore the snapshot {} into {}",
                file.display(),
                data_dir.display()
            )
        })?;
    begun("server", &name, data_dir, (&group, skipped), None, format)
}

/// A new cluster of the one server that is left of another.
async fn force_new(data_dir: &Path, accept_loss: bool, format: Format) -> anyhow::Result<()> {
    // A wrong name must not become a folder.
    if !data_dir.is_dir() {
        bail!("there is no data directory {}", data_dir.display());
    }
    // `euston store` has nothing but the store there.
    let alone = raft_store::Config::new("", data_dir).is_begun();
    let store = if alone {
        data_dir.to_owned()
    } else {
        DataDir::open(Some(data_dir), "")?.store()
    };
    if raft_store::Config::new("", &store).is_begun() {
        permissions::restrict(&store, permissions::OF_STORE);
    }
    // All keys of `euston store` are the user's.
    let record: fn(u64, u64) -> Txn = match alone {
        true => |_, _| Txn::default(),
        false => retirement::record::txn,
    };
    let skipped = revisions_to_skip();
    let directory = data_dir.to_owned();
    let force = move || {
        if !alone {
            data_log::check(&directory, &store, accept_loss)?;
        }
        let group = raft_store::force_new_group_with(&store, skipped, record)?;
        retirement::marker::remove(&store)?;
        anyhow::Ok((group, euston_data_log::force_new(&directory)?))
    };
    let (group, data_log) = tokio::task::spawn_blocking(force)
        .await?
        .with_context(|| format!("cannot create a new cluster from {}", data_dir.display()))?;
    let name = group.members.first().map(|m| m.name.clone());
    let command = if alone { "store" } else { "server" };
    begun(
        command,
        &name.unwrap_or_default(),
        data_dir,
        (&group, skipped),
        data_log,
        format,
    )
}

/// `command` is what runs the new cluster's first server, and `skipped` the number of revisions that it has left out.
/// `data_log` is the revision of the server's data log.
fn begun(
    command: &str,
    name: &str,
    data_dir: &Path,
    (group, skipped): (&NewGroup, u64),
    data_log: Option<u64>,
    format: Format,
) -> anyhow::Result<()> {
    let previous = group.revision - skipped;
    let data = data_log.map(|revision| format!("Its data log is at revision {revision}.\n"));
    match format {
        Format::Json => output::json(&json!({
            "name": name,
            "dataDir": data_dir,
            "clusterId": format!("{:x}", group.cluster_id),
            "memberId": format!("{:x}", group.member_id),
            "revision": group.revision,
            "previousRevision": previous,
            "dataLogRevision": data_log,
            "uncommittedEntriesKept": group.uncommitted,
        })),
        Format::Text => output::text(&format!(
            "A new cluster {:x} of one server, at revision {} (previous revision {previous}).\n{}Start it, then let the others join with data directories that have nothing but `nodes`:\n\n  euston {command} --name {name} --data-dir {}\n",
            group.cluster_id,
            group.revision,
            data.unwrap_or_default(),
            data_dir.display(),
        )),
    }
}
