//! Revisions that requests may come to keep the pods that `min-scale` asks for. The others sleep like any: an application
//! that is deployed every day would otherwise keep those of all its past.

use std::collections::BTreeSet;
use std::sync::Arc;

use euston_api::scaling::REPLICAS_MIN;
use euston_client::{Informer, ObjectKey, WorkQueue};
use k8s_openapi::api::apps::v1::Deployment;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::conditions::is_ready;
use super::kinds::{Revision, Route, labels};
use super::{BY_TARGET, World, labelled, revision, route};
use crate::error::{Attempt, Error};

/// Looks at revisions again when a Route begins or ceases to lead to them.
pub(super) fn wake(routes: &Informer<Route>, revisions: &WorkQueue<ObjectKey>) {
    let queue = revisions.clone();
    routes.on_change(move |delta| {
        let named = |route: Option<&Arc<Route>>| -> BTreeSet<ObjectKey> {
            let route = route.into_iter();
            let keys = route.flat_map(|route| {
                let namespace = route.metadata.namespace.as_deref().unwrap_or_default();
                route::named(route).map(move |name| ObjectKey::new(namespace, name))
            });
            keys.collect()
        };
        // Configurations among them are nothing in that queue.
        for key in named(delta.old).symmetric_difference(&named(delta.new)) {
            queue.add(key.clone());
        }
    });
}

/// Whether a Route leads to a revision, or is about to: it is on its way, or the newest of a Configuration that one follows.
pub(super) fn is_reached(world: &World, key: &ObjectKey, revision: &Revision) -> bool {
    let is_named = |key: &ObjectKey| {
        let routes = world.routes.by_index(BY_TARGET, &key.to_string());
        !routes.is_empty()
    };
    let status = revision.status.as_ref();
    if is_named(key) || !status.is_some_and(|status| is_ready(&status.conditions)) {
        return true;
    }
    let configuration = labelled(&revision.metadata, labels::CONFIGURATION);
    configuration.is_some_and(|configuration| {
        let found = world.configurations.get_key(&configuration);
        let status = found.as_ref().and_then(|found| found.status.as_ref());
        let latest = status.and_then(|status| status.latest_ready_revision_name.as_deref());
        latest == Some(revision.name()) && is_named(&configuration)
    })
}

/// Tells a revision's Deployment how many pods it has while nobody asks.
///
/// # Errors
/// What the API says.
pub(super) async fn keep_pods(
    world: &World,
    revision: &Revision,
    deployment: &Deployment,
    is_reached: bool,
) -> Result<(), Error> {
    let wanted = revision::kept(revision, is_reached).to_string();
    let meta = &deployment.metadata;
    let annotations = meta.annotations.as_ref();
    let now = annotations.and_then(|all| all.get(REPLICAS_MIN));
    if now == Some(&wanted) {
        return Ok(());
    }
    let key = ObjectKey::of(meta);
    let client = world.shared.client.clone();
    let api: Api<Deployment> = Api::namespaced(client, &key.namespace);
    let patch = json!({"metadata": {"annotations": {REPLICAS_MIN: wanted}}});
    api.patch(&key.name, &PatchParams::default(), &Patch::Merge(patch))
        .await
        .map(drop)
        .attempting(|| format!("set the minimum replicas of Deployment {key}"))
}
