//! `euston volume`: the files of one claim.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use euston_backup::volume_transfer::{Chunks, Reply, claim_path};
use euston_volumes::Summary;
use futures::StreamExt;
use http::Method;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;
use tokio_util::io::ReaderStream;

use crate::common::destination::{self, Access, FirstEdition};
use crate::common::global::Global;
use crate::common::output::Format;
use crate::common::partial_file::PartialFile;
use crate::common::{output, streaming};
use crate::operator::backup::FromBackupArgs;

/// For the response to begin, and for each further chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_BYTES: usize = 256 << 10;
const REPLY_BYTES_MAX: usize = 1 << 20;

#[derive(Args, Debug, Clone)]
pub(crate) struct VolumeArgs {
    /// The namespace of the claim [default: that of a project with edition 2, or of the kubeconfig's context]
    #[arg(short, long, global = true)]
    namespace: Option<String>,
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum VolumeCommand {
    /// Save a claim's files as a tar archive, while its pods keep running
    Export {
        /// The PersistentVolumeClaim
        claim: String,
        /// A new file
        file: PathBuf,
    },
    /// Fill a claim from a tar archive or a backup, and restart its pods
    Import {
        /// The PersistentVolumeClaim
        claim: String,
        /// An uncompressed tar archive
        #[arg(
            required_unless_present = "from_backup",
            conflicts_with = "from_backup"
        )]
        file: Option<PathBuf>,
        /// Replace the files that the claim has
        #[arg(long)]
        replace: bool,
        /// The node for the volume [default: its present node, or one that can run its pods]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        #[command(flatten)]
        backup: FromBackupArgs,
    },
    /// Move a claim's files to another node. Its pods are stopped meanwhile
    Move {
        /// The PersistentVolumeClaim
        claim: String,
        /// The new node [default: one that can run its pods]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
}

/// The claim that a command addresses.
struct Claim {
    client: kube::Client,
    namespace: String,
    name: String,
    format: Format,
}

/// Runs a volume command.
///
/// # Errors
/// When the cluster, the claim or the file cannot be used.
pub(crate) async fn run(args: VolumeArgs, global: &Global) -> anyhow::Result<()> {
    use VolumeCommand::{Export, Import, Move};
    let access = Access::namespaced(args.namespace.as_deref(), FirstEdition::Kubeconfig)
        .destructive(!matches!(args.command, Export { .. }));
    let (client, _) = destination::connect(global, access).await?;
    let (Export { claim, .. } | Import { claim, .. } | Move { claim, .. }) = &args.command;
    let name = claim.strip_prefix("pvc/").unwrap_or(claim).to_owned();
    let namespace = client.default_namespace().to_owned();
    let is_valid = euston_api::names::dns1123_subdomain(&name).is_empty();
    ensure!(is_valid, "{name:?} is not a valid name of a claim");
    let described = format!("the claim {namespace}/{name}");
    let claim = Claim {
        client,
        namespace,
        name,
        format: global.output,
    };
    match args.command {
        Export { file, .. } => {
            let exported = claim.export(&file).await;
            exported.with_context(|| format!("cannot export {described} to {}", file.display()))
        }
        Import {
            file,
            replace,
            to,
            backup,
            ..
        } => {
            let imported = async {
                let extracted = match backup.find().await? {
                    Some(archive) => Some(archive.claim(&claim.namespace, &claim.name).await?),
                    None => None,
                };
                let path = extracted.as_ref().map(NamedTempFile::path);
                let path = path.or(file.as_deref()).context("no archive is given")?;
                claim.import(path, replace, to.as_deref()).await
            };
            let imported = Box::pin(imported).await;
            imported.with_context(|| format!("cannot import into {described}"))
        }
        Move { to, .. } => {
            let request = (Method::POST, &*with_node("/move?", to.as_deref()));
            let moved = claim.change("Moved", request, None).await;
            moved.with_context(|| format!("cannot move {described}"))
        }
    }
}

fn with_node(path: &str, node: Option<&str>) -> String {
    let mut query = form_urlencoded::Serializer::for_suffix(path.to_owned(), path.len());
    query.extend_pairs(node.map(|node| ("node", node))).finish()
}

