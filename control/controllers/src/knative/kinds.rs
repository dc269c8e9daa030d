//! The Knative Serving types, with the fields that these controllers use.
//!
//! They follow `pkg/apis/serving/v1` of Knative
//! (<https://github.com/knative/specs/blob/main/specs/serving/knative-api-specification-1.0.md>). A
//! revision embeds a complete pod spec, whose fields have their Kubernetes meaning.

use std::fmt::Debug;

pub(super) use euston_knative::GROUP;
pub(super) use euston_knative::names::labels;
pub(super) use euston_knative::template::{RevisionSpec, Template};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The spec type of a Knative kind, with the kind's metadata.
pub(super) trait Spec:
    Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// The kind's name.
    const KIND: &'static str;
    /// The plural resource name.
    const PLURAL: &'static str;
    /// Its version, alone and with the group.
    const VERSION: &'static str = "v1";
    const API_VERSION: &'static str = "serving.knative.dev/v1";
    /// Whether the spec has pod fields that the CustomResourceDefinition does not list.
    const IS_OPEN: bool = false;
    /// The status type.
    type Status: Clone
        + Debug
        + Default
        + PartialEq
        + Serialize
        + DeserializeOwned
        + Send
        + Sync
        + 'static;
}

/// An object of the group.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", bound = "")]
pub(super) struct Object<S: Spec> {
    #[serde(default)]
    api_version: String,
    #[serde(default)]
    kind: String,
    pub(super) metadata: ObjectMeta,
    #[serde(default)]
    pub(super) spec: S,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<S::Status>,
}

impl<S: Spec> Object<S> {
    pub(super) fn new(metadata: ObjectMeta, spec: S) -> Self {
        Self {
            api_version: S::API_VERSION.to_owned(),
            kind: S::KIND.to_owned(),
            metadata,
            spec,
            status: None,
        }
    }

    pub(super) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(super) fn generation(&self) -> i64 {
        self.metadata.generation.unwrap_or_default()
    }

    /// A copy with another status. It also sets `apiVersion` and `kind`, which list items omit and
    /// writes require.
    pub(super) fn with_status(&self, status: S::Status) -> Self {
        Self {
            status: Some(status),
            ..Self::new(self.metadata.clone(), self.spec.clone())
        }
    }
}

impl<S: Spec> Resource for Object<S> {
    const API_VERSION: &'static str = S::API_VERSION;
    const GROUP: &'static str = GROUP;
    const KIND: &'static str = S::KIND;
    const VERSION: &'static str = S::VERSION;
    const URL_PATH_SEGMENT: &'static str = S::PLURAL;
    type Scope = NamespaceResourceScope;
}

impl<S: Spec> Metadata for Object<S> {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// A Service: a Configuration and a Route of the same name.
pub(super) type App = Object<AppSpec>;
/// A Configuration: the template of the next revision.
pub(super) type Configuration = Object<ConfigurationSpec>;
/// A Revision: an immutable version of an application.
pub(super) type Revision = Object<RevisionSpec>;
/// A Route: splits requests between revisions.
pub(super) type Route = Object<RouteSpec>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct AppSpec {
    #[serde(default)]
    pub(super) template: Template,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) traffic: Vec<Traffic>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct ConfigurationSpec {
    #[serde(default)]
    pub(super) template: Template,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct RouteSpec {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) traffic: Vec<Traffic>,
}

/// A share of a Route's requests.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Traffic {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) revision_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) configuration_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) latest_revision: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) percent: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) url: Option<String>,
}

/// An application's cluster-internal address.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Address {
    pub(super) url: String,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) status: String,
    /// Absent if `Ready` depends on this condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) severity: Option<String>,
    #[serde(default = "never")]
    pub(super) last_transition_time: Time,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) message: Option<String>,
}

fn never() -> Time {
    Time(Timestamp::UNIX_EPOCH)
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct AppStatus {
    pub(super) observed_generation: i64,
    pub(super) conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) latest_created_revision_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) latest_ready_revision_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<Address>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) traffic: Vec<Traffic>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ConfigurationStatus {
    pub(super) observed_generation: i64,
    pub(super) conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) latest_created_revision_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) latest_ready_revision_name: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct RevisionStatus {
    pub(super) observed_generation: i64,
    pub(super) conditions: Vec<Condition>,
    pub(super) actual_replicas: i32,
    pub(super) desired_replicas: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log_url: Option<String>,
    /// The digest of the serving container's image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) image_digest: Option<String>,
    #[serde(flatten)]
    pub(super) images: Images,
}

/// The resolved images of a revision; empty until all are resolved.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Images {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) container_statuses: Vec<ImageStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) init_container_statuses: Vec<ImageStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ImageStatus {
    pub(super) name: String,
    /// `REPOSITORY@DIGEST`; absent if the container keeps its tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) image_digest: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct RouteStatus {
    pub(super) observed_generation: i64,
    pub(super) conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<Address>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) traffic: Vec<Traffic>,
}

impl Spec for AppSpec {
    const KIND: &'static str = "Service";
    const PLURAL: &'static str = "services";
    type Status = AppStatus;
}

impl Spec for ConfigurationSpec {
    const KIND: &'static str = "Configuration";
    const PLURAL: &'static str = "configurations";
    type Status = ConfigurationStatus;
}

impl Spec for RevisionSpec {
    const KIND: &'static str = "Revision";
    const PLURAL: &'static str = "revisions";
    const IS_OPEN: bool = true;
    type Status = RevisionStatus;
}

impl Spec for RouteSpec {
    const KIND: &'static str = "Route";
    const PLURAL: &'static str = "routes";
    type Status = RouteStatus;
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_are_written_as_they_were_read() {
        let given = json!({
            "apiVersion": "serving.knative.dev/v1", "kind": "Service",
            "metadata": {"name": "shop", "namespace": "default"},
            "spec": {
                "template": {
                    "metadata": {"annotations": {"autoscaling.knative.dev/max-scale": "5"}},
                    "spec": {
                        "containerConcurrency": 10, "timeoutSeconds": 300,
                        "containers": [{"name": "web", "image": "shop:v1", "env": [{"name": "A", "value": "b"}]}],
                    },
                },
                "traffic": [{"latestRevision": true, "percent": 100}],
            },
        });
        let app: App = serde_json::from_value(given.clone()).unwrap();
        assert_eq!(app.spec.template.spec.pod.containers.len(), 1);
        assert_eq!(serde_json::to_value(&app).unwrap(), given);
        // List items have no `apiVersion` or `kind`.
        let bare: App = serde_json::from_value(json!({"metadata": {"name": "a"}})).unwrap();
        let written = serde_json::to_value(bare.with_status(AppStatus::default())).unwrap();
        assert_eq!(written["kind"], "Service");
        assert_eq!(written["apiVersion"], "serving.knative.dev/v1");
    }
}
