//! Pushes the image and commits the release. Nothing is written until the server has validated the workload and what follows from it.

use euston_images::ImageClient;
use euston_release::Stage;
use indicatif::ProgressBar;
use serde_json::Value;

use super::migrate;
use super::release_command;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::objects::events;
use crate::developer::deploy::objects::exposure;
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::plan::data::Migrations;
use crate::developer::deploy::plan::removals;
use crate::developer::deploy::plan::workload::Workload;
use crate::developer::deploy::settings::Settings;
use crate::developer::deploy::validate::{self, Validated};
use crate::developer::image::Source;

pub(crate) struct Applied {
    pub(crate) replicas: i32,
    pub(crate) removed: Vec<String>,
    /// The Deployment before the change, or null.
    pub(crate) previous: Value,
    /// The workload after it.
    pub(crate) written: Value,
    pub(crate) exposure: exposure::Change,
    pub(crate) events: Option<events::Changes>,
}

/// The plan with the repository `NAMESPACE/NAME` if the user may push only there, as a team's role allows.
pub(crate) async fn with_repository(target: &Target, settings: &Settings, plan: &Plan) -> Plan {
    let of_team = format!("{}/{}", target.namespace, plan.name);
    let is_team = settings.repository.is_none()
        && target.may_push(&plan.repository).await == Some(false)
        && target.may_push(&of_team).await == Some(true);
    match is_team {
        true => plan.clone().in_repository(of_team),
        false => plan.clone(),
    }
}

/// Also returns the warnings that it has printed.
pub(crate) async fn run(
    target: &Target,
    settings: &Settings,
    (source, plan): (&Source, &Plan),
    migrated: &mut Migrations,
    warnings: &mut Vec<String>,
    spinner: &ProgressBar,
) -> anyhow::Result<(Applied, Vec<String>)> {
    let mut validated = Box::pin(validate::run(target, settings, plan, warnings)).await?;
    // The tag moves last. Until then the registry protects the image from pruning, which a tag would not do if
    // another deployment of the same name moved it.
    let images = ImageClient::new(target.client.clone());
    let tag = format!("{}:deploy", plan.repository);
    images.push_untagged(&tag, source.package()).await?;
    let printed = migrate::run(
        (target, settings),
        &plan.data.migrations,
        migrated,
        warnings,
    )
    .await?;
    let job = Box::pin(release_command::run(
        target,
        settings,
        plan,
        &mut validated,
        spinner,
    ))
    .await?;
    let applied = commit(target, settings, plan, validated).await;
    if let Some(job) = job {
        job.delete().await;
    }
    let applied = applied?;
    images.push_tag(&tag, source.package()).await?;
    Ok((applied, printed))
}

async fn commit(
    target: &Target,
    settings: &Settings,
    plan: &Plan,
    validated: Validated,
) -> anyhow::Result<Applied> {
    let Validated {
        existing,
        exposure,
        events,
        ..
    } = validated;
    if let Some(events) = &events {
        events.begin(target, plan, &existing.deployment).await?;
    }
    if let Some(secret) = validated.secret {
        target.apply(&secret, false).await?;
    }
    if let Some(writer) = &exposure.writer {
        let stage = match plan.workload {
            Workload::Job => Stage::Complete,
            // The check needs the Service to lead to the new pod's port.
            _ if plan.workload.has_rollout_check(settings) => Stage::Started,
            _ => Stage::Starting,
        };
        writer.advance(target, stage).await?;
    }
    for kind in &existing.obsolete {
        target.delete(kind, &plan.name).await?;
    }
    let written = validate::write(target, settings, &validated.workload, false).await?;
    Ok(Applied {
        replicas: validated.replicas,
        removed: removals::of_workload(existing.workload(), &written),
        written,
        exposure,
        events,
        previous: existing.deployment,
    })
}
