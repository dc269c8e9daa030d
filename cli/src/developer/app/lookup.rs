//! Reads applications and their pods from the cluster.

use anyhow::{Context, bail, ensure};
use euston_api::names;
use euston_api::selector::LabelSelector;
use euston_release::commands::COMMAND;
use futures::future::try_join_all;
use serde_json::Value;

use super::args::Name;
use super::health::Children;
use super::model::{App, KINDS, SPIN_APP, assemble, controller};
use super::session::Session;
use crate::developer::deploy::Target;

/// The applications of the namespace, without the Jobs of CronJobs and commands.
pub(crate) async fn all(target: &Target) -> anyhow::Result<Vec<App>> {
    let lists = KINDS.map(|kind| async move {
        let objects = match kind {
            "Deployment" => target.list(kind, "").await?,
            _ => target.list_optional(kind).await?,
        };
        anyhow::Ok(objects.into_iter().map(move |object| (kind, object)))
    });
    let objects = try_join_all(lists).await?.into_iter().flatten();
    let objects = objects.filter(|(kind, object)| {
        *kind != "Job"
            || (controller(object).is_none() && object["metadata"]["labels"][COMMAND].is_null())
    });
    Ok(assemble(objects.collect()))
}

/// The application that the argument or the project names.
pub(super) async fn selected(session: &Session, argument: &Name) -> anyhow::Result<App> {
    let name = session.name(argument.name.as_deref(), "NAME")?;
    let found = find(&session.target, name).await?;
    found.with_context(|| format!("there is no application {name} in {}", session.location))
}

/// `text` is `NAME` or `KIND/NAME`.
pub(super) async fn find(target: &Target, text: &str) -> anyhow::Result<Option<App>> {
    let (wanted, name) = text.split_once('/').unwrap_or(("", text));
    let is_wanted = |kind: &str| wanted.is_empty() || kind.eq_ignore_ascii_case(wanted);
    ensure!(
        KINDS.into_iter().any(is_wanted),
        "unknown kind {wanted:?}; expected one of {}",
        KINDS.join(", ").to_lowercase()
    );
    ensure!(
        names::dns1123_subdomain(name).is_empty(),
        "invalid application name {name:?}"
    );
    let gets = KINDS.map(|kind| async move {
        let object = match kind {
            "Deployment" => target.get(kind, name).await?,
            _ => target.get_optional(kind, name).await?,
        };
        anyhow::Ok((kind, object))
    });
    let mut objects = try_join_all(gets).await?;
    objects.retain(|(_, object)| !object.is_null());
    let mut apps = assemble(objects);
    apps.retain(|app| is_wanted(app.kind) || is_wanted(app.workload_kind()));
    if let [first, second, ..] = &apps[..] {
        bail!(
            "{name} is ambiguous; write {} or {}",
            first.id(),
            second.id()
        );
    }
    Ok(apps.pop())
}

/// The application as it is now.
pub(super) async fn refresh(target: &Target, app: &App) -> anyhow::Result<App> {
    let object = target.get(app.kind, app.name()).await?;
    ensure!(!object.is_null(), "{} was deleted", app.id());
    let workload = match app.kind {
        SPIN_APP => target.get("Deployment", app.name()).await?,
        _ => object.clone(),
    };
    Ok(App {
        kind: app.kind,
        object,
        workload,
    })
}

/// Those of one application, or of the whole namespace.
pub(super) async fn children(target: &Target, app: Option<&App>) -> anyhow::Result<Children> {
    let selector = match app.map(|app| &app.workload["spec"]["selector"]) {
        None => String::new(),
        Some(Value::Null) => return Ok(Children::default()),
        Some(selector) => {
            let selector = serde_json::from_value(selector.clone())?;
            LabelSelector::from_api(Some(&selector))?.to_string()
        }
    };
    let (sets, pods) = tokio::try_join!(
        target.list("ReplicaSet", &selector),
        target.list("Pod", &selector)
    )?;
    Ok(Children { sets, pods })
}
