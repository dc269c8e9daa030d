//! Chooses the bucket scope of an application that has no workload. It may be new, or deleted with its keys kept.

use euston_spin::{BucketScope, own_bucket};
use serde_json::Value;

use crate::developer::db::client::why_disabled;
use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::number;
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::plan::buckets::used_by;
use crate::developer::deploy::settings::Settings;

/// For a deployment without `bucket-scope` or its flag.
pub(crate) async fn choose(
    target: &Target,
    settings: &Settings,
    plan: &Plan,
    warnings: &mut Vec<String>,
) -> anyhow::Result<BucketScope> {
    let default = settings
        .defaults
        .bucket_scope
        .unwrap_or(BucketScope::Namespace);
    if default == BucketScope::Application
        && let Some(why) = why_disabled(&target.client).await?
    {
        let warning = format!("{} uses the namespace's shared buckets: {why}", plan.name);
        warnings.extend(plan.uses_buckets.then_some(warning));
        return Ok(BucketScope::Namespace);
    }
    if !plan.uses_buckets {
        return Ok(default);
    }
    let stored = target.list_optional("Bucket").await?;
    let mut workloads = Vec::new();
    if default == BucketScope::Application && !stored.is_empty() {
        for kind in ["Deployment", "Job"] {
            workloads.extend(target.list_optional(kind).await?);
        }
    }
    let (scope, warning) = decide(plan, default, &stored, &workloads);
    warnings.extend(warning);
    Ok(scope)
}

/// `stored` are the namespace's Buckets. The warning names keys that may be the application's.
fn decide(
    Plan { name, buckets, .. }: &Plan,
    default: BucketScope,
    stored: &[Value],
    workloads: &[Value],
) -> (BucketScope, Option<String>) {
    let has_keys = |bucket: &str| {
        let mut all = stored.iter();
        all.any(|one| one["metadata"]["name"] == bucket && number(&one["status"]["keys"]) > 0)
    };
    let unused = |bucket: &str, scope: &str| {
        format!(
            "{name} does not use the keys in the bucket {bucket:?}; if they are its own, deploy with --bucket-scope {scope}"
        )
    };
    let own = buckets
        .iter()
        .map(|one| own_bucket(name, one))
        .find(|one| has_keys(one));
    if default == BucketScope::Namespace {
        return (default, own.map(|bucket| unused(&bucket, "application")));
    }
    if own.is_some() {
        return (default, None);
    }
    let shared = Vec::from_iter(buckets.iter().filter(|one| has_keys(one)));
    let is_in_use = |bucket: &str| workloads.iter().any(|one| used_by(one).contains(bucket));
    match shared.iter().find(|one| !is_in_use(one)) {
        Some(bucket) => {
            let warning = format!(
                "{name} uses the shared bucket {bucket:?}, whose keys may be from its earlier deployment; \
                 for a bucket of its own, deploy with --bucket-scope application"
            );
            (BucketScope::Namespace, Some(warning))
        }
        None => (default, shared.first().map(|one| unused(one, "namespace"))),
    }
}
