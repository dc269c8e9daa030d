//! The objects of a SpinApp, with the names, labels and environment that spin-operator gives them.

use std::sync::Arc;

use euston_api::keyvalue;
use euston_api::quantity::Quantity;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_spin::{
    ENV_COMPONENTS, ENV_INSTANCE_MEMORY, ENV_LISTEN_ADDR, RUNTIME_CONFIG_PATH, variable_env_name,
};
use k8s_openapi::ByteString;
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::app::{App, NAME_LABEL, Problem, entries, items, text};
use super::runtime_config::{self, Rendered};

/// The executor that needs no SpinAppExecutor object.
const IMPLICIT_EXECUTOR: &str = "containerd-shim-spin";
const PORT: u16 = 80;
const PORT_NAME: &str = "http-app";
const CA_PATH: &str = "/etc/ssl/certs/ca-certificates.crt";

#[derive(Debug)]
pub(super) struct Executor {
    pub(super) name: String,
    pub(super) creates_deployment: bool,
    config: Value,
}

impl Executor {
    /// The executor that the SpinApp names; by default the alphabetically first of its namespace.
    pub(super) fn select(app: &App, executors: &[Arc<DynamicObject>]) -> Result<Self, Problem> {
        let first = executors
            .iter()
            .filter_map(|e| e.metadata.name.as_deref())
            .min();
        let name = text(&app.spec["executor"])
            .or(first)
            .unwrap_or(IMPLICIT_EXECUTOR);
        let found = executors
            .iter()
            .find(|e| e.metadata.name.as_deref() == Some(name));
        let (creates_deployment, config) = match found.map(|executor| &executor.data["spec"]) {
            Some(spec) => (
                spec["createDeployment"] == true,
                spec["deploymentConfig"].clone(),
            ),
            None if name == IMPLICIT_EXECUTOR => {
                (true, json!({"runtimeClassName": "wasmtime-spin-v2"}))
            }
            None => {
                let message = format!(
                    "SpinAppExecutor {name:?} not found; create it or use {IMPLICIT_EXECUTOR}"
                );
                return Err(Problem::new("MissingExecutor", message));
            }
        };
        Ok(Self {
            name: name.to_owned(),
            creates_deployment,
            config,
        })
    }

    /// The Secret with CA certificates. Where spin-operator would create it from its own bundle, pods use the node's
    /// certificates instead.
    pub(super) fn ca_secret(&self, exists: impl Fn(&str) -> bool) -> Option<&str> {
        let name = text(&self.config["caCertSecret"]);
        if self.config["installDefaultCACerts"] == true {
            return name.or(Some("spin-ca")).filter(|name| exists(name));
        }
        name
    }
}

/// Settings that are accepted but have no effect.
pub(super) fn warnings(app: &App, executor: &Executor) -> Vec<String> {
    let limits = entries(&app.spec["invocationLimits"]).filter(|(name, _)| *name != "memory");
    let mut warnings: Vec<_> = limits
        .map(|(name, _)| format!("invocationLimits.{name} has no effect"))
        .collect();
    if text(&executor.config["spinImage"]).is_some() {
        warnings.push("the executor's spinImage has no effect: nodes run Spin directly".into());
    }
    if entries(&executor.config["otel"]).next().is_some() {
        warnings.push("the executor's otel has no effect: nodes export no telemetry".into());
    }
    if runtime_config::is_overridden(app) {
        warnings.push("loadFromSecret overrides the rest of runtimeConfig".into());
    }
    warnings
}

fn ready_label(app: &App) -> String {
    format!("core.spinkube.dev/app.{}.status", app.name)
}

/// The type is left to its default, ClusterIP, so that users can change it.
pub(super) fn service(app: &App) -> Value {
    without_nulls(json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": app.owned(app.name, &app.spec["serviceAnnotations"]),
        "spec": {
            "selector": {ready_label(app): "ready"},
            "ports": [{"protocol": "TCP", "port": PORT, "targetPort": PORT_NAME}],
        },
    }))
}

pub(super) fn secret(app: &App, config: &Rendered) -> Option<Value> {
    Some(without_nulls(json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": app.owned(config.secret.as_ref()?, &Value::Null),
        "data": {runtime_config::KEY: ByteString(config.generated.clone()?.into())},
    })))
}

