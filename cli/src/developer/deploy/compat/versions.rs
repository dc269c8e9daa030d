//! Finds the members of a cluster that run a release before 0.4.0.

use anyhow::bail;

use crate::common::version::earlier;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::text;
use crate::developer::deploy::plan::Plan;

/// # Errors
/// If the plan needs something that such a member lacks.
pub(crate) async fn check(target: &Target, plan: &Plan) -> anyhow::Result<()> {
    if plan.workload.protocol().is_some() {
        require(
            target,
            "does not read the requests to a server's socket",
            ", or use --protocol tcp",
        )
        .await?;
    }
    if plan.is_resident {
        require(
            target,
            "has no process mode",
            ", or set `mode = \"handler\"` under [sandbox]",
        )
        .await?;
    }
    if plan.has_commands() {
        check_commands(target).await?;
    }
    Ok(())
}

/// # Errors
/// If there is such a member.
pub(crate) async fn check_commands(target: &Target) -> anyhow::Result<()> {
    require(target, "cannot run an application's other commands", "").await
}

async fn require(target: &Target, lack: &str, alternative: &str) -> anyhow::Result<()> {
    match outdated(target).await? {
        Some(version) => bail!(
            "Euston {version}, which part of the cluster runs, {lack}; upgrade every server and node{alternative}"
        ),
        None => Ok(()),
    }
}

/// The version of one such member. Without the right to list nodes, only that of the server is known.
pub(crate) async fn outdated(target: &Target) -> anyhow::Result<Option<String>> {
    let nodes = target.list_optional("Node").await?;
    let server = target.client.apiserver_version().await?.git_version;
    let versions = nodes
        .iter()
        .map(|node| text(&node["status"]["nodeInfo"]["kubeletVersion"]));
    Ok(versions
        .chain([&*server])
        .find_map(earlier)
        .map(str::to_owned))
}
