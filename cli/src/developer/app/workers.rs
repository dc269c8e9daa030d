//! The named workers of an application.

use std::time::Duration;

use anyhow::anyhow;
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::Value;

use super::model::{App, assemble};
use super::{health, lookup};
use crate::common::output;
use crate::developer::deploy::Target;
use crate::developer::deploy::objects::workers;

/// Their Deployments, by name.
pub(super) async fn of(target: &Target, app: &App) -> anyhow::Result<Vec<App>> {
    if app.kind != "Deployment" || !app.is_deployed() {
        return Ok(Vec::new());
    }
    let all = target.list_optional("Deployment").await?.into_iter();
    let own = all.filter(|one| workers::belongs_to(one, app.name()));
    Ok(assemble(own.map(|one| ("Deployment", one)).collect()))
}

/// Waits until they run the release that the application has now.
pub(super) async fn wait(target: &Target, app: &App, limit: Duration) -> anyhow::Result<()> {
    let wait = async {
        let app = lookup::refresh(target, app).await?;
        workers::wait(target, &app.workload, &ProgressBar::hidden()).await
    };
    let result = tokio::time::timeout(limit, Box::pin(wait)).await;
    result.map_err(|_| anyhow!("the workers of {} are not ready after {limit:?}", app.id()))?
}

/// In `status -o json`.
#[derive(Serialize)]
pub(super) struct Summary {
    name: String,
    status: &'static str,
    reason: String,
    ready: i64,
    replicas: i64,
}

pub(super) async fn summaries(target: &Target, app: &App) -> anyhow::Result<Vec<Summary>> {
    let mut all = Vec::new();
    for worker in &of(target, app).await? {
        let children = lookup::children(target, Some(worker)).await?;
        let (status, reason) = health::health(
            worker,
            health::progress(worker, &children, None),
            &Value::Null,
        );
        let (ready, replicas) = worker.replicas();
        all.push(Summary {
            name: worker.name().to_owned(),
            status,
            reason,
            ready,
            replicas,
        });
    }
    Ok(all)
}

pub(super) fn table(all: &[Summary]) -> String {
    let rows = all.iter().map(|one| {
        let reason = one.reason.lines().next().unwrap_or_default();
        vec![
            one.name.clone(),
            one.status.to_owned(),
            format!("{}/{}", one.ready, one.replicas),
            reason.to_owned(),
        ]
    });
    output::table(
        &["WORKER", "STATUS", "READY", "REASON"],
        &Vec::from_iter(rows),
    )
}
