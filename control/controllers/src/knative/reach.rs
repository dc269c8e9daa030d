//! Revision reachability. `min-scale` applies only to revisions that can receive requests.
//! Otherwise an application that is deployed daily would keep pods for all its old revisions.

use std::collections::BTreeSet;
use std::sync::Arc;

use euston_client::{Informer, ObjectKey, WorkQueue};

use super::conditions::Verdict;
use super::kinds::{Revision, Route, labels};
use super::{BY_TARGET, World, labelled, route};

/// Requeues a revision when a Route starts or stops referencing it.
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
        // Some keys name Configurations. They are harmless in the revision queue.
        for key in named(delta.old).symmetric_difference(&named(delta.new)) {
            queue.add(key.clone());
        }
    });
}

/// Whether a Route leads to a revision or may soon: it is starting, or is the latest of a Configuration that a Route follows.
pub(super) fn is_reached(world: &World, key: &ObjectKey, revision: &Revision) -> bool {
    let is_named = |key: &ObjectKey| {
        let routes = world.routes.by_index(BY_TARGET, &key.to_string());
        !routes.is_empty()
    };
    if is_named(key) || matches!(revision.readiness(), Verdict::NotYet(..)) {
        return true;
    }
    let configuration = labelled(&revision.metadata, labels::CONFIGURATION);
    configuration.is_some_and(|configuration| {
        let found = world.configurations.get_key(&configuration);
        let status = found.as_ref().and_then(|found| found.status.as_ref());
        let latest = status.into_iter().flat_map(|status| {
            [
                &status.latest_ready_revision_name,
                &status.latest_created_revision_name,
            ]
        });
        latest.flatten().any(|name| name == revision.name()) && is_named(&configuration)
    })
}
