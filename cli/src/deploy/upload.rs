//! Deploys a file that the dashboard received.

use anyhow::{Context, anyhow};
use clap::Parser;
use euston_dashboard::Upload;
use serde_json::{Value, json};

use super::args::DeployArgs;
use super::artifact::Artifact;
use super::data::Migrations;
use super::rollout;
use super::target::Target;
use crate::output;

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Flags {
    #[command(flatten)]
    args: DeployArgs,
}

/// Returns the output of `euston deploy -o json`, with `warnings`.
///
/// # Errors
/// If a flag is invalid, or as [`super::run`].
pub(crate) async fn run(
    client: kube::Client,
    server: String,
    upload: Upload,
) -> anyhow::Result<Value> {
    let Flags { mut args } = Flags::try_parse_from(upload.flags).map_err(|error| {
        let text = error.to_string();
        let line = text.lines().next().unwrap_or_default();
        anyhow!("{}", line.trim_start_matches("error: "))
    })?;
    let dir = tempfile::tempdir().context("cannot store the upload")?;
    let name = args.name.as_deref().context("a name is required")?;
    args.path = dir.path().join(format!("{name}.wasm"));
    let written = tokio::fs::write(&args.path, upload.wasm).await;
    written.context("cannot store the upload")?;
    let artifact = Artifact::load(&args).await.map_err(|error| {
        // The temporary directory means nothing to the user.
        let prefix = format!("{}/", dir.path().display());
        anyhow!(output::sentence(&error).replace(&prefix, ""))
    })?;
    let target = Target::new(client, server, args.namespace.as_deref());
    let (source, plan) = (&artifact.source, &artifact.plan);
    let result = rollout::run(&target, &args, source, plan, &mut Migrations::new()).await?;
    let mut deployed = json!(result);
    deployed["warnings"] = artifact.warnings().chain(result.warnings).collect();
    Ok(deployed)
}
