//! `euston app run`

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use euston_api::release::ATTACHED;
use euston_release::commands;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::args::RunArgs;
use super::attach::{Attachment, has_terminal};
use super::lookup;
use super::model::{App, name};
use super::releases::{State, releases};
use super::session::{Session, bounded};
use crate::common::logging::ExitWith;
use crate::common::output::Format;
use crate::common::signals::Signals;
use crate::developer::deploy::Target;
use crate::developer::deploy::cluster::json::{number, text};
use crate::developer::deploy::commit::command_job::{self, CommandJob, Exit, RUN};
use crate::developer::deploy::compat::versions;

/// The Job's deadline stays this far ahead while this process lives. It ends a pod that never had the connection.
const LEASE: Duration = Duration::from_secs(120);
const RENEWAL: Duration = Duration::from_secs(20);
/// How long a pod's status may lag behind the end of its container.
const STATUS_LAG: Duration = Duration::from_secs(10);
/// As a shell reports SIGINT.
const INTERRUPTED: u8 = 130;

pub(super) async fn run(session: &Session, args: &RunArgs) -> anyhow::Result<()> {
    ensure!(
        session.format == Format::Text,
        "the output is the command's own, so --output does not apply"
    );
    let (target, app) = (
        &session.target,
        &bounded(lookup::selected(session, &args.app)).await?,
    );
    bounded(versions::check_commands(target)).await?;
    let manifest = manifest(
        app,
        &bounded(serving_release(target, app)).await?,
        &args.args,
    );
    let mut signals = Signals::new()?;
    let job = bounded(CommandJob::create(target, &manifest)).await?;
    let job =
        job.context("cannot confirm the creation of the command's Job; it ends within minutes")?;
    let is_attached = Cell::new(false);
    let mut command = Box::pin(follow(target, &job, args.timeout, &is_attached));
    let result = tokio::select! {
        result = &mut command => Some(result),
        () = signals.next() => None,
        never = renew(&job) => match never {},
    };
    job.delete().await;
    if result.is_none() && is_attached.get() {
        // The deletion has sent the stop signal. Closing the connection kills the command.
        tokio::select! {
            _ = command => {}
            () = signals.next() => {}
        }
    }
    match result.unwrap_or(Ok(INTERRUPTED))? {
        0 => Ok(()),
        code => Err(ExitWith(code).into()),
    }
}

/// The current pod template, unless only an earlier one has available pods.
async fn serving_release(target: &Target, app: &App) -> anyhow::Result<Value> {
    ensure!(!app.template().is_null(), "{} has no release", app.id());
    let children = lookup::children(target, Some(app)).await?;
    let all = releases(app, &children.sets);
    match all
        .iter()
        .find(|one| number(&one.set["status"]["availableReplicas"]) > 0)
    {
        Some(earlier) if earlier.state != State::Current => {
            eprintln!(
                "warning: the latest release has no available pod, so the command uses revision {}",
                earlier.revision
            );
            Ok(earlier.template().clone())
        }
        _ => Ok(app.template().clone()),
    }
}

fn manifest(app: &App, release: &Value, args: &[String]) -> Value {
    let mut template = commands::template(release, app.name(), RUN, args);
    let container = &mut template["spec"]["containers"][0];
    for (field, value) in [
        ("stdin", true),
        ("stdinOnce", true),
        ("tty", has_terminal()),
    ] {
        container[field] = json!(value);
    }
    template["metadata"]["annotations"][ATTACHED] = container["name"].clone();
    let name = format!(
        "{:.40}-run-{:.8}",
        app.name().replace('.', "-"),
        uuid::Uuid::new_v4().to_string()
    );
    let mut job = command_job::manifest(&name, template, LEASE);
    job["metadata"]["ownerReferences"] = json!([{
        "apiVersion": app.object["apiVersion"], "kind": app.kind, "name": app.name(), "uid": app.object["metadata"]["uid"],
    }]);
    job
}

/// Returns the exit code.
async fn follow(
    target: &Target,
    job: &CommandJob<'_>,
    limit: Duration,
    is_attached: &Cell<bool>,
) -> anyhow::Result<u8> {
    let pod = timeout(limit, job.started())
        .await
        .map_err(|_| anyhow!("the command did not start within {limit:?}"))?;
    let pod = pod.context("cannot start the command")?;
    let container = text(&pod["metadata"]["annotations"][ATTACHED]);
    let error = match bounded(Attachment::open(target, name(&pod), container)).await {
        Ok(attachment) => {
            is_attached.set(true);
            // The connection brings the exit code, so a finished pod can go immediately. Otherwise it goes a little later.
            let _ = timeout(RENEWAL, job.change(json!({"ttlSecondsAfterFinished": 0}))).await;
            return attachment.relay().await;
        }
        Err(error) => error,
    };
    // A command without input or output does not wait for the connection.
    let Ok(Ok(Exit { code, message })) = timeout(STATUS_LAG, job.ended()).await else {
        return Err(error.context("cannot attach to the command"));
    };
    if !message.is_empty() {
        eprintln!("{message}");
    }
    Ok(code)
}

async fn renew(job: &CommandJob<'_>) -> Infallible {
    let started = Instant::now();
    loop {
        sleep(RENEWAL).await;
        let spec = json!({"activeDeadlineSeconds": (started.elapsed() + LEASE).as_secs()});
        if let Ok(Err(error)) = timeout(RENEWAL, job.change(spec)).await {
            tracing::info!(%error, "cannot extend the command's deadline");
        }
    }
}
