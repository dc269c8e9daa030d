//! One deployment, from the push to the verified URL.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::Value;

use crate::common::output::{self, Format};
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{number, text};
use crate::developer::deploy::commit::apply;
use crate::developer::deploy::objects::domains;
use crate::developer::deploy::objects::url;
use crate::developer::deploy::objects::workers;
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::plan::data::Migrations;
use crate::developer::deploy::plan::gateway;
use crate::developer::deploy::plan::removals;
use crate::developer::deploy::plan::reset;
use crate::developer::deploy::plan::workload::Workload;
use crate::developer::deploy::settings::Settings;
use crate::developer::deploy::site;
use crate::developer::deploy::wait::progress;
use crate::developer::deploy::wait::{self, Rollout};
use crate::developer::image::Source;

const UNDO_TIMEOUT: Duration = Duration::from_secs(10);

/// The result, and the output of `-o json`.
#[derive(Serialize)]
pub(crate) struct Deployed {
    kind: &'static str,
    name: String,
    namespace: String,
    /// The URL of the API server.
    cluster: String,
    context: String,
    image: String,
    replicas: i32,
    url: Option<String>,
    domains: Vec<String>,
    removed: Vec<String>,
    seconds: f64,
    /// Set if the rollout check waits for the first traffic.
    #[serde(rename = "rolloutCheck", skip_serializing_if = "Option::is_none")]
    rollout_check: Option<String>,
    /// Whether it is a Job that can open sockets.
    #[serde(skip)]
    may_be_server: bool,
    pub(crate) warnings: Vec<String>,
    /// Those of the warnings that were printed before the SQL ran.
    #[serde(skip)]
    printed: Vec<String>,
}

impl Deployed {
    pub(crate) fn print(&self, target: &Target, format: Format) -> anyhow::Result<()> {
        let unseen = self
            .warnings
            .iter()
            .filter(|one| !self.printed.contains(one));
        output::warnings(&Vec::from_iter(unseen.cloned()));
        if format == Format::Json {
            return output::text(&format!("{}\n", serde_json::to_string(self)?));
        }
        let Self {
            name,
            namespace,
            seconds,
            ..
        } = self;
        let (kind, cluster) = (self.kind.to_lowercase(), &target.cluster);
        for domain in self
            .domains
            .iter()
            .filter(|one| Some(*one) != self.url.as_ref())
        {
            eprintln!("Domain: {domain}");
        }
        if let Some(message) = &self.rollout_check {
            eprintln!("{message}");
        }
        eprintln!("Deployed {kind}/{name} to namespace {namespace} of {cluster} in {seconds:.2} s");
        match &self.url {
            Some(url) => output::text(&format!("{url}\n"))?,
            None => eprintln!("It has no URL. Its output: euston app logs {name} -n {namespace}"),
        }
        if self.may_be_server {
            eprintln!(
                "hint: a Job runs once. Deploy a server with --port, and a command that must keep running with `worker = true` in euston.toml"
            );
        }
        Ok(())
    }
}