pub(super) fn deployment(
    app: &App,
    executor: &Executor,
    config: &Rendered,
    ca_secret: Option<&str>,
) -> Result<Value, Problem> {
    let spec = app.spec;
    let mut volumes = items(&spec["volumes"]).to_vec();
    let mut mounts = items(&spec["volumeMounts"]).to_vec();
    for (name, secret, path) in [
        (
            "spin-runtime-config",
            config.secret.as_deref(),
            RUNTIME_CONFIG_PATH,
        ),
        ("spin-ca", ca_secret, CA_PATH),
    ] {
        let Some(secret) = secret else { continue };
        let key = path.rsplit('/').next();
        let source = json!({"secretName": secret, "items": [{"key": key, "path": key}]});
        volumes.push(json!({"name": name, "secret": source}));
        mounts.push(json!({"name": name, "mountPath": path, "subPath": key, "readOnly": true}));
    }
    let container = json!({
        "name": app.name,
        "image": spec["image"],
        "command": ["/"],
        "ports": [{"name": PORT_NAME, "containerPort": PORT}],
        "env": env(app, executor)?,
        "resources": spec["resources"],
        "volumeMounts": mounts,
        "readinessProbe": probe(&spec["checks"]["readiness"]),
        "livenessProbe": probe(&spec["checks"]["liveness"]),
    });
    let selector = json!({NAME_LABEL: app.name, ready_label(app): "ready"});
    let buckets = json!({keyvalue::ANNOTATION: config.buckets.join(",")});
    let template = json!({
        "metadata": {
            "labels": merged(&spec["podLabels"], &selector),
            "annotations": merged(&buckets, &spec["podAnnotations"]),
        },
        "spec": {
            "runtimeClassName": text(&executor.config["runtimeClassName"]),
            "serviceAccountName": text(&spec["serviceAccountName"]).unwrap_or("default"),
            "imagePullSecrets": spec["imagePullSecrets"],
            "containers": [container],
            "volumes": volumes,
        },
    });
    Ok(without_nulls(json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": app.owned(app.name, &spec["deploymentAnnotations"]),
        "spec": {"replicas": replicas(spec)?, "selector": {"matchLabels": selector}, "template": template},
    })))
}

fn invalid<T>(message: impl ToString) -> Result<T, Problem> {
    Err(Problem::new("InvalidSpec", message))
}

fn replicas(spec: &Value) -> Result<Option<i64>, Problem> {
    match (spec["enableAutoscaling"] == true, spec["replicas"].as_i64()) {
        (true, None | Some(0)) => Ok(None),
        (true, _) => invalid("replicas and enableAutoscaling are mutually exclusive"),
        // Two controllers would keep overwriting each other's count.
        (false, _) if spec["deploymentAnnotations"].get(SCALE_TO_ZERO).is_some() => invalid(
            format!("{SCALE_TO_ZERO} requires enableAutoscaling: true instead of replicas"),
        ),
        (false, replicas) => Ok(replicas.or(Some(1))),
    }
}

fn env(app: &App, executor: &Executor) -> Result<Vec<Value>, Problem> {
    let variables = items(&app.spec["variables"]).iter().map(|variable| {
        let name = variable_env_name(text(&variable["name"]).unwrap_or_default());
        json!({"name": name, "value": text(&variable["value"]), "valueFrom": variable["valueFrom"]})
    });
    let mut env: Vec<_> = variables.collect();
    let mut set = |name: &str, value: &str| env.push(json!({"name": name, "value": value}));
    set(ENV_LISTEN_ADDR, &format!("0.0.0.0:{PORT}"));
    for (name, endpoint) in entries(&executor.config["otel"]) {
        if let Some(endpoint) = text(endpoint) {
            set(&format!("OTEL_{}", name.to_ascii_uppercase()), endpoint);
        }
    }
    if let Some(limit) = text(&app.spec["invocationLimits"]["memory"]) {
        let Ok(bytes @ 1..) = Quantity::parse(limit).map(Quantity::value) else {
            return invalid(format!(
                "invocationLimits.memory: {limit:?} is not a positive quantity such as 64Mi"
            ));
        };
        set(ENV_INSTANCE_MEMORY, &bytes.to_string());
    }
    let components: Vec<_> = items(&app.spec["components"])
        .iter()
        .filter_map(text)
        .collect();
    if !components.is_empty() {
        set(ENV_COMPONENTS, &components.join(","));
    }
    Ok(env)
}

fn probe(check: &Value) -> Option<Value> {
    let request = merged(&check["httpGet"], &json!({"port": PORT}));
    check
        .is_object()
        .then(|| merged(check, &json!({"httpGet": request})))
}

fn merged(base: &Value, overrides: &Value) -> Value {
    let all = entries(base).chain(entries(overrides));
    all.map(|(key, value)| (key, value.clone())).collect()
}

/// Server-side apply takes ownership of a field that is null or an empty list, so unset fields are removed.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => (fields.into_iter())
            .filter(|(_, value)| !value.is_null() && *value != json!([]))
            .map(|(key, value)| (key, without_nulls(value)))
            .collect(),
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        scalar => scalar,
    }
}
