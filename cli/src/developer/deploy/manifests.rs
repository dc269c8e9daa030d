//! A release, and the workload that records it. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use euston_api::canary::ROLLOUT_CHECK;
use euston_api::keyvalue;
use euston_api::labels::RESTART_ON_CONFIG_CHANGE;
use euston_api::release::{DELIVERY_PATHS, Declaration, EVENTS, RELEASE};
use euston_api::scaling::{
    REPLICAS_MAX, REPLICAS_MIN, REQUESTS_AT_ONCE, REQUESTS_PER_POD, SANDBOX_REQUESTS,
    SCALE_TO_ZERO, SUBSCRIPTIONS,
};
use euston_builder::project::NAME_LABEL;
use euston_images::Digest;
use euston_release::commands::{NAMED_WORKERS, READY_SECONDS, SANDBOX_WORKERS};
use euston_release::{Exposure, Https, Objects};
use euston_spin::{BucketScope, RUNTIME_CONFIG_PATH};
use serde_json::{Value, json};

use super::plan::{CONFIG_KEY, Plan};
use super::settings::Settings;
use super::variables::Setting;
use super::workload::Workload;
use super::{buckets, events, gateway, limits};

const REQUEST_TIMEOUT: &str = "euston.dev/request-timeout-seconds";
const CONSUMER_GROUP: &str = "euston.dev/consumer-group";

/// Everything that one write of the workload commits.
pub(super) struct Release<'a> {
    /// The program and its variables.
    pub(super) plan: &'a Plan,
    pub(super) settings: &'a Settings,
    pub(super) replicas: i32,
    pub(super) exposure: Exposure,
    /// The pods' annotations for their data.
    pub(super) data: BTreeMap<String, String>,
    pub(super) scope: BucketScope,
    /// The subscriptions and schedules; `None` if the release leaves them alone.
    pub(super) events: Option<Vec<Declaration>>,
    /// Protected in addition to the declared paths.
    pub(super) draining_paths: BTreeSet<String>,
}

/// The objects of a first deployment to a cluster with every feature. They include the derived ones, which servers of 0.3.0 need.
pub(super) fn plain(plan: &Plan, settings: &Settings) -> anyhow::Result<Vec<Value>> {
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
            .map(|_| events::declarations(plan, settings)),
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
    let mut objects = events::manifests(plan, settings);
    objects.extend(release.secret());
    objects.extend(derived.map(|one| release.in_namespace(one)));
    objects.push(release.workload()?);
    Ok(objects)
}

