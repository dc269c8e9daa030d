//! The status of a migration, and the `storedVersions` that result from a finished one.

use euston_api::storage_version::storage_version_hash;
use euston_api::time::whole_seconds;
use jiff::Timestamp;
use k8s_openapi::api::storagemigration::v1::StorageVersionMigration;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

const RUNNING: &str = "Running";
const SUCCEEDED: &str = "Succeeded";
const FAILED: &str = "Failed";

/// The phase of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    /// Objects are being written.
    Running,
    /// All are written.
    Done,
    /// The migration failed, with this message.
    Failed(String),
}

/// Whether a migration has succeeded or failed.
pub(super) fn is_over(migration: &StorageVersionMigration) -> bool {
    let conditions = migration
        .status
        .as_ref()
        .and_then(|s| s.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|c| [SUCCEEDED, FAILED].contains(&c.type_.as_str()) && c.status == "True")
}

/// The conditions for a phase.
pub(super) fn conditions(phase: &Phase, now: Timestamp) -> Vec<Condition> {
    let condition = |of: &str, holds: bool, reason: &str, message: &str| Condition {
        type_: of.to_owned(),
        status: if holds { "True" } else { "False" }.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: whole_seconds(now),
        observed_generation: None,
    };
    match phase {
        Phase::Running => {
            let reason = "StorageVersionMigrationInProgress";
            vec![condition(RUNNING, true, reason, "")]
        }
        Phase::Done => {
            let message = "Migration completed";
            let reason = "StorageVersionMigrationSucceeded";
            vec![
                condition(RUNNING, false, "MigrationCompleted", message),
                condition(SUCCEEDED, true, reason, message),
            ]
        }
        Phase::Failed(why) => vec![
            condition(RUNNING, false, "MigrationFailed", why),
            condition(FAILED, true, "StorageVersionMigrationFailed", why),
        ],
    }
}

/// The storage version hash that discovery reports once the definition is in effect.
pub(super) fn stored_as(definition: &CustomResourceDefinition) -> Option<String> {
    let spec = &definition.spec;
    let version = spec.versions.iter().find(|version| version.storage)?;
    let version = format!("{}/{}", spec.group, version.name);
    Some(storage_version_hash(&version, &spec.names.kind))
}

/// The only stored version after a migration. `None` if the status already says so, or if the
/// definition changed during the migration.
pub(super) fn stored_in<'d>(
    before: &CustomResourceDefinition,
    now: &'d CustomResourceDefinition,
) -> Option<&'d str> {
    let is_same = before.metadata.uid == now.metadata.uid
        && before.metadata.generation == now.metadata.generation;
    let version = now.spec.versions.iter().find(|version| version.storage)?;
    let known = now.status.as_ref().and_then(|s| s.stored_versions.as_ref());
    let is_known = known.is_some_and(|known| *known == [version.name.as_str()]);
    (is_same && !is_known).then_some(version.name.as_str())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::storagemigration::v1::StorageVersionMigrationStatus;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_migration_is_over_when_it_says_how_it_ended() {
        for (phase, expect) in [
            (Phase::Running, false),
            (Phase::Done, true),
            (Phase::Failed("no way".to_owned()), true),
        ] {
            let conditions = conditions(&phase, Timestamp::UNIX_EPOCH);
            let migration = StorageVersionMigration {
                status: Some(StorageVersionMigrationStatus {
                    conditions: Some(conditions),
                    resource_version: None,
                }),
                ..StorageVersionMigration::default()
            };
            assert_eq!(is_over(&migration), expect, "{phase:?}");
        }
        assert!(!is_over(&StorageVersionMigration::default()));
    }

    #[test]
    fn a_definition_forgets_old_versions_unless_it_changed_meanwhile() {
        let definition = |generation: i64, stored: &[&str]| {
            let version =
                |name: &str| json!({ "name": name, "served": true, "storage": name == "v2" });
            let definition = json!({
                "metadata": { "name": "a.b", "generation": generation },
                "spec": {
                    "group": "b", "scope": "Cluster", "names": { "plural": "a", "kind": "A" },
                    "versions": [version("v1"), version("v2")],
                },
                "status": { "storedVersions": stored },
            });
            serde_json::from_value::<CustomResourceDefinition>(definition).unwrap()
        };
        let before = definition(1, &["v1", "v2"]);
        for (now, expect) in [
            (definition(1, &["v1", "v2"]), Some("v2")),
            (definition(1, &["v2"]), None),
            (definition(2, &["v1", "v2"]), None),
        ] {
            assert_eq!(stored_in(&before, &now), expect);
        }
    }
}
