//! `euston encryption`, and the flags for encryption at rest.

mod flags;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use euston_plane::encryption::discard;
use euston_plane::encryption::report::{PATH, Report};
use http::Request;
use serde_json::json;

use crate::common::destination::{self, Access};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::Format;
pub(crate) use flags::EncryptionArgs;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(280);
/// What encryption at rest does not cover, by place.
const UNENCRYPTED: [(&str, &str); 3] = [
    (
        "servers",
        "all other objects, key-value entries, databases and their history, blobs, events, images, the CA's key and tokens",
    ),
    (
        "nodes",
        "copies of databases, volumes, images, logs, the node's key, and the Secrets of its pods",
    ),
    (
        "backups",
        "the servers' data above and volumes, unless saved with --age-recipient or --backup-age-recipient",
    ),
];

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum EncryptionCommand {
    /// Show whether Secrets are encrypted, and with which key. Fails if a server is unreachable or lacks that key
    Status,
    /// Encrypt existing Secrets and signing keys, and remove their plaintext from all servers' stores. Also resumes an
    /// interrupted run
    Enable,
    /// Encrypt everything again with a new data key, protected by the first provider key or the present CA's key
    Rotate,
    /// Delete all Secrets and signing keys of a stopped server whose key is lost, so that its other objects can be used
    DiscardSecrets {
        /// The server's name; `dev` for `euston dev`
        #[arg(long)]
        name: String,
        /// The server's data directory. Copy it first
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Confirm the deletion, which cannot be undone
        #[arg(long, required = true)]
        yes: bool,
    },
}

/// Runs an encryption command.
///
/// # Errors
/// When the cluster cannot be reached or refuses, or a server needs attention.
pub(crate) async fn run(command: EncryptionCommand, global: &Global) -> anyhow::Result<()> {
    let access = Access::cluster().destructive(!matches!(command, EncryptionCommand::Status));
    let request = match command {
        EncryptionCommand::Status => Request::get(PATH),
        EncryptionCommand::Enable => Request::post(format!("{PATH}/enable")),
        EncryptionCommand::Rotate => Request::post(format!("{PATH}/rotate")),
        EncryptionCommand::DiscardSecrets { name, data_dir, .. } => {
            let deleted = discard::run(&name, &data_dir).await?;
            return match global.output {
                Format::Json => output::json(&json!({ "deleted": deleted })),
                Format::Text => output::text(&format!(
                    "Deleted {deleted} Secrets and signing keys. Start the server, and run `euston encryption enable`.\n"
                )),
            };
        }
    };
    let (client, url) = destination::connect(global, access).await?;
    let response = tokio::time::timeout(REQUEST_TIMEOUT, client.request(request.body(Vec::new())?));
    let response = response.await.with_context(|| {
        format!("{url} did not respond within {REQUEST_TIMEOUT:?}; a migration continues, see `euston encryption status`")
    })?;
    let report: Report = match response {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            bail!("{url} runs a version without encryption at rest; upgrade it")
        }
        Err(kube::Error::Api(status)) => bail!("{}", status.message),
        response => response.with_context(|| format!("cannot reach {url}"))?,
    };
    match global.output {
        Format::Json => {
            let mut shown = serde_json::to_value(&report)?;
            shown["unencrypted"] = UNENCRYPTED.into_iter().collect();
            output::json(&shown)?;
        }
        Format::Text => {
            let places = UNENCRYPTED.map(|(place, data)| format!("  {place:<12}{data}\n"));
            output::text(&format!(
                "{}It covers only Secrets and signing keys. These stay in plaintext:\n{}",
                text(&report),
                places.concat()
            ))?;
        }
    }
    let problems = report.problems();
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}

fn text(report: &Report) -> String {
    let status = &report.status;
    let (Some(number), Some(created), Some(wrapped_by)) =
        (status.data_key, status.created, &status.wrapped_by)
    else {
        return format!(
            "Encryption at rest is off: {} Secrets and signing keys are stored in plaintext.\nRun `euston encryption enable`.\n",
            status.plaintext
        );
    };
    let mut text = format!(
        "Encryption at rest is on.\n  data key    {number}, created at {created:.0}\n  wrapped by  {wrapped_by}\n  values      {} with this key, {} with an older key, {} in plaintext\n",
        status.current, status.older, status.plaintext
    );
    let mut firsts = report
        .servers
        .iter()
        .filter_map(|server| server.keys.first());
    if status.migrating {
        text +=
            "A migration is running or was interrupted; `euston encryption enable` resumes it.\n";
    } else if let Some(next) = firsts.find(|key| key.fingerprint != wrapped_by.fingerprint) {
        text += &format!("Run `euston encryption rotate` to use {next}.\n");
    }
    text
}
