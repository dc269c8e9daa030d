//! `euston app rollback`

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use euston_api::labels::CONFIG_CHANGED_AT;
use euston_api::labels::{DEPLOYMENT_REVISION, ROLLED_BACK};
use euston_api::scaling::REPLICAS_AWAKE;
use euston_gateway::annotations::BASIC_AUTH_SECRET;
use euston_images::{ImageClient, ImageError};
use euston_release::{Exposure, Status};
use serde_json::{Value, json};

use super::args::RollbackArgs;
use super::model::{App, SPIN_APP, annotation, id, name};
use super::references::references;
use super::releases::{self, Release, State, content, images, spec_fields};
use super::session::{Session, bounded};
use super::wait::{self, Outcome};
use super::{health, lookup, status, workers};
use crate::common::output::{self, Format};
use crate::developer::deploy::Target;
use crate::developer::deploy::objects::events;
use crate::developer::deploy::wait::progress::release_status;

/// How often a Deployment is read until its controller has recorded the current template as a revision.
const POLL: Duration = Duration::from_millis(50);

/// Tries the candidates in turn. If the pods of all of them crash, the application gets its present template again.
pub(super) async fn run(session: &Session, args: &RollbackArgs) -> anyhow::Result<()> {
    let (target, started) = (&session.target, Instant::now());
    let app = bounded(lookup::selected(session, &args.app)).await?;
    check(&app)?;
    let app = &bounded(observed(target, app)).await?;
    let children = bounded(lookup::children(target, Some(app))).await?;
    let all = releases::releases(app, &children.sets);
    let candidates = match args.to {
        Some(revision) => vec![requested(app, &all, revision)?],
        None => releases::candidates(app, &all),
    };
    let (mut skipped, mut is_changed) = (Vec::new(), false);
    let mut active = all.iter().find(|release| release.state == State::Current);
    for release in candidates {
        let (revision, template) = (release.revision, &with_current_config(app, release));
        if let Some(missing) = bounded(missing(target, app, template)).await? {
            skipped.push(format!(
                "revision {revision} needs {missing}, which no longer exists"
            ));
            continue;
        }
        bounded(switch(target, app, active, template)).await?;
        (active, is_changed) = (Some(release), true);
        let left = args.timeout.saturating_sub(started.elapsed());
        match wait::until_ready(target, app, left, |now| has_template(now, template)).await? {
            Outcome::Ready => {
                let subscribed =
                    Box::pin(events::wait_for_release(target, app.name(), release.set));
                output::warnings(&bounded(subscribed).await?);
                bounded(warn_of_authentication(target, app)).await?;
                let passed = all.iter().filter(|one| {
                    args.to.is_none() && one.state == State::NeverReady && one.revision > revision
                });
                skipped.extend(
                    passed.map(|one| format!("revision {} never became ready", one.revision)),
                );
                workers::wait(target, app, args.timeout).await?;
                return report(session, app, release, &skipped);
            }
            Outcome::Crashed(why) => skipped.push(format!("revision {revision} crashes: {why}")),
        }
    }
    if is_changed {
        bounded(switch(target, app, active, app.template())).await?;
        bounded(warn_of_authentication(target, app)).await?;
    }
    ensure!(
        skipped.is_empty(),
        "cannot roll back {}, which keeps its release: {}",
        app.id(),
        skipped.join("; ")
    );
    let hint = match all.len() {
        0 | 1 => "",
        _ => "; --to selects any revision that `euston app status` lists",
    };
    bail!("{} has no earlier working release{hint}", app.id())
}

/// The template of a release. Pods that outlived a failed rollout have missed every restart for a changed Secret since then.
fn with_current_config(app: &App, release: &Release<'_>) -> Value {
    let mut template = release.template().clone();
    let changed_at = &app.template()["metadata"]["annotations"][CONFIG_CHANGED_AT];
    if changed_at.is_string() && release.set["spec"]["replicas"] != 0 && app.kind != SPIN_APP {
        template["metadata"]["annotations"][CONFIG_CHANGED_AT] = changed_at.clone();
    }
    template
}

async fn warn_of_authentication(target: &Target, app: &App) -> anyhow::Result<()> {
    let app = observed(target, lookup::refresh(target, app).await?).await?;
    if release_status(&app.workload).is_some_and(|status| status.keeps_authentication) {
        output::warnings(&[Status::kept_message(app.name())]);
    }
    Ok(())
}

fn check(app: &App) -> anyhow::Result<()> {
    app.ensure_independent()?;
    let id = app.id();
    match app.kind {
        "Job" => bail!("{id} has no earlier releases; deploy the earlier version again"),
        "StatefulSet" | "DaemonSet" => bail!("use `kubectl rollout undo {id}` for this kind"),
        _ if app.workload.is_null() => bail!("{id} has no releases"),
        _ if app.workload["spec"]["paused"] == true => {
            bail!("{id} is paused; run `kubectl rollout resume`")
        }
        _ => Ok(()),
    }
}

async fn observed(target: &Target, mut app: App) -> anyhow::Result<App> {
    while app.workload["status"]["observedGeneration"] != app.workload["metadata"]["generation"]
        // The controller does not go on with a release whose protection it cannot write.
        && release_status(&app.workload).is_none_or(|status| status.problem.is_none())
    {
        tokio::time::sleep(POLL).await;
        app = lookup::refresh(target, &app).await?;
    }
    Ok(app)
}

