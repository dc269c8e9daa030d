//! `euston backup`: objects, images and CA in one archive; and a server's scheduled backups and restore.

mod archive;
mod location;
mod names;
mod recovery;
mod restore;
mod s3;
mod s3_options;
mod schedule;
mod source;
mod transfer;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use futures::TryStreamExt;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use jiff::Timestamp;
use serde_json::json;

use crate::args::{Format, Global, duration};
use crate::{cluster, machine, output};
use archive::Contents;
use location::Location;
use names::{MANUAL, Name};
pub(crate) use recovery::Recovery;
pub(crate) use restore::Restore;
pub(crate) use s3_options::S3Options;
pub(crate) use schedule::{Schedule, ScheduleOptions};
pub(crate) use source::Source;
use transfer::{Chunks, Depth};

/// The route that serves an archive.
pub(crate) const ARCHIVE_PATH: &str = "/euston/v1/backup";
/// The default time for nodes to reconnect after a restore: three lease renewals.
pub(crate) const NODE_GRACE: &str = "30s";
/// Until the archive begins. The server first copies the images that it lacks.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(280);

#[derive(Args, Debug, Clone)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
    #[command(flatten)]
    s3: S3Options,
}

#[derive(Subcommand, Debug, Clone)]
enum BackupCommand {
    /// Save a verified backup of a running cluster. Volume data is not included
    Save {
        /// A new file or s3://BUCKET/KEY.tar; or a directory or s3://BUCKET/PREFIX, for a generated name
        location: String,
    },
    /// List the backups with generated names, oldest first
    List {
        /// A directory or s3://BUCKET/PREFIX
        location: String,
    },
    /// Read a whole backup and check it
    Verify {
        /// A file or s3://BUCKET/KEY.tar; or a directory or s3://BUCKET/PREFIX, for its newest backup
        location: String,
    },
    /// Restore a backup into an empty data directory. `euston server --restore-from` also starts the server
    Restore {
        /// A file or s3://BUCKET/KEY.tar; or a directory or s3://BUCKET/PREFIX, for its newest backup
        location: String,
        /// The new server's name [default: the host name]
        #[arg(long)]
        name: Option<String>,
        /// The new server's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// How long the backup's nodes have to reconnect before their pods and volumes are replaced
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = NODE_GRACE)]
        node_grace: Duration,
    },
}

/// Runs a backup command.
///
/// # Errors
/// When the cluster or the location cannot be used, or an archive is damaged.
pub(crate) async fn run(args: BackupArgs, global: &Global) -> anyhow::Result<()> {
    use BackupCommand::{List, Save, Verify};
    let (s3, format) = (&args.s3, global.output);
    let (Save { location }
    | List { location }
    | Verify { location }
    | BackupCommand::Restore { location, .. }) = &args.command;
    s3.check_used([location].into_iter())?;
    match &args.command {
        Save { .. } => Box::pin(save(location, s3, global)).await,
        List { .. } => list(&Location::new(location, s3)?, format).await,
        Verify { .. } => {
            let (location, name) = Location::find(location, s3).await?;
            let (archive, scratch) = (location.describe(&name), scratch()?);
            let depth = Depth::Store(scratch.path().to_owned());
            let verified =
                async { transfer::verify(location.open(&name).await?, depth, None).await };
            let contents = Box::pin(verified)
                .await
                .with_context(|| format!("cannot verify {archive}"))?;
            show(&archive, &contents, format)
        }
        BackupCommand::Restore {
            name,
            data_dir,
            node_grace,
            ..
        } => {
            let request = Restore {
                source: location,
                s3,
                name: &machine::name(name.as_deref())?,
                data_dir,
                node_grace: *node_grace,
            };
            Box::pin(restore(&request, format)).await
        }
    }
}

/// For the snapshot, while it is checked.
fn scratch() -> anyhow::Result<tempfile::TempDir> {
    tempfile::tempdir().context("cannot create a temporary directory")
}

async fn save(text: &str, s3: &S3Options, global: &Global) -> anyhow::Result<()> {
    let (location, name) = Location::with_name(text, s3)?;
    let name = name.unwrap_or_else(|| {
        let (time, origin) = (Timestamp::now(), MANUAL.to_owned());
        Name { time, origin }.to_string()
    });
    let (client, url) = cluster::connect(global.kubeconfig.as_deref()).await?;
    let (archive, scratch) = (location.describe(&name), scratch()?);
    let saved = async {
        let chunks = tokio::time::timeout(RESPONSE_TIMEOUT, download(&client)).await??;
        transfer::store(
            chunks,
            Depth::Store(scratch.path().to_owned()),
            &location,
            &name,
        )
        .await
    };
    let contents = saved
        .await
        .with_context(|| format!("cannot save a backup of {url} as {archive}"))?;
    show(&archive, &contents, global.output)
}

async fn download(client: &kube::Client) -> anyhow::Result<Chunks> {
    let request = Request::get(ARCHIVE_PATH).body(kube::client::Body::empty())?;
    let (head, body) = client.send(request).await?.into_parts();
    match head.status {
        StatusCode::OK => Ok(Box::pin(
            body.into_data_stream().map_err(std::io::Error::other),
        )),
        StatusCode::NOT_FOUND => {
            bail!(
                "it is `euston dev` or an older server; an older server has `euston snapshot save`"
            )
        }
        status => {
            let why = body.collect().await?.to_bytes();
            bail!("{status} {}", String::from_utf8_lossy(&why).trim())
        }
    }
}

async fn list(location: &Location, format: Format) -> anyhow::Result<()> {
    let backups = location.backups().await?;
    let path = |name: &Name| location.describe(&name.to_string());
    match format {
        Format::Json => {
            let entry = |(name, bytes): &(Name, u64)| json!({"archive": path(name), "created": name.time, "bytes": bytes, "scheduled": name.origin != MANUAL});
            output::json(&backups.iter().map(entry).collect::<Vec<_>>())
        }
        Format::Text => {
            let row = |(name, bytes): &(Name, u64)| {
                vec![name.time.to_string(), output::size(*bytes), path(name)]
            };
            let rows: Vec<_> = backups.iter().map(row).collect();
            output::text(&output::table(&["CREATED", "SIZE", "ARCHIVE"], &rows))
        }
    }
}

fn show(archive: &str, contents: &Contents, format: Format) -> anyhow::Result<()> {
    let manifest = &contents.manifest;
    match format {
        Format::Json => {
            let mut shown = serde_json::to_value(contents)?;
            shown["archive"] = archive.into();
            output::json(&shown)
        }
        Format::Text => output::text(&format!(
            "{archive}: verified, {}\n  created   {:.0} by Euston {}\n  cluster   {}\n  holds     all objects, the CA, {} image blobs; no volume data\n",
            output::size(contents.bytes),
            manifest.created,
            manifest.version,
            manifest.cluster_id,
            manifest.image_blobs,
        )),
    }
}

async fn restore(request: &Restore<'_>, format: Format) -> anyhow::Result<()> {
    let restored = request.run().await?;
    let created = restored.contents.manifest.created;
    match format {
        Format::Json => output::json(&json!({
            "archive": restored.archive,
            "created": created,
            "name": request.name,
            "dataDir": request.data_dir,
            "clusterId": format!("{:x}", restored.group.cluster_id),
            "revision": restored.group.revision,
        })),
        Format::Text => output::text(&format!(
            "Restored {}, taken at {created:.0}.\n{}\n\n  euston server --name {} --data-dir {}\n",
            restored.archive,
            request.notice(),
            request.name,
            request.data_dir.display(),
        )),
    }
}