impl Release<'_> {
    fn labels(&self) -> Value {
        json!({NAME_LABEL: self.plan.name, "app": self.plan.name})
    }

    fn in_namespace(&self, mut object: Value) -> Value {
        if let Some(namespace) = &self.settings.namespace {
            object["metadata"]["namespace"] = json!(namespace);
        }
        object
    }

    fn object(
        &self,
        api_version: &str,
        kind: &str,
        name: &str,
        field: &str,
        content: &Value,
    ) -> Value {
        let metadata = json!({"name": name, "labels": self.labels()});
        self.in_namespace(
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, field: content}),
        )
    }

    /// The generated Secret, which is written before the workload that names it.
    pub(super) fn secret(&self) -> Option<Value> {
        let secrets = Some(self.plan.secrets()).filter(|all| !all.is_empty())?;
        let data = (secrets.into_iter()).map(|(key, value)| (key, BASE64_STANDARD.encode(value)));
        Some(self.object(
            "v1",
            "Secret",
            &secret_name(self.plan),
            "data",
            &data.collect(),
        ))
    }

    /// The Deployment or Job.
    pub(super) fn workload(&self) -> anyhow::Result<Value> {
        let (plan, settings, replicas) = (self.plan, self.settings, self.replicas);
        let (selector, labels) = (json!({NAME_LABEL: plan.name}), self.labels());
        let buckets = Vec::from_iter(plan.buckets.iter().cloned()).join(",");
        let mut template = json!({
            "metadata": {"labels": labels, "annotations": {keyvalue::ANNOTATION: buckets}},
            "spec": pod_spec(plan, settings),
        });
        for (key, value) in &self.data {
            annotate(&mut template, key, Some(value));
        }
        annotate(&mut template, SANDBOX_REQUESTS, settings.sandbox_requests);
        annotate(&mut template, SANDBOX_WORKERS, settings.sandbox.workers);
        annotate(
            &mut template,
            NAMED_WORKERS,
            (!plan.workers.is_empty()).then(|| json!(plan.workers)),
        );
        let timeout = settings.limits.request_timeout.map(|limit| limit.as_secs());
        annotate(&mut template, REQUEST_TIMEOUT, timeout);
        annotate(
            &mut template,
            REQUESTS_AT_ONCE,
            settings.limits.requests_at_once,
        );
        let subjects = (!settings.subjects.is_empty()).then(|| settings.subjects.join(","));
        annotate(&mut template, SUBSCRIPTIONS, subjects);
        annotate(
            &mut template,
            CONSUMER_GROUP,
            settings.consumer_group.as_ref(),
        );
        annotate(&mut template, RELEASE, Some(json!(self.exposure)));
        let declared = self.events.as_deref().unwrap_or_default();
        let lists_events = self.events.is_some() && plan.workload != Workload::Job;
        annotate(&mut template, EVENTS, lists_events.then(|| json!(declared)));
        let paths = Vec::from_iter(
            declared
                .iter()
                .map(|one| one.path.as_deref().unwrap_or("/"))
                .chain(self.draining_paths.iter().map(String::as_str)),
        );
        let is_protected = plan.workload.protects_event_paths(settings) && !paths.is_empty();
        annotate(
            &mut template,
            DELIVERY_PATHS,
            is_protected.then(|| paths.join(" ")),
        );
        let mut workload = if plan.workload == Workload::Job {
            template["spec"]["restartPolicy"] = json!("Never");
            let spec = json!({"completions": replicas, "parallelism": replicas, "backoffLimit": 0, "template": template});
            self.object("batch/v1", "Job", &plan.name, "spec", &spec)
        } else {
            // A version that does not start must not take capacity from the one that serves.
            let strategy = json!({"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}});
            let spec = json!({"replicas": replicas, "selector": {"matchLabels": selector}, "strategy": strategy, "template": template});
            self.object("apps/v1", "Deployment", &plan.name, "spec", &spec)
        };
        if plan.workload == Workload::Daemon {
            workload["spec"]["minReadySeconds"] = json!(READY_SECONDS);
        }
        let idle = settings
            .scaling
            .to_zero
            .map(|idle| format!("{}s", idle.as_secs()));
        annotate(&mut workload, SCALE_TO_ZERO, idle);
        annotate(&mut workload, REPLICAS_MIN, settings.scaling.min);
        annotate(&mut workload, REPLICAS_MAX, settings.scaling.max);
        annotate(
            &mut workload,
            REQUESTS_PER_POD,
            limits::requests_per_pod(settings),
        );
        annotate(
            &mut workload,
            ROLLOUT_CHECK,
            plan.workload.has_rollout_check(settings).then_some(true),
        );
        let is_reference = |setting: &Setting| matches!(setting, Setting::Reference { .. });
        let restarts = plan.workload != Workload::Job && plan.env.values().any(is_reference);
        annotate(
            &mut workload,
            RESTART_ON_CONFIG_CHANGE,
            restarts.then_some(true),
        );
        buckets::annotate(&mut workload, plan, self.scope)?;
        Ok(workload)
    }
}

fn annotate(object: &mut Value, key: &str, value: Option<impl ToString>) {
    if let Some(value) = value {
        object["metadata"]["annotations"][key] = json!(value.to_string());
    }
}

/// Includes a hash of the contents, so that a change replaces the pods and a rollback restores the values.
fn secret_name(plan: &Plan) -> String {
    let digest = Digest::of(json!([plan.name, plan.secrets()]).to_string().as_bytes()).to_string();
    format!("{}-{:.10}", plan.name, digest.trim_start_matches("sha256:"))
}

fn pod_spec(plan: &Plan, settings: &Settings) -> Value {
    // Kubernetes expands `$(NAME)` in values and arguments.
    let literal = |text: &String| json!(text.replace('$', "$$"));
    let generated = secret_name(plan);
    let from_secret = |name: &String, secret: &String, key: &String| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}});
    let env = plan.env.iter().map(|(name, setting)| match setting {
        Setting::Plain(value) => json!({"name": name, "value": literal(value)}),
        Setting::Hidden(_) => from_secret(name, &generated, name),
        Setting::Reference { secret, key } => from_secret(name, secret, key),
    });
    let mut env = Vec::from_iter(env);
    // The order of earlier versions, so that the same settings give the same pods.
    env.sort_by_key(|variable| variable["valueFrom"].is_object());
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    if plan.config.is_some() {
        volumes.push(json!({"name": "config", "secret": {"secretName": generated}}));
        mounts.push(json!({"name": "config", "mountPath": RUNTIME_CONFIG_PATH, "subPath": CONFIG_KEY, "readOnly": true}));
    }
    let claims: BTreeSet<_> = settings.volumes.iter().map(|(claim, _)| claim).collect();
    for (index, claim) in claims.into_iter().enumerate() {
        let name = format!("volume-{index}");
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": claim}}));
        let paths = settings.volumes.iter().filter(|(other, _)| other == claim);
        mounts.extend(paths.map(|(_, path)| json!({"name": name, "mountPath": path})));
    }
    let mut container = json!({"name": plan.name, "image": plan.image, "terminationMessagePolicy": "FallbackToLogsOnError"});
    for (resource, limit) in [
        ("memory", &settings.limits.memory),
        ("cpu", &settings.limits.cpu),
    ] {
        if let Some(limit) = limit {
            container["resources"]["limits"][resource] = json!(limit);
        }
    }
    if let Some(port) = plan.workload.socket_port() {
        container["readinessProbe"] = json!({"tcpSocket": {"port": port}, "periodSeconds": 1});
    }
    let ports = plan
        .workload
        .port()
        .map(|port| json!({"containerPort": port}));
    set_list(&mut container, "ports", Vec::from_iter(ports));
    set_list(
        &mut container,
        "args",
        settings.args.iter().map(literal).collect(),
    );
    set_list(&mut container, "env", env);
    set_list(&mut container, "volumeMounts", mounts);
    // Few guests call the API server, and a token costs a request and files for each pod.
    let mut spec = json!({"containers": [container], "automountServiceAccountToken": false});
    if let Some(period) = limits::grace_period(settings, plan.workload, plan.is_resident) {
        spec["terminationGracePeriodSeconds"] = json!(period.as_secs());
    }
    set_list(&mut spec, "volumes", volumes);
    spec
}

fn set_list(object: &mut Value, field: &str, items: Vec<Value>) {
    if !items.is_empty() {
        object[field] = items.into();
    }
}