/// `migrated` has the scripts that ran before, which are skipped. Those that succeed are added.
pub(crate) async fn run(
    target: &Target,
    settings: &Settings,
    source: &Source,
    plan: &Plan,
    migrated: &mut Migrations,
) -> anyhow::Result<Deployed> {
    let started = Instant::now();
    // Drawn only on a terminal, and not between log lines.
    let spinner = if settings.is_watched {
        ProgressBar::hidden()
    } else {
        ProgressBar::new_spinner()
    };
    let mut warnings = Vec::new();
    let site = Box::pin(site::prepare(
        target,
        settings,
        (source, plan),
        &mut warnings,
    ))
    .await?;
    let (source, plan) = site
        .as_ref()
        .map_or((source, plan), |(source, plan)| (source, plan));
    // The Deployment before and after the write, until its pods run.
    let mut unfinished = None;
    let work = async {
        spinner.set_message(format!("pushing to {}", target.server));
        let plan = apply::with_repository(target, settings, plan).await;
        let plan = &plan.in_namespace(&target.namespace);
        let (mut applied, printed) = apply::run(
            target,
            settings,
            (source, plan),
            migrated,
            &mut warnings,
            &spinner,
        )
        .await?;
        let rollout = Rollout {
            kind: plan.workload.kind(),
            name: &plan.name,
            image: plan.image.trim_start_matches(plan.repository.as_str()),
            template: &applied.written["spec"]["template"],
            has_service: plan.workload.port().is_some(),
            previous: &applied.previous,
            expects_port_soon: plan.workload.protocol().is_some() && settings.timeout.is_none(),
        };
        let change = &applied.exposure;
        unfinished = Some((applied.previous.clone(), applied.written.clone()));
        let workload = rollout.wait(target, &spinner).await.inspect_err(|_| {
            if !change.before.exposure().covers(&change.after.exposure()) {
                warnings.push("this release's protections also apply to the previous one, until the next successful deployment".to_owned());
            }
        })?;
        unfinished = None;
        let objects = change.finish(target, &mut warnings).await?;
        applied
            .removed
            .extend(removals::of_exposure(&change.before, &objects));
        warnings.extend(
            applied
                .removed
                .iter()
                .map(|what| format!("removed the {what}")),
        );
        let exposure = objects.exposure();
        warnings.extend(gateway::warnings(settings, plan, &exposure));
        if exposure.has_node_port() {
            warnings.extend(gateway::bypassed(
                &plan.name,
                &target.list_optional("Ingress").await?,
            ));
        }
        warnings.extend(progress::why_unchecked(&workload));
        if let Some(events) = &applied.events {
            spinner.set_message("waiting for the subscriptions");
            applied
                .removed
                .extend(events.finish(target, &workload, &mut warnings).await?);
        }
        spinner.set_message("verifying the URL");
        let mut service = objects.service;
        // A port that has never served may be in use by another program.
        let is_new = change.before.node_port().is_none()
            || number(&applied.previous["status"]["availableReplicas"]) == 0;
        if is_new
            && settings.node_port.is_none()
            && url::node_port(&service) != 0
            && plan.workload.has_requests()
        {
            service = url::avoid_conflict(target, service).await?;
        }
        let plan = &Plan {
            domains: exposure.domains,
            ..plan.clone()
        };
        let (url, domains) = urls(target, plan, &service, &mut warnings).await?;
        Box::pin(workers::wait(target, &workload, &spinner)).await?;
        // Verifying a URL that has stopped responding gives only a warning.
        if url.is_some()
            && let Ok(current) = target.get(rollout.kind, &plan.name).await
        {
            let metadata = &current["metadata"];
            let exists = metadata["uid"] == workload["metadata"]["uid"]
                && metadata["deletionTimestamp"].is_null();
            ensure!(exists, "{} {} was deleted", rollout.kind, plan.name);
        }
        Ok(Deployed {
            kind: plan.workload.kind(),
            name: plan.name.clone(),
            namespace: target.namespace.clone(),
            cluster: target.server.clone(),
            context: target.context.clone(),
            image: plan.image.clone(),
            replicas: applied.replicas,
            url,
            domains,
            removed: applied.removed,
            rollout_check: progress::awaited_check(&workload).map(str::to_owned),
            may_be_server: plan.workload == Workload::Job
                && source
                    .info
                    .iter()
                    .flat_map(|info| &info.imports)
                    .any(|name| name.starts_with("wasi:sockets/")),
            seconds: started.elapsed().as_secs_f64(),
            warnings: [printed.clone(), std::mem::take(&mut warnings)].concat(),
            printed,
        })
    };
    let limit = settings.timeout()
        + plan
            .release_command
            .iter()
            .map(|one| one.timeout)
            .sum::<Duration>();
    let result = tokio::time::timeout(limit, Box::pin(work)).await;
    let state = spinner.message();
    spinner.finish_and_clear();
    if let Some((previous, written)) = unfinished {
        let kept =
            tokio::time::timeout(UNDO_TIMEOUT, keep_scaling(target, &previous, &written)).await;
        match kept.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(false) => {}
            Ok(true) => warnings.push(format!(
                "{} keeps its previous scaling until a deployment succeeds",
                plan.name
            )),
            Err(error) => warnings.push(format!(
                "{} has the scaling of the failed release: {}",
                plan.name,
                output::sentence(&error)
            )),
        }
    }
    // Left only after a failure.
    output::warnings(&warnings);
    result.unwrap_or_else(|_| bail!("{} timed out after {limit:?}: {state}", plan.name))
}

/// Undoes the scaling of a failed release, unless another deployment has followed. Returns whether it did.
async fn keep_scaling(target: &Target, previous: &Value, written: &Value) -> anyhow::Result<bool> {
    // The same release may have failed before.
    let status = &previous["status"];
    let is_new_release = written["kind"] == "Deployment"
        && (written["spec"]["template"] != previous["spec"]["template"]
            || number(&status["replicas"]) > number(&status["updatedReplicas"]));
    let Some(patch) = reset::scaling(previous, written).filter(|_| is_new_release) else {
        return Ok(false);
    };
    let live = target
        .get("Deployment", text(&written["metadata"]["name"]))
        .await?;
    let templates = [previous, written].map(|one| wait::without_restarts(&one["spec"]["template"]));
    if !templates.contains(&wait::without_restarts(&live["spec"]["template"])) {
        return Ok(false);
    }
    target.merge(&patch, false).await.map(|_| true)
}

/// The main URL, which is that of a working domain or else of the node port, and the URLs of all domains.
async fn urls(
    target: &Target,
    plan: &Plan,
    service: &Value,
    warnings: &mut Vec<String>,
) -> anyhow::Result<(Option<String>, Vec<String>)> {
    if plan.workload.port().is_none() {
        return Ok((None, Vec::new()));
    }
    let uid = text(&service["metadata"]["uid"]);
    let domains = domains::verify(target, plan, uid, warnings).await?;
    if domains.verified.is_some() {
        return Ok((domains.verified, domains.urls));
    }
    if url::node_port(service) == 0 {
        return Ok((domains.urls.first().cloned(), domains.urls));
    }
    let (url, warning) = url::find(target, plan, service).await?;
    warnings.extend(warning);
    Ok((Some(url), domains.urls))
}