/// Reads a whole archive.
async fn check(path: &Path) -> anyhow::Result<Summary> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || {
        let mut file = BufReader::with_capacity(CHUNK_BYTES, File::open(path)?);
        let mut start = Vec::new();
        file.by_ref().take(100).read_to_end(&mut start)?;
        ensure!(
            !euston_backup::archive::is_archive(&start),
            "it is a backup of a cluster; give it to --from-backup"
        );
        Ok(euston_volumes::check(&mut start.chain(file))?)
    })
    .await?
}

fn describe(summary: Summary) -> String {
    let plural = if summary.files == 1 { "" } else { "s" };
    let size = output::size(summary.bytes);
    format!("{} file{plural}, {size}", summary.files)
}

impl Claim {
    async fn send(&self, request: (Method, &str), body: Option<Chunks>) -> anyhow::Result<Chunks> {
        let path = claim_path(&self.namespace, &self.name) + request.1;
        let sent = streaming::send(&self.client, (request.0, &path), body, STALL_TIMEOUT);
        (sent.await?).context("the server runs an older version of Euston")
    }

    async fn export(&self, path: &Path) -> anyhow::Result<()> {
        let (partial, mut file) = PartialFile::create(path)?;
        let mut chunks = self.send((Method::GET, "/files"), None).await?;
        let interrupted = "the export was interrupted; the server's log has the cause";
        while let Some(chunk) = streaming::next(&mut chunks, STALL_TIMEOUT)
            .await
            .context(interrupted)?
        {
            file.write_all(&chunk).await?;
        }
        file.flush().await?;
        file.sync_all().await?;
        let summary = check(partial.path()).await?;
        partial.persist()?;
        match self.format {
            Format::Json => output::json(&json!({
                "namespace": self.namespace, "claim": self.name, "archive": path, "files": summary.files, "bytes": summary.bytes,
            })),
            Format::Text => output::text(&format!(
                "Exported {} to {}: {}\n",
                self.name,
                path.display(),
                describe(summary)
            )),
        }
    }

    async fn import(&self, path: &Path, replace: bool, node: Option<&str>) -> anyhow::Result<()> {
        let unusable = || format!("cannot use {}", path.display());
        // It is read twice.
        let is_file = std::fs::metadata(path).with_context(unusable)?.is_file();
        ensure!(is_file, "{}: it is not a regular file", unusable());
        check(path).await.with_context(unusable)?;
        let file = tokio::fs::File::open(path).await.with_context(unusable)?;
        let archive = ReaderStream::with_capacity(file, CHUNK_BYTES).boxed();
        let path = with_node(&format!("/files?replace={replace}&"), node);
        self.change("Imported", (Method::PUT, &path), Some(archive))
            .await
    }

    /// Requests an import or a move, and prints its result.
    async fn change(
        &self,
        verb: &str,
        request: (Method, &str),
        body: Option<Chunks>,
    ) -> anyhow::Result<()> {
        let (mut chunks, mut text) = (self.send(request, body).await?, Vec::new());
        let lost = "the connection was lost, and the server may still complete the operation";
        while let Some(chunk) = streaming::next(&mut chunks, STALL_TIMEOUT)
            .await
            .context(lost)?
        {
            text.extend_from_slice(&chunk);
            ensure!(text.len() <= REPLY_BYTES_MAX, lost);
        }
        let outcome = match serde_json::from_slice(&text).context(lost)? {
            Reply::Done(outcome) => outcome,
            Reply::Failed(why) => bail!(why),
        };
        for warning in &outcome.warnings {
            eprintln!("warning: {warning}");
        }
        match self.format {
            Format::Json => {
                let mut shown = json!(outcome);
                (shown["namespace"], shown["claim"]) = (json!(self.namespace), json!(self.name));
                output::json(&shown)
            }
            Format::Text => output::text(&format!(
                "{verb} {}: {} on the node {}\n",
                self.name,
                describe(outcome.summary),
                outcome.node
            )),
        }
    }
}
