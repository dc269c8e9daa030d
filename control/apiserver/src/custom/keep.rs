//! Runs on the leader: accepts the names of CustomResourceDefinitions, and finalizes deleted ones
//! once their objects are gone.
//!
//! It is level-triggered. Each pass covers all definitions and writes what differs, and failures
//! are retried.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::time::whole_seconds;
use euston_custom::definition::{self, FINALIZER, TERMINATING, Taken};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::options::{Deletion, Propagation, WriteOptions};
use futures::StreamExt;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio_util::sync::CancellationToken;

use crate::registry::{Precondition, Registry};
use crate::resources::table::ServedResource;
use crate::storage::{Entry, ObjectKey};

/// The polling interval, which covers becoming the leader and retrying failures.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The first retry delay while a definition's objects are being deleted. It doubles up to
/// [`LOOK_EVERY`], because finalizers may hold them for a long time.
const LOOK_WHILE_ENDING: Duration = Duration::from_millis(100);

/// Concurrent object deletions, which the store batches.
const DELETIONS_AT_ONCE: usize = 64;

/// The decoded definitions with their revisions. Schemas are dropped because they are large and not
/// needed here.
type DecodedDefinitions = HashMap<String, (u64, CustomResourceDefinition)>;

/// Runs until `shutdown`, and acts only while this server is the leader.
pub async fn run(
    registry: Arc<Registry>,
    definitions: ServedResource,
    shutdown: CancellationToken,
) {
    let mut changed = definitions.cache.subscribe();
    let mut pause = LOOK_EVERY;
    let mut while_ending = euston_retry::Backoff::exact(LOOK_WHILE_ENDING, LOOK_EVERY);
    let mut known = DecodedDefinitions::new();
    // The last change processed while this server was the leader.
    let mut seen = None;
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = changed.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
        pause = LOOK_EVERY;
        if !registry.storage().leads() {
            seen = None;
            known.clear();
            continue;
        }
        let newest = *changed.borrow_and_update();
        if seen == Some(newest) {
            continue;
        }
        match look(&registry, &definitions, &mut known).await {
            Ok(true) => {
                seen = Some(newest);
                while_ending.reset();
            }
            // Objects are still being deleted. No definition changes when that ends, so poll.
            Ok(false) => pause = while_ending.next_delay(),
            Err(error) => {
                tracing::warn!(%error, "failed to reconcile a CustomResourceDefinition; retrying");
            }
        }
    }
}

/// One pass over all definitions. Returns true if no work remains.
async fn look(
    registry: &Registry,
    definitions: &ServedResource,
    known: &mut DecodedDefinitions,
) -> Result<bool> {
    let snapshot = definitions.cache.snapshot();
    known.retain(|name, _| snapshot.contains_key(&ObjectKey::new(None, name)));
    for entry in snapshot.values() {
        let name = entry.name();
        if known.get(name).is_some_and(|(at, _)| *at == entry.revision) {
            continue;
        }
        if let Some(mut definition) = super::definition(entry) {
            definition.spec.versions = Vec::new();
            known.insert(name.to_owned(), (entry.revision, definition));
        }
    }
    let now = whole_seconds(euston_clock::now());
    let mut done = true;
    for entry in snapshot.values() {
        let Some((_, definition)) = known.get(entry.name()) else {
            continue;
        };
        if definition.metadata.deletion_timestamp.is_some() {
            let mut held = definition.metadata.finalizers.iter().flatten();
            if held.any(|finalizer| finalizer == FINALIZER) {
                done &= end(registry, definitions, entry, definition, &now).await?;
            }
            continue;
        }
        let others = known.iter().filter(|(name, _)| *name != entry.name());
        let taken = taken(registry, definition, others.map(|(_, (_, other))| other));
        if definition::accept(definition, &taken, &now) != *definition {
            write(registry, definitions, entry, Part::Status, |old| {
                definition::accept(old, &taken, &now)
            })
            .await?;
        }
    }
    Ok(done)
}

