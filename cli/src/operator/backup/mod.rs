//! `euston backup`: objects, images, volumes and CA in one archive.

mod extract;
mod flags;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use euston_backup::archive::Contents;
use euston_backup::catalog::{self, Clusters};
use euston_backup::location::Location;
use euston_backup::names::{MANUAL, Name};
use euston_backup::selection::Listed;
use euston_backup::service::ARCHIVE_PATH;
use euston_backup::transfer::{self, Depth};
use euston_backup::volume_entries::State;
use euston_backup::{Identities, Recipient, Restore, S3Options};
use euston_machine::machine;
use http::Method;
use jiff::Timestamp;
use serde_json::json;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output::Format;
use crate::common::parse::duration;
use crate::common::{output, streaming};
use flags::IdentityArgs;
pub(crate) use flags::{FromBackupArgs, S3Args, ScheduleArgs};

/// The default time for nodes to reconnect after a restore: three lease renewals.
pub(crate) const NODE_GRACE: &str = "30s";
/// Until the archive begins. The server first copies the images that it lacks.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(280);

#[derive(Args, Debug, Clone)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
    #[command(flatten)]
    s3: S3Args,
}

#[derive(Subcommand, Debug, Clone)]
enum BackupCommand {
    /// Save a verified backup of a running cluster.
    Save {
        /// A new file or s3://BUCKET/KEY.tar; or a directory or s3://BUCKET/PREFIX, for a generated name
        location: String,
        /// Encrypt the backup to this public key from `age-keygen`; may be repeated
        #[arg(long, value_name = "KEY")]
        age_recipient: Vec<Recipient>,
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
        #[command(flatten)]
        identity: IdentityArgs,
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
        /// How long the backup's nodes have to reconnect before their pods and volumes go to other nodes
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = NODE_GRACE)]
        node_grace: Duration,
        #[command(flatten)]
        identity: IdentityArgs,
    },
}

