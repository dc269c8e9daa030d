//! The Kubernetes objects for a plan. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use euston_api::canary::ROLLOUT_CHECK;
use euston_api::ingress::TLS_ACME;
use euston_api::keyvalue;
use euston_api::labels::RESTART_ON_CONFIG_CHANGE;
use euston_api::release::{DELIVERY_PATHS, EVENTS};
use euston_api::scaling::{
    REPLICAS_MAX, REPLICAS_MIN, REQUESTS_AT_ONCE, REQUESTS_PER_POD, SANDBOX_REQUESTS,
    SCALE_TO_ZERO, SUBSCRIPTIONS,
};
use euston_builder::project::{File, NAME_LABEL};
use euston_images::Digest;
use euston_spin::{BucketScope, RUNTIME_CONFIG_PATH};
use serde_json::{Value, json};

use super::args::DeployArgs;
use super::plan::{CONFIG_KEY, Plan, Workload};
use super::variables::Setting;
use super::{buckets, events, gateway};

const REQUEST_TIMEOUT: &str = "euston.dev/request-timeout-seconds";
const CONSUMER_GROUP: &str = "euston.dev/consumer-group";

/// Where the certificate of the domains comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Https {
    Off,
    /// The user provides [`tls_secret`].
    Secret,
    Acme,
}

pub(super) fn tls_secret(name: &str) -> String {
    format!("{name}-tls")
}

/// What depends on the cluster or on the existing workload.
pub(super) struct Choices {
    pub(super) replicas: i32,
    pub(super) node_port: Option<u16>,
    pub(super) https: Https,
    /// The Ingress's annotations from `[gateway]`.
    pub(super) gateway: BTreeMap<String, String>,
    /// The pods' annotations for their data.
    pub(super) data: BTreeMap<String, String>,
    pub(super) scope: BucketScope,
    /// Whether the template lists its subscriptions and schedules, even if it has none.
    pub(super) lists_events: bool,
    /// Protected in addition to the declared paths.
    pub(super) draining_paths: BTreeSet<String>,
}

/// The objects of a first deployment to a cluster with every feature.
pub(super) fn plain(plan: &Plan, args: &DeployArgs) -> anyhow::Result<Vec<Value>> {
    let choices = Choices {
        replicas: args.replicas.unwrap_or(1),
        node_port: args.node_port,
        https: Https::Acme,
        gateway: gateway::annotations(args, !plan.domains.is_empty(), &Value::Null),
        lists_events: plan.events.is_some(),
        draining_paths: BTreeSet::new(),
        data: plan.data.annotations.clone(),
        scope: args.bucket_scope.unwrap_or(BucketScope::Namespace),
    };
    Ok([events::manifests(plan, args), render(plan, args, &choices)?].concat())
}