fn requested<'a, 'b>(
    app: &App,
    all: &'b [Release<'a>],
    revision: u64,
) -> anyhow::Result<&'b Release<'a>> {
    let found = all.iter().find(|release| release.revision == revision);
    let release = found.with_context(|| {
        let known = Vec::from_iter(all.iter().map(|release| release.revision));
        format!("{} has no revision {revision}, only {known:?}", app.id())
    })?;
    ensure!(
        content(app, release.template()) != content(app, app.template()),
        "{} already runs the release of revision {revision}",
        app.id()
    );
    Ok(release)
}

/// Something that the template needs and that is gone. Other failures are left to the rollout, because a user may lack
/// the right to read images.
async fn missing(target: &Target, app: &App, template: &Value) -> anyhow::Result<Option<String>> {
    let registry = ImageClient::new(target.client.clone());
    for image in images(template) {
        if let Err(ImageError::NotFound { .. }) = registry.find("find image", image).await {
            return Ok(Some(format!("the image {image}")));
        }
    }
    let exposure = Exposure::of(&serde_json::from_value(template.clone())?)?.unwrap_or_default();
    if let Some(secret) = exposure.gateway.get(BASIC_AUTH_SECRET)
        && target.get("Secret", secret).await?.is_null()
    {
        return Ok(Some(id("Secret", secret)));
    }
    // A SpinApp keeps its present volumes.
    let variables = json!({"spec": {"containers": template["spec"]["containers"]}});
    let restored = if app.kind == SPIN_APP {
        &variables
    } else {
        template
    };
    for reference in references(restored).iter().filter(|one| !one.is_optional) {
        let object = target.get(reference.kind, reference.name).await?;
        let id = id(reference.kind, reference.name);
        let is_missing =
            |key: &&str| object["data"][key].is_null() && object["binaryData"][key].is_null();
        if object.is_null() {
            return Ok(Some(id));
        } else if let Some(key) = reference.key.filter(is_missing) {
            return Ok(Some(format!("the key {key} of {id}")));
        }
    }
    Ok(None)
}

/// Marks the release `from`, and replaces it with the template.
async fn switch(
    target: &Target,
    app: &App,
    from: Option<&Release<'_>>,
    template: &Value,
) -> anyhow::Result<()> {
    // A refusal must leave no mark.
    if app.kind == "Deployment" && app.is_deployed() {
        let mut trial = target.get(app.kind, app.name()).await?;
        trial["spec"]["template"] = spec_fields(app, template)["template"].take();
        target.validate(trial).await?;
    }
    // First, because the mark also exempts the rollout from its check.
    if let Some(from) = from {
        let mark = |set: &mut Value| {
            let revision = json!(annotation(set, DEPLOYMENT_REVISION));
            set["metadata"]["annotations"][ROLLED_BACK] = revision;
            Ok(())
        };
        target.update("ReplicaSet", name(from.set), mark).await?;
    }
    let fields = spec_fields(app, template);
    let restore = |object: &mut Value| {
        for (field, value) in fields.as_object().into_iter().flatten() {
            object["spec"][field] = value.clone();
        }
        // As in `euston deploy`, an idle application gets pods, which shows whether they start.
        let awake = annotation(object, REPLICAS_AWAKE).and_then(|text| text.parse::<i32>().ok());
        if let Some(awake) = awake.filter(|_| object["spec"]["replicas"] == 0) {
            object["spec"]["replicas"] = json!(awake);
        }
        Ok(())
    };
    target.update(app.kind, app.name(), restore).await?;
    // The Service of `euston deploy` has the number of the container's port. Servers of 0.3.0 do not update it.
    let port = &template["spec"]["containers"][0]["ports"][0]["containerPort"];
    if app.is_deployed() && port.is_number() && release_status(&app.workload).is_none() {
        let service = target.get("Service", app.name()).await?;
        let current = &service["spec"]["ports"][0]["targetPort"];
        if app.is_selected_by(&service) && current.is_number() && current != port {
            let retarget = |service: &mut Value| {
                let field = service.pointer_mut("/spec/ports/0/targetPort");
                *field.context("the Service has no port")? = port.clone();
                Ok(())
            };
            target.update("Service", app.name(), retarget).await?;
        }
    }
    Ok(())
}

/// A SpinApp's Deployment gets the template a moment later.
fn has_template(app: &App, template: &Value) -> anyhow::Result<bool> {
    let has_it = content(app, app.template()) == content(app, template);
    ensure!(
        has_it || app.kind == SPIN_APP,
        "{} was changed during the rollback: {}",
        app.id(),
        health::rollout_check(app).unwrap_or("another client replaced its template")
    );
    Ok(has_it)
}

fn report(
    session: &Session,
    app: &App,
    release: &Release,
    skipped: &[String],
) -> anyhow::Result<()> {
    let (revision, images) = (release.revision, images(release.template()));
    if session.format == Format::Json {
        return output::json(&json!({
            "name": app.name(), "namespace": session.target.namespace, "kind": app.kind,
            "revision": revision, "images": images, "skipped": skipped,
        }));
    }
    for reason in skipped {
        eprintln!("warning: {reason}");
    }
    let (id, images, location) = (app.id(), status::short(&images), &session.location);
    output::text(&format!(
        "Rolled back {id} to revision {revision} ({images}) in {location}\n"
    ))
}
