//! The pods that run other commands with a release's image, settings and data.

use euston_api::release::{APPLICATION, DELIVERY_PATHS, EVENTS, RELEASE};
pub use euston_api::release::{COMMAND, SANDBOX_WORKERS};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// On a release: its [`Worker`]s, in JSON.
pub const NAMED_WORKERS: &str = "euston.dev/named-workers";
/// On a release: the command that succeeded before its rollout, in JSON.
pub const RELEASE_COMMAND: &str = "euston.dev/release-command";
/// On a Deployment, from the start of a release command until its release is written: a [`Started`], in JSON.
pub const STARTED: &str = "euston.dev/release-command-started";
/// On a worker's Deployment: the application's ReplicaSet from which it was derived.
pub const DERIVED_FROM: &str = "euston.dev/derived-from";
/// A command without a port is ready at once, so one that fails at its start would replace the previous release.
pub const READY_SECONDS: u32 = 3;
const WORKERS_MAX: usize = 32;

const SERVER_ANNOTATIONS: [&str; 8] = [
    RELEASE,
    EVENTS,
    DELIVERY_PATHS,
    NAMED_WORKERS,
    RELEASE_COMMAND,
    SANDBOX_WORKERS,
    euston_api::scaling::REQUESTS_AT_ONCE,
    "euston.dev/request-timeout-seconds",
];
const SERVER_FIELDS: [&str; 5] = [
    "ports",
    "readinessProbe",
    "livenessProbe",
    "startupProbe",
    "lifecycle",
];
const CONTROLLER_LABELS: [&str; 5] = [
    "pod-template-hash",
    "controller-uid",
    "job-name",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
];

fn remove(object: &mut Value, keys: &[&str]) {
    if let Some(all) = object.as_object_mut() {
        all.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

/// The pod template that runs `args` in place of the release's server. Its only container is the one with the application's name,
/// or else the first. It keeps the labels, by which NetworkPolicies select it.
pub fn template(release: &Value, application: &str, label: &str, args: &[String]) -> Value {
    let containers = &release["spec"]["containers"];
    let named = containers
        .as_array()
        .into_iter()
        .flatten()
        .find(|one| one["name"] == application);
    let mut container = named.unwrap_or(&containers[0]).clone();
    remove(&mut container, &SERVER_FIELDS);
    // Kubernetes expands `$(NAME)` in arguments.
    container["args"] = args.iter().map(|word| word.replace('$', "$$")).collect();
    let mut template = release.clone();
    template["spec"]["containers"] = json!([container]);
    remove(
        &mut template["metadata"]["annotations"],
        &SERVER_ANNOTATIONS,
    );
    remove(&mut template["metadata"]["labels"], &CONTROLLER_LABELS);
    template["metadata"]["labels"][COMMAND] = json!(label);
    template
}

/// A release command that may have changed the application's data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Started {
    pub args: Vec<String>,
    /// The commands that restore its databases.
    pub undo: Vec<String>,
}

/// A command that keeps running beside the application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Worker {
    pub name: String,
    pub args: Vec<String>,
    pub replicas: i32,
}

#[derive(Debug, thiserror::Error)]
#[error("the annotation {NAMED_WORKERS} is invalid: {0}")]
pub struct InvalidWorkers(String);

impl Worker {
    pub fn new(name: String, args: Vec<String>, replicas: i32) -> Self {
        Self {
            name,
            args,
            replicas,
        }
    }

    /// Those that a pod template declares.
    ///
    /// # Errors
    /// If the annotation is malformed, or has too many.
    pub fn all(release: &Value) -> Result<Vec<Self>, InvalidWorkers> {
        let text = release["metadata"]["annotations"][NAMED_WORKERS]
            .as_str()
            .unwrap_or("[]");
        match serde_json::from_str::<Vec<Self>>(text) {
            Ok(all) if all.len() <= WORKERS_MAX => Ok(all),
            Ok(_) => Err(InvalidWorkers(format!(
                "it has more than {WORKERS_MAX} entries"
            ))),
            Err(error) => Err(InvalidWorkers(error.to_string())),
        }
    }

    pub fn deployment_name(&self, application: &str) -> String {
        format!("{application}-{}", self.name)
    }

    /// Its Deployment, without an owner.
    pub fn deployment(&self, application: &str, release: &Value) -> Value {
        let name = self.deployment_name(application);
        let mut template = template(release, application, &name, &self.args);
        // With the application's selector, autoscalers and kubectl would take these pods for its servers.
        remove(&mut template["metadata"]["labels"], &[APPLICATION]);
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": name, "labels": template["metadata"]["labels"]},
            "spec": {
                "replicas": self.replicas,
                "minReadySeconds": READY_SECONDS,
                "revisionHistoryLimit": 0,
                "selector": {"matchLabels": {COMMAND: name}},
                "strategy": {"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}},
                "template": template,
            },
        })
    }
}
