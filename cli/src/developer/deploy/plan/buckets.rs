//! Decides whether a workload's key-value buckets are its own, and finds those that it would share. No I/O.

use std::collections::BTreeSet;

use anyhow::ensure;
use euston_api::keyvalue::{ANNOTATION, declared};
use euston_api::names;
use euston_spin::{BucketScope, ENV_LISTEN_ADDR, PREFIX_ANNOTATION, SCOPE_ANNOTATION, own_bucket};
use serde_json::Value;

use super::Plan;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::settings::Settings;

fn pod_annotations(workload: &Value) -> &Value {
    &workload["spec"]["template"]["metadata"]["annotations"]
}

/// The scope of an existing workload. A deployment without the flag keeps it.
pub(crate) fn scope_of(workload: &Value) -> BucketScope {
    match pod_annotations(workload)[PREFIX_ANNOTATION].is_string() {
        true => BucketScope::Application,
        false => BucketScope::Namespace,
    }
}

/// The buckets that a workload uses. Every .wasm file is allowed `default`, so that alone does not count.
pub(crate) fn used_by(workload: &Value) -> BTreeSet<&str> {
    let containers = items(&workload["spec"]["template"]["spec"]["containers"]).iter();
    let mut env = containers.flat_map(|container| items(&container["env"]));
    let uses_buckets = workload["metadata"]["annotations"][SCOPE_ANNOTATION].is_string()
        || env.any(|variable| variable["name"] == ENV_LISTEN_ADDR);
    let buckets = declared(pod_annotations(workload)[ANNOTATION].as_str());
    buckets.filter(|_| uses_buckets).collect()
}

/// The buckets that the pods may open.
pub(crate) fn names(plan: &Plan, scope: BucketScope) -> anyhow::Result<Vec<String>> {
    if scope != BucketScope::Application {
        return Ok(plan.buckets.iter().cloned().collect());
    }
    let own = Vec::from_iter(plan.buckets.iter().map(|name| own_bucket(&plan.name, name)));
    for name in &own {
        ensure!(
            names::dns1123_subdomain(name).is_empty(),
            "the bucket name {name} is too long"
        );
    }
    Ok(own)
}

/// Printed manifests may be applied over a deployed application, so the edition does not change their bucket scope.
pub(crate) fn dry_run_warning(settings: &Settings, plan: &Plan) -> Option<&'static str> {
    (settings.defaults.bucket_scope.is_some() && settings.stores.bucket_scope.is_none() && plan.uses_buckets).then_some(
        "the manifests use the namespace's shared buckets, because the edition's choice depends on the cluster; \
         set `bucket-scope` under [stores] to \"application\" or \"namespace\" before you apply them",
    )
}

/// The buckets that the plan uses and the existing workload does not.
pub(crate) fn added<'a>(plan: &'a Plan, existing: &Value) -> Vec<&'a str> {
    let before = used_by(existing);
    let buckets = plan.buckets.iter().map(String::as_str);
    Vec::from_iter(buckets.filter(|bucket| plan.uses_buckets && !before.contains(bucket)))
}

/// A warning for each of the `added` buckets that another Deployment uses.
pub(crate) fn sharing(name: &str, added: &[&str], deployments: &[Value]) -> Vec<String> {
    let warning = |bucket: &&str| {
        let mut others = deployments
            .iter()
            .filter(|one| one["metadata"]["name"] != name);
        let other = others.find(|other| used_by(other).contains(bucket))?;
        Some(format!(
            "{name} shares the key-value store {bucket:?} with {}, so each can overwrite the other's keys. \
             Use --bucket-scope application for a store of its own, or --bucket-scope namespace to share it",
            text(&other["metadata"]["name"])
        ))
    };
    added.iter().filter_map(warning).collect()
}
