//! The Kubernetes objects for a plan. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use euston_api::keyvalue;
use euston_api::scaling::{SANDBOX_REQUESTS, SCALE_TO_ZERO};
use euston_images::Digest;
use euston_spin::RUNTIME_CONFIG_PATH;
use serde_json::{Value, json};

use super::args::DeployArgs;
use super::plan::{CONFIG_KEY, Plan, Workload};

/// The label on everything that `euston deploy` creates. Its value is the workload's name.
pub(super) const NAME_LABEL: &str = "euston.dev/deploy";

/// The label selector for the objects of a workload.
pub(super) fn selector(name: &str) -> String {
    format!("{NAME_LABEL}={name}")
}

/// The objects in the order in which they are applied. The workload is last, and its pods have the annotations `data`.
pub(super) fn render(
    plan: &Plan,
    args: &DeployArgs,
    replicas: i32,
    data: &BTreeMap<String, String>,
) -> Vec<Value> {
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
    if !plan.secrets.is_empty() {
        let data = plan
            .secrets
            .iter()
            .map(|(key, value)| (key, BASE64_STANDARD.encode(value)));
        objects.push(object(
            "v1",
            "Secret",
            &secret_name(plan),
            "data",
            data.collect(),
        ));
    }
    if let Some(port) = plan.workload.port() {
        let mut port = json!({"protocol": "TCP", "port": port, "targetPort": port});
        if let Some(node_port) = args.node_port {
            port["nodePort"] = json!(node_port);
        }
        let spec = json!({"type": "NodePort", "selector": selector, "ports": [port]});
        objects.push(object("v1", "Service", &plan.name, "spec", spec));
    }
    let buckets = Vec::from_iter(plan.buckets.iter().cloned()).join(",");
    let mut template = json!({
        "metadata": {"labels": labels, "annotations": {keyvalue::ANNOTATION: buckets}},
        "spec": pod_spec(plan, args),
    });
    for (key, value) in data {
        template["metadata"]["annotations"][key] = json!(value);
    }
    if let Some(requests) = args.sandbox_requests {
        template["metadata"]["annotations"][SANDBOX_REQUESTS] = json!(requests.to_string());
    }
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
    if let Some(idle) = args.scale_to_zero {
        workload["metadata"]["annotations"] =
            json!({SCALE_TO_ZERO: format!("{}s", idle.as_secs())});
    }
    objects.push(workload);
    objects
}

/// Includes a hash of the contents, so that a change replaces the pods and a rollback restores the values.
fn secret_name(plan: &Plan) -> String {
    let digest = Digest::of(json!([plan.name, plan.secrets]).to_string().as_bytes()).to_string();
    format!("{}-{:.10}", plan.name, digest.trim_start_matches("sha256:"))
}

fn pod_spec(plan: &Plan, args: &DeployArgs) -> Value {
    // Kubernetes expands `$(NAME)` in values and arguments.
    let literal = |text: &String| json!(text.replace('$', "$$"));
    let mut env: Vec<_> = (plan.env.iter())
        .map(|(name, value)| json!({"name": name, "value": literal(value)}))
        .collect();
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    let secret = secret_name(plan);
    for key in plan.secrets.keys() {
        if key == CONFIG_KEY {
            volumes.push(json!({"name": "config", "secret": {"secretName": secret}}));
            mounts.push(json!({"name": "config", "mountPath": RUNTIME_CONFIG_PATH, "subPath": key, "readOnly": true}));
        } else {
            env.push(
                json!({"name": key, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}}),
            );
        }
    }
    let claims: BTreeSet<_> = args.volume.iter().map(|(claim, _)| claim).collect();
    for (index, claim) in claims.into_iter().enumerate() {
        let name = format!("volume-{index}");
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": claim}}));
        let paths = args.volume.iter().filter(|(other, _)| other == claim);
        mounts.extend(paths.map(|(_, path)| json!({"name": name, "mountPath": path})));
    }
    let mut container = json!({"name": plan.name, "image": plan.image, "terminationMessagePolicy": "FallbackToLogsOnError"});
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
    set_list(&mut spec, "volumes", volumes);
    spec
}

fn set_list(object: &mut Value, field: &str, items: Vec<Value>) {
    if !items.is_empty() {
        object[field] = items.into();
    }
}
