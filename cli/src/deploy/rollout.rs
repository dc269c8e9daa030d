//! Pushes the image, applies the objects and waits for the result.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use euston_api::labels::SERVICE_NAME;
use euston_api::scaling::REPLICAS_AWAKE;
use euston_data::names::APPLICATION_ANNOTATION;
use euston_images::ImageClient;
use euston_spin::BucketScope;
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::Value;

use super::args::DeployArgs;
use super::data::Migrations;
use super::json::{items, number, text};
use super::manifests::{self, NAME_LABEL};
use super::plan::{Plan, Workload};
use super::progress::{self, Progress};
use super::target::Target;
use super::{buckets, migrate, url};
use crate::db::client::why_disabled;
use crate::image::Source;
use crate::output::{self, Format};

/// How long a rollout may be blocked before it fails, and how long a Job is observed for early failure.
const GRACE: Duration = Duration::from_secs(3);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);

/// The result, and the output of `-o json`.
#[derive(Serialize)]
pub(super) struct Deployed {
    kind: &'static str,
    name: String,
    namespace: String,
    image: String,
    replicas: i32,
    url: Option<String>,
    seconds: f64,
    /// About the workload's data.
    #[serde(skip)]
    pub(super) warnings: Vec<String>,
}

impl Deployed {
    pub(super) fn print(&self, format: Format) -> anyhow::Result<()> {
        for warning in &self.warnings {
            eprintln!("warning: {warning}");
        }
        if format == Format::Json {
            return output::text(&format!("{}\n", serde_json::to_string(self)?));
        }
        let Self {
            name,
            namespace,
            seconds,
            ..
        } = self;
        let kind = self.kind.to_lowercase();
        eprintln!("Deployed {kind}/{name} to namespace {namespace} in {seconds:.2} s");
        match &self.url {
            Some(url) => output::text(&format!("{url}\n"))?,
            None => {
                eprintln!("It has no URL. Its output: kubectl logs -n {namespace} {kind}/{name}")
            }
        }
        Ok(())
    }
}

/// `migrated` has the scripts that ran before, which are skipped. Those that succeed are added.
pub(super) async fn run(
    target: &Target,
    args: &DeployArgs,
    source: &Source,
    plan: &Plan,
    migrated: &mut Migrations,
) -> anyhow::Result<Deployed> {
    let started = Instant::now();
    // Drawn only on a terminal, and not between log lines.
    let spinner = if args.watch {
        ProgressBar::hidden()
    } else {
        ProgressBar::new_spinner()
    };
    let work = async {
        spinner.set_message(format!("pushing to {}", target.server));
        let (replicas, warnings) = apply(target, args, source, plan, migrated).await?;
        wait(target, plan, &spinner).await?;
        Ok(Deployed {
            kind: kind(plan),
            name: plan.name.clone(),
            namespace: target.namespace.clone(),
            image: plan.image.clone(),
            replicas,
            url: url::find(target, plan).await?,
            seconds: started.elapsed().as_secs_f64(),
            warnings,
        })
    };
    let result = tokio::time::timeout(args.timeout, Box::pin(work)).await;
    let state = spinner.message();
    spinner.finish_and_clear();
    result.unwrap_or_else(|_| bail!("{} timed out after {:?}: {state}", plan.name, args.timeout))
}

fn kind(plan: &Plan) -> &'static str {
    if plan.workload == Workload::Job {
        "Job"
    } else {
        "Deployment"
    }
}

/// Returns the number of replicas, and warnings. Nothing is written until the server has validated every object.
async fn apply(
    target: &Target,
    args: &DeployArgs,
    source: &Source,
    plan: &Plan,
    migrated: &mut Migrations,
) -> anyhow::Result<(i32, Vec<String>)> {
    let name = &plan.name;
    let mut replicas = args.replicas;
    let mut obsolete = Vec::new();
    let mut was_replicated = false;
    let mut previous = Value::Null;
    for existing_kind in ["Deployment", "Job", "Service"] {
        let existing = target.get(existing_kind, name).await?;
        let annotations = &existing["spec"]["template"]["metadata"]["annotations"];
        was_replicated |= annotations[APPLICATION_ANNOTATION].is_string();
        let is_wanted = existing_kind == kind(plan)
            || (existing_kind == "Service" && plan.workload.port().is_some());
        if existing["metadata"]["labels"][NAME_LABEL] != *name {
            ensure!(
                existing.is_null() || !is_wanted,
                "{existing_kind} {name} exists and was not created by `euston deploy`; delete it or use --name"
            );
        } else if !is_wanted || existing_kind == "Job" {
            // A Job is immutable, so it is replaced.
            obsolete.push(existing_kind);
        } else if existing_kind == "Deployment" {
            replicas = replicas.or(current_replicas(&existing));
        }
        if existing["spec"]["template"]["metadata"]["labels"][NAME_LABEL] == *name {
            previous = existing;
        }
    }
    for (claim, _) in &args.volume {
        let found = target.get("PersistentVolumeClaim", claim).await?;
        ensure!(
            !found.is_null(),
            "--volume: PersistentVolumeClaim {claim} does not exist"
        );
    }
    let replicas = replicas.unwrap_or(1).max(1);
    let mut warning = None;
    if plan.data.is_replicated() && !was_replicated {
        let why = why_disabled(&target.client).await;
        let why = why.context("cannot find out whether the cluster replicates data")?;
        warning = why.map(|why| plan.data.fall_back(&why)).transpose()?;
    }
    let mut objects = match warning {
        Some(_) => manifests::render(plan, args, replicas, &BTreeMap::new()),
        None => manifests::render(plan, args, replicas, &plan.data.annotations),
    };
    let (scope, mut warnings) = bucket_scope(target, args, plan, &previous).await?;
    buckets::annotate(&mut objects, plan, scope)?;
    warnings.extend(warning);
    for mut object in objects.iter().cloned() {
        if obsolete.contains(&text(&object["kind"])) {
            object["metadata"]["name"] = format!("{name:.55}-dry-run").into();
        }
        target.apply(&object, true).await?;
    }
    // The tag moves last. Until then the registry protects the image from pruning, which a tag would not do if
    // another deployment of the same name moved it.
    let (images, tag) = (
        ImageClient::new(target.client.clone()),
        format!("{}:deploy", plan.repository),
    );
    images.push_untagged(&tag, source.package()).await?;
    migrate::run(target, &plan.data.migrations, migrated).await?;
    for kind in obsolete {
        target.delete(kind, name).await?;
    }
    for object in &objects {
        target.apply(object, false).await?;
    }
    images.push_tag(&tag, source.package()).await?;
    Ok((replicas, warnings))
}

