//! Maintains the default FlowSchemas and priority levels, and the status of FlowSchemas. Follows
//! <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/#maintenance-of-the-mandatory-and-suggested-configuration-objects>.

use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::object::{AnyObject, BoxObject};
use euston_model::options::WriteOptions;
use futures::future::join_all;
use k8s_openapi::api::flowcontrol::v1::{
    FlowSchema, FlowSchemaCondition, PriorityLevelConfiguration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use super::{MANAGER, ensure};
use crate::fairness::GROUP;
use crate::fairness::defaults::{self, EXEMPT};
use crate::registry::{Precondition, Registry};
use crate::storage::ObjectKey;

const SCHEMAS: &str = "flowschemas";
const LEVELS: &str = "prioritylevelconfigurations";
/// Unless it is `false`, the spec of a suggested object is restored.
const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

pub(super) async fn run(registry: &Registry) -> Result<()> {
    let mut writes = Vec::new();
    for (name, spec) in defaults::LEVELS.iter() {
        let stored = stored::<PriorityLevelConfiguration>(registry, LEVELS, name);
        // The shares of `exempt` may be changed.
        let is_tuned =
            |level: &PriorityLevelConfiguration| *name == EXEMPT && level.spec.limited.is_none();
        let stored = stored.map(|l| (l.spec == *spec || is_tuned(&l), l.metadata));
        writes.extend(wanted(name, stored).map(|metadata| {
            let (spec, status) = (spec.clone(), None);
            let level = PriorityLevelConfiguration {
                metadata,
                spec,
                status,
            };
            write(registry, LEVELS, Part::Main, Box::new(level))
        }));
    }
    for (name, spec) in defaults::SCHEMAS.iter() {
        let stored = stored::<FlowSchema>(registry, SCHEMAS, name);
        let stored = stored.map(|schema| (schema.spec == *spec, schema.metadata));
        writes.extend(wanted(name, stored).map(|metadata| {
            let (spec, status) = (spec.clone(), None);
            let schema = FlowSchema {
                metadata,
                spec,
                status,
            };
            write(registry, SCHEMAS, Part::Main, Box::new(schema))
        }));
    }
    if !join_all(writes).await.is_empty() {
        registry.storage().fresh().await?;
    }
    report_dangling(registry).await;
    Ok(())
}

/// The metadata to write a default object with, if it must be written. `stored` says whether the stored spec is right.
fn wanted(name: &str, stored: Option<(bool, ObjectMeta)>) -> Option<ObjectMeta> {
    let mut meta = match stored {
        None => ObjectMeta::default(),
        Some((true, _)) => return None,
        Some((false, meta)) => {
            let follows = match meta.annotations.as_ref().and_then(|a| a.get(AUTO_UPDATE)) {
                Some(value) => value != "false",
                None => meta.generation == Some(1),
            };
            (follows || defaults::is_mandatory(name)).then_some(meta)?
        }
    };
    meta.name = Some(name.to_owned());
    let annotations = meta.annotations.get_or_insert_default();
    annotations.insert(AUTO_UPDATE.to_owned(), "true".to_owned());
    Some(meta)
}

/// Sets the condition `Dangling`, which says whether a schema's priority level is missing.
async fn report_dangling(registry: &Registry) {
    let row = |plural| registry.resource(GROUP, "v1", plural);
    let (Some(schemas), Some(levels)) = (row(SCHEMAS), row(LEVELS)) else {
        return;
    };
    let mut writes = Vec::new();
    for entry in schemas.cache.snapshot().values() {
        let Some(mut schema) = stored::<FlowSchema>(registry, SCHEMAS, entry.name()) else {
            continue;
        };
        let level = &schema.spec.priority_level_configuration.name;
        let (status, reason, verb) = match levels.cache.get(&ObjectKey::new(None, level)) {
            Some(_) => ("False", "Found", "exists"),
            None => ("True", "NotFound", "does not exist"),
        };
        let message = Some(format!("The priority level {level:?} {verb}"));
        let conditions = schema.status.get_or_insert_default();
        let conditions = conditions.conditions.get_or_insert_default();
        if conditions.iter().any(|c| c.message == message) {
            continue;
        }
        conditions.retain(|condition| condition.type_ != "Dangling");
        conditions.push(FlowSchemaCondition {
            type_: "Dangling".to_owned(),
            status: Some(status.to_owned()),
            reason: Some(reason.to_owned()),
            message,
            last_transition_time: Some(Time(euston_clock::now())),
        });
        writes.push(write(registry, SCHEMAS, Part::Status, Box::new(schema)));
    }
    join_all(writes).await;
}

fn stored<T: AnyObject + Clone>(registry: &Registry, plural: &str, name: &str) -> Option<T> {
    let row = registry.resource(GROUP, "v1", plural)?;
    let entry = row.cache.get(&ObjectKey::new(None, name))?;
    let mut object = T::clone(&*entry.typed::<T>(&row.kind)?);
    object.meta_mut().resource_version = Some(entry.revision.to_string());
    Some(object)
}

/// Creates an object, or replaces the revision that it names. A rejected write is repeated by the next run, and must not
/// stop the start: an admission policy or webhook can cause it.
async fn write(registry: &Registry, plural: &str, part: Part, object: BoxObject) {
    let meta = object.meta();
    let key = ObjectKey::new(None, meta.name.as_deref().unwrap_or_default());
    let result = match (
        meta.resource_version.clone(),
        registry.resource(GROUP, "v1", plural),
    ) {
        (Some(revision), Some(row)) => {
            let options = WriteOptions {
                manager: Some(MANAGER.to_owned()),
                ..WriteOptions::default()
            };
            let update = registry.update(row.resource(), &key, part, &options, |_, entry| {
                if entry.revision.to_string() != revision {
                    return Err(ApiError::stale(GROUP, plural, key.as_str()));
                }
                Ok((object.clone_box(), Precondition::default(), Vec::new()))
            });
            Box::pin(update).await.map(drop)
        }
        _ => Box::pin(ensure(registry, (GROUP, "v1", plural), None, object)).await,
    };
    if let Some(error) = result
        .err()
        .filter(|error| ![404, 409].contains(&error.code))
    {
        tracing::warn!(%error, name = key.as_str(), "failed to write one of the {plural}; retrying");
    }
}
