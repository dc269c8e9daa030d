//! Completes a release from the state of the cluster, and has the server validate it and what follows from it.

pub(crate) mod first_scope;

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use euston_api::release::annotate;
use euston_api::scaling::REPLICAS_AWAKE;
use euston_builder::project::NAME_LABEL;
use euston_data::names::APPLICATION_ANNOTATION;
use euston_release::commands::RELEASE_COMMAND;
use euston_release::{Https, NodePort, RELEASE, REQUEST, Request, tls_secret};
use euston_spin::BucketScope;
use serde_json::{Value, json};

use crate::developer::db::client::why_disabled;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::derived;
use crate::developer::deploy::cluster::json::{number, text};
use crate::developer::deploy::compat::{self, versions};
use crate::developer::deploy::objects::domains;
use crate::developer::deploy::objects::events;
use crate::developer::deploy::objects::exposure;
use crate::developer::deploy::objects::url;
use crate::developer::deploy::objects::workers;
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::plan::Setting;
use crate::developer::deploy::plan::buckets;
use crate::developer::deploy::plan::declarations;
use crate::developer::deploy::plan::gateway;
use crate::developer::deploy::plan::manifests::Release;
use crate::developer::deploy::plan::reset;
use crate::developer::deploy::plan::workload::Workload;
use crate::developer::deploy::settings::Settings;

/// What a deployment is about to write.
pub(crate) struct Validated {
    pub(crate) existing: Existing,
    pub(crate) workload: Value,
    /// Whether the Deployment already has this pod template.
    pub(crate) is_unchanged: bool,
    pub(crate) secret: Option<Value>,
    pub(crate) replicas: i32,
    pub(crate) exposure: exposure::Change,
    pub(crate) events: Option<events::Changes>,
}

/// The workloads that an earlier deployment created.
#[derive(Default)]
pub(crate) struct Existing {
    pub(crate) deployment: Value,
    job: Value,
    /// The kinds among them that are deleted.
    pub(crate) obsolete: Vec<&'static str>,
}

impl Existing {
    async fn read(target: &Target, plan: &Plan) -> anyhow::Result<Self> {
        let (mut existing, name) = (Self::default(), &plan.name);
        let workload = plan.workload.kind();
        for (kind, slot, is_wanted) in [
            (
                "Deployment",
                &mut existing.deployment,
                workload == "Deployment",
            ),
            ("Job", &mut existing.job, workload == "Job"),
        ] {
            let object = target.get(kind, name).await?;
            if object["metadata"]["labels"][NAME_LABEL] != *name {
                ensure!(
                    object.is_null() || !is_wanted,
                    "{kind} {name} exists and was not created by `euston deploy`; delete it or use --name"
                );
                continue;
            }
            // A Job is immutable, so it is replaced.
            if !is_wanted || kind == "Job" {
                existing.obsolete.push(kind);
            }
            *slot = object;
        }
        Ok(existing)
    }

    pub(crate) fn workload(&self) -> &Value {
        match self.deployment {
            Value::Null => &self.job,
            _ => &self.deployment,
        }
    }
}

/// Changes nothing in the cluster.
pub(crate) async fn run(
    target: &Target,
    settings: &Settings,
    plan: &Plan,
    warnings: &mut Vec<String>,
) -> anyhow::Result<Validated> {
    let name = &plan.name;
    versions::check(target, plan).await?;
    let existing = Existing::read(target, plan).await?;
    check_references(target, settings, plan).await?;
    let current = current_replicas(&existing.deployment).filter(|_| plan.workload.kind() != "Job");
    let objects = derived::read(target, name).await?;
    let events =
        events::Changes::prepare(target, plan, settings, &existing.deployment, warnings).await?;
    let is_protected =
        plan.workload.port().is_some() && plan.workload.protects_event_paths(settings);
    let draining_paths = events
        .as_ref()
        .filter(|_| is_protected)
        .map(events::Changes::draining_paths)
        .unwrap_or_default();
    for path in &draining_paths {
        warnings.push(format!(
            "{path} stays protected; the first deployment after its backlog has drained opens it"
        ));
    }
    let https = domains::prepare(target, plan, &objects.ingress).await?;
    if settings.gateway.https_only && https == Https::Off && !plan.domains.is_empty() {
        warnings.push(format!(
            "gateway.https-only has no effect without a certificate; give the servers --acme-directory, or create the Secret {}, and deploy again",
            tls_secret(name)
        ));
    }
    if let Some(service) = gateway::auth_service(settings, &target.namespace)
        && target.get("Service", &service).await?.is_null()
    {
        warnings.push(format!(
            "every request gets 500 until the Service {service} of gateway.auth-url exists"
        ));
    }
    let release = Release {
        plan,
        settings,
        exposure: gateway::exposure(settings, plan, https, &objects)?,
        draining_paths,
        events: events.as_ref().map(|_| declarations::of(plan, settings)),
        replicas: settings.scaling.replicas.or(current).unwrap_or(1).max(1),
        data: data_annotations(target, plan, existing.workload(), warnings).await?,
        scope: bucket_scope(target, settings, plan, existing.workload(), warnings).await?,
    };
    let (mut workload, current_port) = (json!(release.workload()?), objects.node_port());
    if let Some(command) = &plan.release_command {
        annotate(
            &mut workload["spec"]["template"],
            RELEASE_COMMAND,
            Some(&json!(command.args).to_string()),
        );
    }
    let request = request(target, &release, current_port).await?;
    let exposure = exposure::Change::prepare(
        target,
        name,
        (&existing.deployment, objects),
        (&workload, &request),
    )
    .await?;
    let dry_run = async |trial| write(target, settings, &trial, true).await;
    if exposure.writer.is_some()
        || exposure.is_empty()
            && compat::exposure::is_only_declared(&workload, &existing.deployment, dry_run).await?
    {
        annotate(&mut workload["spec"]["template"], RELEASE, None);
    }
    if exposure.writer.is_none() {
        annotate(&mut workload, REQUEST, Some(&json!(request).to_string()));
    }
    let mut trial = workload.clone();
    if existing.obsolete.contains(&plan.workload.kind()) {
        trial["metadata"]["name"] = format!("{name:.55}-dry-run").into();
    }
    let accepted = write(target, settings, &trial, true).await?;
    let secret = release.secret().map(|secret| json!(secret));
    if let Some(secret) = &secret {
        target.apply(secret, true).await?;
    }
    if let Some(port) = settings
        .node_port
        .filter(|port| Some(*port) != current_port)
    {
        url::ensure_free(target, port.into()).await?;
    }
    workers::validate(target, plan, &workload["spec"]["template"]).await?;
    Ok(Validated {
        is_unchanged: accepted["spec"]["template"] == existing.deployment["spec"]["template"],
        existing,
        workload,
        secret,
        replicas: release.replicas,
        exposure,
        events,
    })
}

