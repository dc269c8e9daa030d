//! `euston image prune`

use anyhow::{Context, bail};
use euston_images::{ImageClient, ImageError, Listed};
use http::StatusCode;
use serde_json::json;

use crate::common::output::{self, Format};

/// Prunes the named repositories, or all those in which the user may delete. Reports what it removed even if it then fails.
pub(super) async fn run(
    images: &ImageClient,
    repositories: Vec<String>,
    dry_run: bool,
    format: Format,
) -> anyhow::Result<()> {
    let mut pruned = Vec::new();
    let outcome = if repositories.is_empty() {
        prune_all(images, dry_run, &mut pruned).await
    } else {
        prune_named(images, &repositories, dry_run, &mut pruned).await
    };
    if outcome.is_ok() || !pruned.is_empty() {
        match format {
            Format::Json => output::json(&json!({"pruned": pruned, "dryRun": dry_run}))?,
            Format::Text => output::text(&text(&pruned, dry_run))?,
        }
    }
    outcome
}

async fn prune_named(
    images: &ImageClient,
    repositories: &[String],
    dry_run: bool,
    pruned: &mut Vec<Listed>,
) -> anyhow::Result<()> {
    // A wrong name fails before anything is removed.
    for name in repositories {
        if images.list_repository(name).await?.is_empty() {
            bail!("there is no repository {name}");
        }
    }
    for name in repositories {
        match images.prune(name, dry_run).await {
            Err(ImageError::NotFound { .. }) => {}
            removed => pruned.extend(removed?),
        }
    }
    Ok(())
}

async fn prune_all(
    images: &ImageClient,
    dry_run: bool,
    pruned: &mut Vec<Listed>,
) -> anyhow::Result<()> {
    let repositories = match images.repositories().await {
        Err(error) if is_forbidden(&error) => {
            return Err(error).context("name the repositories to prune");
        }
        repositories => repositories?,
    };
    let mut refusals = Vec::new();
    for name in &repositories {
        match images.prune(name, dry_run).await {
            Err(error) if is_forbidden(&error) => refusals.push(error),
            // Deleted since the catalogue was read.
            Err(ImageError::NotFound { .. }) => {}
            removed => pruned.extend(removed?),
        }
    }
    let (skipped, all) = (refusals.len(), repositories.len());
    match refusals.into_iter().next() {
        Some(error) if skipped == all => return Err(error.into()),
        Some(_) => {
            eprintln!(
                "warning: skipped {skipped} of {all} repositories, in which you may not delete"
            );
        }
        None => {}
    }
    Ok(())
}

fn is_forbidden(error: &ImageError) -> bool {
    matches!(error, ImageError::Refused { status, .. } if *status == StatusCode::FORBIDDEN)
}

fn text(pruned: &[Listed], dry_run: bool) -> String {
    if pruned.is_empty() {
        return "No unused images.\n".to_owned();
    }
    let outcome = if dry_run {
        "would be deleted"
    } else {
        "deleted"
    };
    let line = |image: &Listed| format!("{}@{} {outcome}\n", image.name, image.digest);
    pruned.iter().map(line).collect()
}
