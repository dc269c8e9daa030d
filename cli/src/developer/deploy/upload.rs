//! Deploys a file that the dashboard received.

use anyhow::{Context, anyhow};
use euston_builder::project::NAME_LABEL;
use euston_dashboard::Upload;
use serde_json::{Value, json};

use crate::common::cluster::Connection;
use crate::common::output;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::commit::replace;
use crate::developer::deploy::load::artifact::Artifact;
use crate::developer::deploy::plan::data::Migrations;
use crate::developer::deploy::rollout;
use crate::developer::deploy::settings::Settings;
use crate::developer::deploy::settings::flags::DeployArgs;

/// Returns at least `kind`, `namespace`, `name` and `warnings`. An existing Deployment keeps its settings.
///
/// # Errors
/// If a flag is invalid, or as [`crate::developer::deploy::run`].
pub(crate) async fn run(
    client: kube::Client,
    server: String,
    upload: Upload,
) -> anyhow::Result<Value> {
    let mut flags = DeployArgs::parse_flags(upload.flags).map_err(|error| {
        let text = error.to_string();
        let line = text.lines().next().unwrap_or_default();
        anyhow!("{}", line.trim_start_matches("error: "))
    })?;
    let dir = tempfile::tempdir().context("cannot store the upload")?;
    let name = flags.name.as_deref().context("a name is required")?;
    flags.path = dir.path().join(format!("{name}.wasm"));
    let written = tokio::fs::write(&flags.path, upload.wasm).await;
    written.context("cannot store the upload")?;
    let settings = Settings::read(&flags)?;
    let artifact = Artifact::load(&settings).await.map_err(|error| {
        // The temporary directory means nothing to the user.
        let prefix = format!("{}/", dir.path().display());
        anyhow!(output::sentence(&error).replace(&prefix, ""))
    })?;
    let target = Target::new(
        Connection::new(client, server),
        settings.namespace.as_deref(),
    );
    let (source, plan) = (&artifact.source, &artifact.plan);
    let (name, limit) = (&plan.name, settings.timeout());
    let work = async {
        let existing = target.get("Deployment", name).await?;
        if existing["metadata"]["labels"][NAME_LABEL] == *name {
            let warnings = replace::run(&target, &settings, &artifact, &existing).await?;
            return anyhow::Ok(Some(warnings));
        }
        Ok(None)
    };
    let replaced = tokio::time::timeout(limit, Box::pin(work)).await;
    let replaced = replaced.map_err(|_| anyhow!("{name} timed out after {limit:?}"))??;
    let (mut deployed, warnings) = match replaced {
        Some(warnings) => {
            let app = json!({"kind": "Deployment", "namespace": target.namespace, "name": name});
            (app, warnings)
        }
        None => {
            let result =
                rollout::run(&target, &settings, source, plan, &mut Migrations::new()).await?;
            (json!(result), result.warnings)
        }
    };
    deployed["warnings"] = artifact.warnings().chain(warnings).collect();
    Ok(deployed)
}