/// Runs a backup command.
///
/// # Errors
/// When the cluster or the location cannot be used, or an archive is damaged.
pub(crate) async fn run(args: BackupArgs, global: &Global) -> anyhow::Result<()> {
    use BackupCommand::{List, Save, Verify};
    let (s3, format) = (&args.s3.options(), global.output);
    let (Save { location, .. }
    | List { location }
    | Verify { location, .. }
    | BackupCommand::Restore { location, .. }) = &args.command;
    s3.check_used([location].into_iter())?;
    match &args.command {
        Save { age_recipient, .. } => Box::pin(save(location, s3, age_recipient, global)).await,
        List { .. } => list(&Location::new(location, s3)?, format).await,
        Verify { identity, .. } => {
            let identities = &Identities::read(identity.age_identity.as_deref())?;
            let (location, name) =
                catalog::find(location, s3, identities, Clusters::TakeNewest).await?;
            let (archive, scratch) = (location.describe(&name), scratch()?);
            let depth = Depth::Store(scratch.path().to_owned());
            let contents = transfer::verify(&location, &name, identities, depth)
                .await
                .with_context(|| format!("cannot verify {archive}"))?;
            show(&archive, &contents, format)?;
            contents.check_intact()
        }
        BackupCommand::Restore {
            name,
            data_dir,
            node_grace,
            identity,
            ..
        } => {
            let request = Restore {
                source: location,
                s3,
                identity: identity.age_identity.as_deref(),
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

async fn save(
    text: &str,
    s3: &S3Options,
    recipients: &[Recipient],
    global: &Global,
) -> anyhow::Result<()> {
    let (location, name) = Location::with_name(text, s3)?;
    let name = name.unwrap_or_else(|| {
        let (time, origin) = (Timestamp::now(), MANUAL.to_owned());
        Name {
            time,
            origin,
            is_encrypted: !recipients.is_empty(),
        }
        .to_string()
    });
    let (client, url) = destination::connect(global, Access::cluster()).await?;
    let (archive, scratch) = (location.describe(&name), scratch()?);
    let saved = async {
        let request = (Method::GET, &*format!("{ARCHIVE_PATH}?volumes=true"));
        let chunks = streaming::send(&client, request, None, RESPONSE_TIMEOUT).await?;
        let chunks = chunks.context(
            "it is `euston dev` or an older server; an older server has `euston snapshot save`",
        )?;
        transfer::store(
            chunks,
            Depth::Store(scratch.path().to_owned()),
            &location,
            &name,
            recipients,
        )
        .await
    };
    let contents = saved
        .await
        .with_context(|| format!("cannot save a backup of {url} as {archive}"))?;
    show(&archive, &contents, global.output)?;
    contents.check_intact()
}

async fn list(location: &Location, format: Format) -> anyhow::Result<()> {
    let (backups, now) = (
        catalog::list(location, &Identities::default(), |_| true).await?,
        Timestamp::now(),
    );
    let path = |one: &Listed| location.describe(&one.name.to_string());
    match format {
        Format::Json => {
            let entry = |one: &Listed| {
                json!({
                    "archive": path(one), "created": one.name.time, "bytes": one.bytes, "scheduled": one.name.origin != MANUAL,
                    "clusterId": one.cluster, "future": one.is_in_future(now), "missingVolumes": one.missing_volumes(),
                    "damagedDatabases": one.damaged_databases(),
                    "lostBlobs": one.lost_blobs(), "encrypted": one.name.is_encrypted,
                })
            };
            output::json(&backups.iter().map(entry).collect::<Vec<_>>())
        }
        Format::Text => {
            let row = |one: &Listed| {
                let future = one
                    .is_in_future(now)
                    .then(|| "dated in the future".to_owned());
                let missing = [
                    ("volumes missing", one.missing_volumes().len()),
                    ("databases damaged", one.damaged_databases().len()),
                    ("image blobs lost", one.lost_blobs().len()),
                ];
                let missing = missing
                    .iter()
                    .filter(|(_, count)| *count > 0)
                    .map(|(what, count)| format!("{what}: {count}"));
                vec![
                    one.name.time.to_string(),
                    output::size(one.bytes),
                    path(one),
                    one.cluster.clone().unwrap_or_else(|| "unknown".to_owned()),
                    Vec::from_iter(future.into_iter().chain(missing)).join(", "),
                ]
            };
            let rows: Vec<_> = backups.iter().map(row).collect();
            let header = ["CREATED", "SIZE", "ARCHIVE", "CLUSTER", "NOTE"];
            output::text(&output::table(&header, &rows))
        }
    }
}

fn show(archive: &str, contents: &Contents, format: Format) -> anyhow::Result<()> {
    let manifest = &contents.manifest;
    for volume in contents.missing() {
        eprintln!("warning: the backup lacks the claim {volume}");
    }
    match format {
        Format::Json => {
            let mut shown = serde_json::to_value(contents)?;
            shown["archive"] = archive.into();
            output::json(&shown)
        }
        Format::Text => {
            let all = contents.volumes.iter();
            let (saved, others): (Vec<_>, Vec<_>) = all.partition(|one| one.state == State::Saved);
            let damaged = contents.damaged_databases.iter();
            let lost = contents.lost.images.iter();
            let lacks: String = others
                .iter()
                .map(|one| format!("  lacks     {one}\n"))
                .chain(damaged.map(|one| format!("  damaged   {one}\n")))
                .chain(lost.map(|one| format!("  lacks     the image {one}\n")))
                .collect();
            output::text(&format!(
                "{archive}: verified, {}, {}\n  created   {:.0} by Euston {}\n  cluster   {}\n  holds     all objects{}, the CA, {} image blobs, the files of {} of {} claims\n{lacks}",
                output::size(contents.bytes),
                if contents.encrypted {
                    "encrypted"
                } else {
                    "not encrypted"
                },
                manifest.created,
                manifest.version,
                manifest.cluster_id,
                if manifest.databases {
                    " and replicated data"
                } else {
                    ""
                },
                manifest.image_blobs,
                saved.len(),
                contents.volumes.len(),
            ))
        }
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
            "volumes": restored.contents.volumes,
            "damagedDatabases": restored.contents.damaged_databases,
            "lostImages": restored.contents.lost.images,
        })),
        Format::Text => output::text(&format!(
            "Restored {}, taken at {created:.0}.\n{}\n\n  euston server --name {} --data-dir {}\n",
            restored.archive,
            request.notice(&restored.contents),
            request.name,
            request.data_dir.display(),
        )),
    }
}
