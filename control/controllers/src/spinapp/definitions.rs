//! The CustomResourceDefinitions. Embedded pod types are validated when they become part of the Deployment.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};

use crate::builtin::MANAGED_BY;

pub(super) const GROUP: &str = "core.spinkube.dev";
pub(super) const APP: &str = "SpinApp";
pub(super) const EXECUTOR: &str = "SpinAppExecutor";

pub(super) fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, "v1alpha1", kind))
}

pub(crate) fn all() -> serde_json::Result<Vec<CustomResourceDefinition>> {
    let (app, executor) = (include_str!("spinapp.json"), include_str!("executor.json"));
    Ok(vec![definition(APP, app)?, definition(EXECUTOR, executor)?])
}

fn definition(kind: &str, version: &str) -> serde_json::Result<CustomResourceDefinition> {
    let plural = resource(kind).plural;
    euston_json::from_value(&json!({
        "metadata": {"name": format!("{plural}.{GROUP}"), "labels": {MANAGED_BY: "euston"}},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural, "singular": kind.to_lowercase()},
            "versions": [serde_json::from_str::<Value>(version)?],
        },
    }))
}