async fn request(
    target: &Target,
    release: &Release<'_>,
    current_port: Option<u16>,
) -> anyhow::Result<Request> {
    let is_new = release.exposure.node_port == NodePort::Any && current_port.is_none();
    Ok(Request {
        id: uuid::Uuid::new_v4().to_string(),
        may_open: gateway::may_open(release.settings),
        // Such a guest would get a later probe itself.
        node_port: match release.plan.workload {
            Workload::Tcp(_) if is_new => url::unused_port(target).await?,
            _ => None,
        },
    })
}

/// Creates or updates the workload, and returns the result.
pub(crate) async fn write(
    target: &Target,
    settings: &Settings,
    workload: &Value,
    dry_run: bool,
) -> anyhow::Result<Value> {
    if workload["kind"] == "Job" {
        return target.apply(workload, dry_run).await;
    }
    let patch = |live: &Value| reset::patch(workload, live, settings.project.is_some());
    target.apply_or_merge(workload, patch, dry_run).await
}

async fn check_references(target: &Target, settings: &Settings, plan: &Plan) -> anyhow::Result<()> {
    for (claim, path) in &settings.volumes {
        let found = target.get("PersistentVolumeClaim", claim).await?;
        ensure!(
            !found.is_null(),
            "volume {path}: PersistentVolumeClaim {claim} does not exist"
        );
    }
    if let Some(secret) = gateway::password_secret(settings) {
        let (found, namespace) = (target.get("Secret", secret).await?, &target.namespace);
        let has = |key: &str| found["data"][key].is_string();
        ensure!(
            has("auth") || (has("username") && has("password")),
            "gateway.password-secret needs the keys username and password of the Secret {secret}; store each with `euston secret set {secret} KEY -n {namespace}`"
        );
    }
    let variables = plan.env.iter().filter_map(|(name, setting)| match setting {
        Setting::Reference { secret, key } => Some((name, secret, key)),
        _ => None,
    });
    let files = settings.secret_files.iter();
    for (name, secret, key) in variables.chain(files.map(|one| (&one.name, &one.secret, &one.key)))
    {
        let namespace = &target.namespace;
        let source = if name.starts_with('/') {
            " --from-file FILE"
        } else {
            ""
        };
        ensure!(
            target.get("Secret", secret).await?["data"][key].is_string(),
            "{name} needs the key {key} of the Secret {secret}; store it with `euston secret set {secret} {key}{source} -n {namespace}`"
        );
    }
    Ok(())
}

/// The pods' annotations for replicated data; none if the cluster cannot replicate yet.
pub(crate) async fn data_annotations(
    target: &Target,
    plan: &Plan,
    previous: &Value,
    warnings: &mut Vec<String>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let before = &previous["spec"]["template"]["metadata"]["annotations"];
    if plan.data.is_replicated() && !before[APPLICATION_ANNOTATION].is_string() {
        let why = why_disabled(&target.client).await;
        if let Some(why) = why.context("cannot find out whether the cluster replicates data")? {
            warnings.push(plan.data.fall_back(&why)?);
            return Ok(BTreeMap::new());
        }
    }
    Ok(plan.data.annotations.clone())
}

/// `previous` is the existing workload, or null.
async fn bucket_scope(
    target: &Target,
    settings: &Settings,
    plan: &Plan,
    previous: &Value,
    warnings: &mut Vec<String>,
) -> anyhow::Result<BucketScope> {
    let before = buckets::scope_of(previous);
    let scope = match settings.stores.bucket_scope {
        None if previous.is_null() => first_scope::choose(target, settings, plan, warnings).await?,
        given => given.unwrap_or(before),
    };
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
    if settings.stores.bucket_scope.is_none()
        && scope == BucketScope::Namespace
        && !added.is_empty()
    {
        // The warning is optional, and a user may lack the right to list.
        let deployments = target.list("Deployment", "").await.unwrap_or_default();
        warnings.extend(buckets::sharing(&plan.name, &added, &deployments));
    }
    Ok(scope)
}

fn current_replicas(deployment: &Value) -> Option<i32> {
    match number(&deployment["spec"]["replicas"]) {
        0 => text(&deployment["metadata"]["annotations"][REPLICAS_AWAKE])
            .parse()
            .ok(),
        replicas => replicas.try_into().ok(),
    }
}
