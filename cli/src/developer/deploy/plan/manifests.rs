//! A release, and the workload that records it. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use euston_api::canary::ROLLOUT_CHECK;
use euston_api::keyvalue;
use euston_api::labels::RESTART_ON_CONFIG_CHANGE;
use euston_api::release::{DELIVERY_PATHS, Declaration, EVENTS, RELEASE};
use euston_api::scaling::{
    REPLICAS_MAX, REPLICAS_MIN, REQUESTS_AT_ONCE, REQUESTS_PER_POD, SANDBOX_REQUESTS,
    SCALE_TO_ZERO, SUBSCRIPTIONS,
};
use euston_builder::project::NAME_LABEL;
use euston_release::commands::{NAMED_WORKERS, READY_SECONDS, SANDBOX_WORKERS};
use euston_release::{Exposure, Https, Objects};
use euston_spin::{BucketScope, PREFIX_ANNOTATION, SCOPE_ANNOTATION};
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment,
};
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{PodTemplateSpec, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Serialize;
use serde_json::{Value, json};

use super::Plan;
use super::Setting;
use super::buckets;
use super::declarations;
use super::gateway;
use super::limits;
use super::pod;
use super::workload::Workload;
use crate::developer::deploy::settings::Settings;

const REQUEST_TIMEOUT: &str = "euston.dev/request-timeout-seconds";
const CONSUMER_GROUP: &str = "euston.dev/consumer-group";

type Strings = BTreeMap<String, String>;

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Manifest {
    Deployment(Box<Deployment>),
    Job(Box<Job>),
}

/// Everything that one write of the workload commits.
pub(crate) struct Release<'a> {
    /// The program and its variables.
    pub(crate) plan: &'a Plan,
    pub(crate) settings: &'a Settings,
    pub(crate) replicas: i32,
    pub(crate) exposure: Exposure,
    /// The pods' annotations for their data.
    pub(crate) data: Strings,
    pub(crate) scope: BucketScope,
    /// The subscriptions and schedules; `None` if the release leaves them alone.
    pub(crate) events: Option<Vec<Declaration>>,
    /// Protected in addition to the declared paths.
    pub(crate) draining_paths: BTreeSet<String>,
}

/// The objects of a first deployment to a cluster with every feature. They include the derived ones, which servers of 0.3.0 need.
pub(crate) fn plain(plan: &Plan, settings: &Settings) -> anyhow::Result<Vec<Value>> {
    let none = Objects::new(&plan.name, Value::Null, Value::Null);
    let https = if plan.domains.is_empty() {
        Https::Off
    } else {
        Https::Acme
    };
    let release = Release {
        plan,
        settings,
        replicas: settings.scaling.replicas.unwrap_or(1),
        exposure: gateway::exposure(settings, plan, https, &none)?,
        events: plan
            .events
            .as_ref()
            .map(|_| declarations::of(plan, settings)),
        draining_paths: BTreeSet::new(),
        data: plan.data.annotations.clone(),
        scope: settings
            .stores
            .bucket_scope
            .unwrap_or(BucketScope::Namespace),
    };
    let Objects {
        service, ingress, ..
    } = none.with(&release.exposure, true, None);
    let derived = [service, ingress].into_iter().filter(|one| !one.is_null());
    let mut objects = declarations::manifests(plan, settings);
    objects.extend(release.secret().map(|secret| json!(secret)));
    objects.extend(derived.map(|one| release.in_namespace(one)));
    objects.push(json!(release.workload()?));
    Ok(objects)
}