/// The scope of the buckets, and warnings about it. `previous` is the existing workload, or null.
async fn bucket_scope(
    target: &Target,
    args: &DeployArgs,
    plan: &Plan,
    previous: &Value,
) -> anyhow::Result<(BucketScope, Vec<String>)> {
    let before = buckets::scope_of(previous);
    let scope = args.bucket_scope.unwrap_or(before);
    let mut warnings = Vec::new();
    if scope != before
        && scope == BucketScope::Application
        && let Some(why) = why_disabled(&target.client).await?
    {
        bail!("--bucket-scope application needs every server and node upgraded: {why}");
    }
    if scope != before && !previous.is_null() {
        warnings.push(format!(
            "{} now uses other buckets; its keys stay in the previous ones",
            plan.name
        ));
    }
    let added = buckets::added(plan, previous);
    if args.bucket_scope.is_none() && scope == BucketScope::Namespace && !added.is_empty() {
        // The warning is optional, and a user may lack the right to list.
        let deployments = target.list("Deployment", "").await.unwrap_or_default();
        warnings.extend(buckets::sharing(&plan.name, &added, &deployments));
    }
    Ok((scope, warnings))
}

fn current_replicas(deployment: &Value) -> Option<i32> {
    match number(&deployment["spec"]["replicas"]) {
        0 => text(&deployment["metadata"]["annotations"][REPLICAS_AWAKE])
            .parse()
            .ok(),
        replicas => replicas.try_into().ok(),
    }
}

async fn wait(target: &Target, plan: &Plan, spinner: &ProgressBar) -> anyhow::Result<()> {
    let started = Instant::now();
    let (mut stage, mut since) = (None, started);
    loop {
        tokio::time::sleep((started.elapsed() / 40).clamp(POLL_MIN, POLL_MAX)).await;
        let progress = observe(target, plan).await?;
        if stage != Some(discriminant(&progress)) {
            (stage, since) = (Some(discriminant(&progress)), Instant::now());
        }
        match (progress, since.elapsed() >= GRACE) {
            (Progress::Done, _) | (Progress::Running, true) => return Ok(()),
            (Progress::Failed(why), _) | (Progress::Blocked(why), true) => {
                bail!("{} failed: {why}", plan.name)
            }
            (Progress::Pending(state) | Progress::Blocked(state), _) => spinner.set_message(state),
            (Progress::Running, false) => spinner.set_message("running"),
        }
    }
}

async fn observe(target: &Target, plan: &Plan) -> anyhow::Result<Progress> {
    let (name, selector) = (&plan.name, manifests::selector(&plan.name));
    let workload = target.get(kind(plan), name).await?;
    ensure!(!workload.is_null(), "{} {name} was deleted", kind(plan));
    let containers = &workload["spec"]["template"]["spec"]["containers"];
    // Admission may have added a registry to the name.
    let digest = plan.image.trim_start_matches(plan.repository.as_str());
    ensure!(
        items(containers)
            .iter()
            .any(|container| text(&container["image"]).ends_with(digest)),
        "the image of {name} was changed by another client"
    );
    let pods = target.list("Pod", &selector).await?;
    if plan.workload == Workload::Job {
        return Ok(progress::of_job(&workload, &pods));
    }
    let sets = target.list("ReplicaSet", &selector).await?;
    let slices = match plan.workload.port() {
        Some(_) => Some(
            target
                .list("EndpointSlice", &format!("{SERVICE_NAME}={name}"))
                .await?,
        ),
        None => None,
    };
    Ok(progress::of_deployment(
        &workload,
        &sets,
        &pods,
        slices.as_deref(),
    ))
}