/// The names that other kinds in the definition's group use, including built-in ones.
fn taken<'d>(
    registry: &Registry,
    definition: &CustomResourceDefinition,
    others: impl Iterator<Item = &'d CustomResourceDefinition>,
) -> Taken {
    let group = &definition.spec.group;
    let mut taken = Taken::default();
    for other in others.filter(|other| other.spec.group == *group) {
        taken.add_accepted(other);
    }
    for kind in registry.table().now().kinds() {
        let names = &kind.names;
        if kind.guard.is_none() && names.group == *group {
            let short = names.short.iter().map(String::as_str);
            let single = [names.plural.as_str(), names.singular.as_str()];
            let kinds = [names.kind.as_str(), names.list_kind.as_str()];
            taken.add(single.into_iter().chain(short), kinds);
        }
    }
    taken
}

/// Applies `change` to a definition. If `entry` is stale, the next pass handles the newer version.
async fn write(
    registry: &Registry,
    definitions: &ServedResource,
    entry: &Entry,
    part: Part,
    change: impl Fn(&CustomResourceDefinition) -> CustomResourceDefinition + Send + Sync,
) -> Result<()> {
    let precondition = Precondition {
        uid: None,
        resource_version: Some(entry.revision.to_string()),
    };
    let (resource, options) = (definitions.resource(), WriteOptions::default());
    let written = registry
        .update(resource, &entry.key, part, &options, |old, _| {
            let old = old.as_any().downcast_ref::<CustomResourceDefinition>();
            let old = old.ok_or_else(|| {
                ApiError::internal("the stored object is not a CustomResourceDefinition")
            })?;
            Ok((Box::new(change(old)), precondition.clone(), Vec::new()))
        })
        .await;
    match written {
        Err(error) if matches!(error.code, 404 | 409) => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Ok(()),
    }
}

/// Deletes a definition's objects, then removes its finalizer. Returns true when done.
async fn end(
    registry: &Registry,
    definitions: &ServedResource,
    entry: &Entry,
    definition: &CustomResourceDefinition,
    now: &Time,
) -> Result<bool> {
    let spec = &definition.spec;
    registry.storage().fresh().await?;
    let served = registry.table().row_of(&spec.group, &spec.names.plural);
    // Only custom kinds: never delete the objects of a built-in kind with the same name.
    let objects = served.filter(|row| row.kind.guard.is_some());
    let keys: Vec<ObjectKey> = objects
        .as_ref()
        .map(|row| row.cache.snapshot().keys().cloned().collect())
        .unwrap_or_default();
    if let (false, Some(row)) = (keys.is_empty(), &objects) {
        let in_progress = |old: &CustomResourceDefinition| {
            let mut new = old.clone();
            let why = (
                "InstanceDeletionInProgress",
                "CustomResource deletion is in progress",
            );
            definition::set_condition(&mut new, TERMINATING, true, why, now);
            new
        };
        if in_progress(definition) != *definition {
            write(registry, definitions, entry, Part::Status, in_progress).await?;
        }
        let deletion = Deletion {
            propagation: Some(Propagation::Background),
            ..Deletion::default()
        };
        let deletion = &deletion;
        let deletions = keys.into_iter().map(|key| async move {
            let resource = row.resource();
            registry.delete(resource, &key, deletion).await
        });
        let mut deletions = futures::stream::iter(deletions).buffer_unordered(DELETIONS_AT_ONCE);
        while let Some(deleted) = deletions.next().await {
            match deleted {
                Err(error) if error.code != 404 => return Err(error),
                _ => {}
            }
        }
        return Ok(false);
    }
    write(registry, definitions, entry, Part::Computed, |old| {
        let mut new = old.clone();
        let why = ("InstanceDeletionCompleted", "removed all instances");
        definition::set_condition(&mut new, TERMINATING, false, why, now);
        if let Some(finalizers) = &mut new.metadata.finalizers {
            finalizers.retain(|finalizer| finalizer != FINALIZER);
        }
        new
    })
    .await?;
    if let Some(row) = objects {
        // Remove objects that another server admitted since the last check. No more can appear,
        // because a creation requires the definition to exist.
        registry.storage().sweep(&row.kind).await?;
    }
    Ok(true)
}