impl Release<'_> {
    fn labels(&self) -> Strings {
        [NAME_LABEL, "app"]
            .map(|key| (key.to_owned(), self.plan.name.clone()))
            .into()
    }

    /// For the objects of `euston_release`, which are JSON.
    fn in_namespace(&self, mut object: Value) -> Value {
        if let Some(namespace) = &self.settings.namespace {
            object["metadata"]["namespace"] = json!(namespace);
        }
        object
    }

    fn metadata(&self, name: String, annotations: Strings) -> ObjectMeta {
        ObjectMeta {
            name: Some(name),
            namespace: self.settings.namespace.clone(),
            labels: Some(self.labels()),
            annotations: Some(annotations).filter(|all| !all.is_empty()),
            ..ObjectMeta::default()
        }
    }

    /// The generated Secret, which is written before the workload that names it.
    pub(crate) fn secret(&self) -> Option<Secret> {
        let secrets = Some(self.plan.secrets()).filter(|all| !all.is_empty())?;
        let data =
            (secrets.into_iter()).map(|(key, value)| (key.to_owned(), ByteString(value.into())));
        Some(Secret {
            metadata: self.metadata(pod::secret_name(self.plan), Strings::new()),
            data: Some(data.collect()),
            ..Secret::default()
        })
    }

    pub(crate) fn workload(&self) -> anyhow::Result<Manifest> {
        let (plan, replicas) = (self.plan, Some(self.replicas));
        let metadata = self.metadata(plan.name.clone(), self.annotations());
        let template = PodTemplateSpec {
            metadata: Some(ObjectMeta {
                labels: Some(self.labels()),
                annotations: Some(self.pod_annotations()?),
                ..ObjectMeta::default()
            }),
            spec: Some(pod::spec(plan, self.settings)),
        };
        if plan.workload == Workload::Job {
            let spec = JobSpec {
                completions: replicas,
                parallelism: replicas,
                backoff_limit: Some(0),
                template,
                ..JobSpec::default()
            };
            return Ok(Manifest::Job(Box::new(Job {
                metadata,
                spec: spec.into(),
                status: None,
            })));
        }
        // A version that does not start must not take capacity from the one that serves.
        let rolling_update = RollingUpdateDeployment {
            max_surge: Some(IntOrString::String("100%".to_owned())),
            max_unavailable: Some(IntOrString::Int(0)),
        };
        let spec = DeploymentSpec {
            replicas,
            selector: LabelSelector {
                match_labels: Some([(NAME_LABEL.to_owned(), plan.name.clone())].into()),
                match_expressions: None,
            },
            strategy: Some(DeploymentStrategy {
                rolling_update: Some(rolling_update),
                type_: None,
            }),
            min_ready_seconds: (plan.workload == Workload::Daemon)
                .then_some(READY_SECONDS.cast_signed()),
            template,
            ..DeploymentSpec::default()
        };
        Ok(Manifest::Deployment(Box::new(Deployment {
            metadata,
            spec,
            status: None,
        })))
    }

    /// Those of the workload, which are no part of a revision.
    fn annotations(&self) -> Strings {
        let (plan, settings, scaling) = (self.plan, self.settings, self.settings.scaling);
        let is_reference = |setting: &Setting| matches!(setting, Setting::Reference { .. });
        let uses_secrets = plan.env.values().any(is_reference) || !settings.secret_files.is_empty();
        let restarts = plan.workload != Workload::Job && uses_secrets;
        let has_scope = plan.uses_buckets || self.scope == BucketScope::Application;
        present([
            (
                SCALE_TO_ZERO,
                scaling.to_zero.map(|idle| format!("{}s", idle.as_secs())),
            ),
            (REPLICAS_MIN, text(scaling.min)),
            (REPLICAS_MAX, text(scaling.max)),
            (REQUESTS_PER_POD, text(limits::requests_per_pod(settings))),
            (
                ROLLOUT_CHECK,
                text(plan.workload.has_rollout_check(settings).then_some(true)),
            ),
            (RESTART_ON_CONFIG_CHANGE, text(restarts.then_some(true))),
            (
                SCOPE_ANNOTATION,
                text(has_scope.then(|| self.scope.as_str())),
            ),
        ])
    }

    fn pod_annotations(&self) -> anyhow::Result<Strings> {
        let (plan, settings) = (self.plan, self.settings);
        let declared = self.events.as_deref().unwrap_or_default();
        let lists_events = self.events.is_some() && plan.workload != Workload::Job;
        let paths = declared
            .iter()
            .map(|one| one.path.as_deref().unwrap_or("/"));
        let paths = Vec::from_iter(paths.chain(self.draining_paths.iter().map(String::as_str)));
        let is_protected = plan.workload.protects_event_paths(settings) && !paths.is_empty();
        let is_own = self.scope == BucketScope::Application;
        let mut all = present([
            (
                keyvalue::ANNOTATION,
                Some(buckets::names(plan, self.scope)?.join(",")),
            ),
            (PREFIX_ANNOTATION, is_own.then(|| plan.name.clone())),
            (SANDBOX_REQUESTS, text(settings.sandbox_requests)),
            (SANDBOX_WORKERS, text(settings.sandbox.workers)),
            (
                NAMED_WORKERS,
                text((!plan.workers.is_empty()).then(|| json!(plan.workers))),
            ),
            (
                REQUEST_TIMEOUT,
                text(settings.limits.request_timeout.map(|limit| limit.as_secs())),
            ),
            (REQUESTS_AT_ONCE, text(settings.limits.requests_at_once)),
            (
                SUBSCRIPTIONS,
                (!settings.subjects.is_empty()).then(|| settings.subjects.join(",")),
            ),
            (CONSUMER_GROUP, settings.consumer_group.clone()),
            (RELEASE, text(Some(json!(self.exposure)))),
            (EVENTS, text(lists_events.then(|| json!(declared)))),
            (DELIVERY_PATHS, is_protected.then(|| paths.join(" "))),
        ]);
        all.extend(self.data.clone());
        Ok(all)
    }
}

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn present(all: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Strings {
    let all = all.into_iter();
    all.filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect()
}