/// The objects in the order in which they are applied. The workload is last.
pub(super) fn render(
    plan: &Plan,
    args: &DeployArgs,
    choices: &Choices,
) -> anyhow::Result<Vec<Value>> {
    let (replicas, no_file) = (choices.replicas, File::default());
    let file = args.project.as_ref().map_or(&no_file, |one| &one.file);
    let selector = json!({NAME_LABEL: plan.name});
    let labels = json!({NAME_LABEL: plan.name, "app": plan.name});
    let object = |api_version: &str, kind: &str, name: &str, field: &str, content: Value| {
        let mut metadata = json!({"name": name, "labels": labels});
        if let Some(namespace) = &args.namespace {
            metadata["namespace"] = json!(namespace);
        }
        json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, field: content})
    };
    let mut objects = Vec::new();
    let secrets = plan.secrets();
    if !secrets.is_empty() {
        let data = (secrets.into_iter()).map(|(key, value)| (key, BASE64_STANDARD.encode(value)));
        objects.push(object(
            "v1",
            "Secret",
            &secret_name(plan),
            "data",
            data.collect(),
        ));
    }
    if let Some(number) = plan.workload.port() {
        let mut port = json!({"protocol": "TCP", "port": number, "targetPort": number});
        let has_node_port = gateway::has_node_port(args, &choices.gateway);
        if let Some(node_port) = choices.node_port.filter(|_| has_node_port) {
            port["nodePort"] = json!(node_port);
        }
        let kind = if has_node_port {
            "NodePort"
        } else {
            "ClusterIP"
        };
        let spec = json!({"type": kind, "selector": selector, "ports": [port]});
        objects.push(object("v1", "Service", &plan.name, "spec", spec));
        if !plan.domains.is_empty() {
            let spec = ingress_spec(plan, number, choices.https);
            let mut ingress = object("networking.k8s.io/v1", "Ingress", &plan.name, "spec", spec);
            annotate(
                &mut ingress,
                TLS_ACME,
                (choices.https == Https::Acme).then_some(true),
            );
            for (key, value) in &choices.gateway {
                annotate(&mut ingress, key, Some(value));
            }
            objects.push(ingress);
        }
    }
    let buckets = Vec::from_iter(plan.buckets.iter().cloned()).join(",");
    let mut template = json!({
        "metadata": {"labels": labels, "annotations": {keyvalue::ANNOTATION: buckets}},
        "spec": pod_spec(plan, args, file),
    });
    for (key, value) in &choices.data {
        annotate(&mut template, key, Some(value));
    }
    annotate(&mut template, SANDBOX_REQUESTS, args.sandbox_requests);
    let timeout = file.request_timeout.map(|limit| limit.as_secs());
    annotate(&mut template, REQUEST_TIMEOUT, timeout);
    annotate(&mut template, REQUESTS_AT_ONCE, file.requests_at_once);
    let subjects = (!file.subjects.is_empty()).then(|| file.subjects.join(","));
    annotate(&mut template, SUBSCRIPTIONS, subjects);
    annotate(&mut template, CONSUMER_GROUP, file.consumer_group.as_ref());
    let declared = events::declarations(plan, args);
    let lists_events = choices.lists_events && plan.workload != Workload::Job;
    annotate(&mut template, EVENTS, lists_events.then(|| json!(declared)));
    let paths = Vec::from_iter(
        declared
            .iter()
            .map(|one| one.path.as_deref().unwrap_or("/"))
            .chain(choices.draining_paths.iter().map(String::as_str)),
    );
    let is_protected = file.protect_event_paths && !paths.is_empty();
    annotate(
        &mut template,
        DELIVERY_PATHS,
        is_protected.then(|| paths.join(" ")),
    );
    let mut workload = if plan.workload == Workload::Job {
        template["spec"]["restartPolicy"] = json!("Never");
        let spec = json!({"completions": replicas, "parallelism": replicas, "backoffLimit": 0, "template": template});
        object("batch/v1", "Job", &plan.name, "spec", spec)
    } else {
        // A version that does not start must not take capacity from the one that serves.
        let strategy = json!({"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": selector}, "strategy": strategy, "template": template});
        object("apps/v1", "Deployment", &plan.name, "spec", spec)
    };
    let idle = args
        .scale_to_zero
        .map(|idle| format!("{}s", idle.as_secs()));
    annotate(&mut workload, SCALE_TO_ZERO, idle);
    annotate(&mut workload, REPLICAS_MIN, file.replicas_min);
    annotate(&mut workload, REPLICAS_MAX, file.replicas_max);
    annotate(&mut workload, REQUESTS_PER_POD, file.requests_per_pod);
    annotate(
        &mut workload,
        ROLLOUT_CHECK,
        file.rollout_check.then_some(true),
    );
    let is_reference = |setting: &Setting| matches!(setting, Setting::Reference { .. });
    let restarts = plan.workload != Workload::Job && plan.env.values().any(is_reference);
    annotate(
        &mut workload,
        RESTART_ON_CONFIG_CHANGE,
        restarts.then_some(true),
    );
    objects.push(workload);
    buckets::annotate(&mut objects, plan, choices.scope)?;
    Ok(objects)
}

fn annotate(object: &mut Value, key: &str, value: Option<impl ToString>) {
    if let Some(value) = value {
        object["metadata"]["annotations"][key] = json!(value.to_string());
    }
}

fn ingress_spec(plan: &Plan, port: u16, https: Https) -> Value {
    let backend = json!({"service": {"name": plan.name, "port": {"number": port}}});
    let http = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
    let rules = plan
        .domains
        .iter()
        .map(|host| json!({"host": host, "http": http}));
    let mut spec = json!({"rules": Vec::from_iter(rules)});
    if https != Https::Off {
        spec["tls"] = json!([{"hosts": plan.domains, "secretName": tls_secret(&plan.name)}]);
    }
    spec
}

/// Includes a hash of the contents, so that a change replaces the pods and a rollback restores the values.
fn secret_name(plan: &Plan) -> String {
    let digest = Digest::of(json!([plan.name, plan.secrets()]).to_string().as_bytes()).to_string();
    format!("{}-{:.10}", plan.name, digest.trim_start_matches("sha256:"))
}

fn pod_spec(plan: &Plan, args: &DeployArgs, file: &File) -> Value {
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
    let claims: BTreeSet<_> = args.volume.iter().map(|(claim, _)| claim).collect();
    for (index, claim) in claims.into_iter().enumerate() {
        let name = format!("volume-{index}");
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": claim}}));
        let paths = args.volume.iter().filter(|(other, _)| other == claim);
        mounts.extend(paths.map(|(_, path)| json!({"name": name, "mountPath": path})));
    }
    let mut container = json!({"name": plan.name, "image": plan.image, "terminationMessagePolicy": "FallbackToLogsOnError"});
    for (resource, limit) in [("memory", &file.memory), ("cpu", &file.cpu)] {
        if let Some(limit) = limit {
            container["resources"]["limits"][resource] = json!(limit);
        }
    }
    if let Workload::Tcp(port) = plan.workload {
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
        args.args.iter().map(literal).collect(),
    );
    set_list(&mut container, "env", env);
    set_list(&mut container, "volumeMounts", mounts);
    // Few guests call the API server, and a token costs a request and files for each pod.
    let mut spec = json!({"containers": [container], "automountServiceAccountToken": false});
    if let Some(period) = file.grace_period {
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
