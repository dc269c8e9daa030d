//! Tells a deployment from a rollback, which may write the same template.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::exposure::{Exposure, annotation, is_default};

/// Annotation on a Deployment: a [`Request`], in JSON. The controller removes it, and ReplicaSets get no copy, so that no rollback
/// repeats it.
pub const REQUEST: &str = "euston.dev/release-request";
/// Annotation on a Deployment: its [`Status`](crate::Status), in JSON. It is written only through the status subresource.
pub const STATUS: &str = "euston.dev/release-status";

/// What `euston deploy` writes together with a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Request {
    /// Differs for each deployment.
    pub id: String,
    /// Whether the release may remove authentication, once its rollout has succeeded.
    #[serde(skip_serializing_if = "is_default")]
    pub may_open: bool,
    /// The number to try first for a new node port.
    #[serde(skip_serializing_if = "is_default")]
    pub node_port: Option<u16>,
}

impl Request {
    /// A malformed one permits nothing.
    pub fn of(deployment: &ObjectMeta) -> Option<Self> {
        annotation(deployment, REQUEST).map(|text| serde_json::from_str(text).unwrap_or_default())
    }
}

/// Applied to each write of a Deployment's spec. Keeps the status, which `kubectl rollout undo` and `kubectl replace` would
/// overwrite. A request that was made for another template can no longer remove authentication.
pub fn carry_over(new: &mut Deployment, old: Option<&Deployment>) {
    let outdated = Request::of(&new.metadata).filter(|request| {
        old.is_some_and(|old| {
            Request::of(&old.metadata).as_ref() == Some(request)
                && old.spec.template != new.spec.template
        })
    });
    if let Some(request) = outdated {
        let request = Request {
            may_open: false,
            ..request
        };
        let is_declared = matches!(Exposure::of(&new.spec.template), Ok(Some(_)));
        set(
            &mut new.metadata,
            REQUEST,
            is_declared.then(|| json!(request).to_string()),
        );
    }
    let status = old.and_then(|old| annotation(&old.metadata, STATUS));
    set(&mut new.metadata, STATUS, status.map(str::to_owned));
}

fn set(meta: &mut ObjectMeta, key: &str, value: Option<String>) {
    match (value, &mut meta.annotations) {
        (Some(value), all) => drop(all.get_or_insert_default().insert(key.to_owned(), value)),
        (None, Some(all)) => drop(all.remove(key)),
        (None, None) => {}
    }
}
