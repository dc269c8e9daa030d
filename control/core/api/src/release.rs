//! What belongs to a release besides its pods: its Triggers and PingSources, and the outcomes of its first traffic.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Label on everything that `euston deploy` creates: the application's name.
pub const APPLICATION: &str = "euston.dev/deploy";
/// Annotation on a pod template: a JSON list of [`Declaration`]. A ReplicaSet whose template predates it has it in its own metadata.
pub const EVENTS: &str = "euston.dev/events";
/// Annotation on a pod template: its domains, protections and node port, in JSON.
pub const RELEASE: &str = "euston.dev/release";
/// Annotation on a Trigger or PingSource: the [`Declaration`] that it was last written from.
pub const DECLARED: &str = "euston.dev/declared";
/// Annotation on a pod: paths, separated by spaces, that take only event deliveries of its namespace.
pub const DELIVERY_PATHS: &str = "euston.dev/delivery-paths";
/// Annotation on the EndpointSlices of an application while it has a pod of a release with authentication. Nodes then send it no
/// request from its node port, or from its own Ingress if that has no restriction.
pub const PRIVATE: &str = "euston.dev/private";
/// Label of a pod that runs another command of a release, and that no Service selects. Its value is the name of a worker's
/// Deployment, `run` or [`RELEASE_COMMAND_LABEL`].
pub const COMMAND: &str = "euston.dev/command";
/// The value of [`COMMAND`] for the command that precedes a rollout.
pub const RELEASE_COMMAND_LABEL: &str = "release";
/// Annotation on a pod: the container whose output waits for one attached client, and which ends with that connection.
pub const ATTACHED: &str = "euston.dev/attached";
/// Annotation on a pod: the number of a resident guest's sandboxes.
pub const SANDBOX_WORKERS: &str = "euston.dev/workers";
/// A pod's condition while an MQTT or Redis trigger has no connection. Its message is the cause.
pub const DISCONNECTED: &str = "TriggerDisconnected";

/// The fields of a spec that a release may set. Destinations are not among them, so that it can subscribe only itself.
const FIELDS: [&str; 8] = [
    "/broker",
    "/filter",
    "/delivery/retry",
    "/delivery/timeout",
    "/schedule",
    "/timezone",
    "/contentType",
    "/data",
];

/// The kinds that send events to an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Trigger,
    PingSource,
}

impl Kind {
    pub const ALL: [Self; 2] = [Self::Trigger, Self::PingSource];

    pub fn name(self) -> &'static str {
        match self {
            Self::Trigger => "Trigger",
            Self::PingSource => "PingSource",
        }
    }

    pub fn group(self) -> &'static str {
        match self {
            Self::Trigger => "eventing.knative.dev",
            Self::PingSource => "sources.knative.dev",
        }
    }

    /// The field of the spec that has the destination.
    pub fn destination(self) -> &'static str {
        match self {
            Self::Trigger => "subscriber",
            Self::PingSource => "sink",
        }
    }
}

/// A subscription or schedule of a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    pub kind: Kind,
    /// Of the object.
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Without the destination.
    pub spec: Value,
}

impl Declaration {
    /// Reads the value of [`EVENTS`].
    pub fn parse_all(annotation: &str) -> Result<Vec<Self>, String> {
        serde_json::from_str(annotation)
            .map_err(|error| format!("the annotation {EVENTS} is invalid: {error}"))
    }

    /// The one that an object was last written from.
    pub fn recorded(object: &Value) -> Option<Self> {
        serde_json::from_str(object["metadata"]["annotations"][DECLARED].as_str()?).ok()
    }

    /// The recorded one, or else the one that would give the object's spec.
    pub fn of(kind: Kind, object: &Value) -> Self {
        Self::recorded(object).unwrap_or_else(|| {
            let (live, mut spec) = (&object["spec"], json!({}));
            for field in FIELDS {
                set(&mut spec, field, live.pointer(field));
            }
            Self {
                kind,
                name: object["metadata"]["name"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned(),
                path: live[kind.destination()]["uri"].as_str().map(str::to_owned),
                annotations: BTreeMap::new(),
                spec,
            }
        })
    }

    /// Updates an object, or builds it from null. What no declaration has set stays.
    pub fn write(&self, application: &str, object: &mut Value) {
        let before = Self::of(self.kind, object);
        for key in before.annotations.keys() {
            annotate(object, key, None);
        }
        for (key, value) in &self.annotations {
            annotate(object, key, Some(value));
        }
        annotate(object, DECLARED, Some(&json!(self).to_string()));
        object["apiVersion"] = json!(format!("{}/v1", self.kind.group()));
        object["kind"] = json!(self.kind.name());
        object["metadata"]["name"] = json!(self.name);
        object["metadata"]["labels"][APPLICATION] = json!(application);
        for field in FIELDS {
            let value = self.spec.pointer(field);
            if value.or(before.spec.pointer(field)).is_some() {
                set(&mut object["spec"], field, value);
            }
        }
        let mut destination =
            json!({"ref": {"apiVersion": "v1", "kind": "Service", "name": application}});
        // Anything else could name another host.
        let is_path = |path: &&String| {
            path.starts_with('/') && !path.starts_with("//") && !path.contains('\\')
        };
        if let Some(path) = self.path.as_ref().filter(is_path) {
            destination["uri"] = json!(path);
        }
        set(
            &mut object["spec"],
            self.kind.destination(),
            Some(&destination),
        );
    }
}

/// Sets or removes an annotation.
pub fn annotate(object: &mut Value, key: &str, value: Option<&str>) {
    if let Some(value) = value {
        object["metadata"]["annotations"][key] = json!(value);
    } else if let Some(Value::Object(all)) = object.pointer_mut("/metadata/annotations") {
        all.remove(key);
    }
}

/// Sets or removes the field at a JSON pointer, and removes the parents that become empty.
fn set(parent: &mut Value, pointer: &str, value: Option<&Value>) {
    let mut fields = match parent.take() {
        Value::Object(fields) => fields,
        _ => serde_json::Map::new(),
    };
    let pointer = pointer.trim_start_matches('/');
    let (key, value) = match pointer.split_once('/') {
        Some((key, rest)) => {
            let mut child = fields.remove(key).unwrap_or_default();
            set(&mut child, rest, value);
            (key, Some(child).filter(|child| *child != json!({})))
        }
        None => (pointer, value.cloned()),
    };
    match value {
        Some(value) => fields.insert(key.to_owned(), value),
        None => fields.remove(key),
    };
    *parent = fields.into();
}

/// Appended to a Service's name in the report that counts the event deliveries of its rollout check.
pub const DELIVERIES_SUFFIX: &str = "/deliveries";
/// The ReplicaSets whose [`Outcomes`] are kept for one node. The one that changed least recently is dropped.
pub const REPLICA_SETS_MAX: usize = 1024;

/// The outcomes of the first calls of a ReplicaSet's containers on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Outcomes {
    pub namespace: String,
    pub replica_set: String,
    /// Clients' requests: the age in milliseconds, and whether it failed.
    pub requests: Vec<(u64, bool)>,
    /// The same for events, messages and cron runs.
    pub jobs: Vec<(u64, bool)>,
    /// Of the latest failure.
    pub cause: Option<String>,
}
