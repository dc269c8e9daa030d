//! Gives a SpinApp its own key-value buckets, or finds those that it would share. No I/O.

use std::sync::Arc;

use euston_api::keyvalue::{ANNOTATION, declared};
use euston_spin::{BucketScope, ENV_LISTEN_ADDR, PREFIX_ANNOTATION, SCOPE_ANNOTATION, own_bucket};
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};

use super::app::{App, Problem};

fn pod_annotations(deployment: &Value) -> &Value {
    &deployment["spec"]["template"]["metadata"]["annotations"]
}

/// The scope that the SpinApp chooses, if any. `podAnnotations` take precedence over its own annotations.
pub(super) fn scope(app: &App) -> Result<Option<BucketScope>, Problem> {
    let own = app.object.metadata.annotations.as_ref();
    let own = own
        .and_then(|all| all.get(SCOPE_ANNOTATION))
        .map(String::as_str);
    let text = app.spec["podAnnotations"][SCOPE_ANNOTATION]
        .as_str()
        .or(own);
    let scope = text.map(str::parse).transpose();
    scope.map_err(|why| Problem::new("InvalidSpec", format!("{SCOPE_ANNOTATION}: {why}")))
}

pub(super) fn are_own(deployment: &Value) -> bool {
    pod_annotations(deployment)[PREFIX_ANNOTATION].is_string()
}

/// Replaces the buckets of a planned Deployment with the application's own.
pub(super) fn make_own(app: &App, deployment: &mut Value) {
    let annotations = &mut deployment["spec"]["template"]["metadata"]["annotations"];
    let own = declared(annotations[ANNOTATION].as_str()).map(|name| own_bucket(app.name, name));
    annotations[ANNOTATION] = json!(Vec::from_iter(own).join(","));
    annotations[PREFIX_ANNOTATION] = json!(app.name);
}

/// A warning for each bucket that is new in `planned` and that another application has. `existing` may be null.
pub(super) fn sharing(
    app: &App,
    (planned, existing): (&Value, &Value),
    deployments: impl Fn() -> Vec<Arc<Deployment>>,
) -> Vec<String> {
    let before = pod_annotations(existing)[ANNOTATION]
        .as_str()
        .unwrap_or_default();
    let added = declared(pod_annotations(planned)[ANNOTATION].as_str())
        .filter(|bucket| !declared(Some(before)).any(|known| known == *bucket));
    let warning = |bucket: &str| {
        let users = deployments()
            .into_iter()
            .filter(|other| has_bucket(other, bucket));
        let names = users.filter_map(|other| other.metadata.name.clone());
        let other = names.filter(|name| name != app.name).min()?;
        // The controller does not read images, so it does not know whether either opens the store.
        Some(format!(
            "if both use the key-value store {bucket:?}, this application and {other} can overwrite each other's keys; \
             annotate the SpinApp with {SCOPE_ANNOTATION}=application for stores of its own, or =namespace to share them"
        ))
    };
    added.filter_map(warning).collect()
}

/// For Spin applications, and for the guests that `euston deploy` found to use buckets.
fn has_bucket(deployment: &Deployment, bucket: &str) -> bool {
    let template = &deployment.spec.template;
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    let mut env = containers.flat_map(|container| container.env.iter().flatten());
    let mut own = deployment.metadata.annotations.iter();
    let of_pods = template
        .metadata
        .as_ref()
        .and_then(|meta| meta.annotations.as_ref());
    let buckets = of_pods.and_then(|all| all.get(ANNOTATION));
    declared(buckets.map(String::as_str)).any(|name| name == bucket)
        && (own.any(|all| all.contains_key(SCOPE_ANNOTATION))
            || env.any(|variable| variable.name == ENV_LISTEN_ADDR))
}
