//! Defaults, validation and table columns of Databases.

use euston_api::field::{ErrorList, Path};
use euston_api::quantity::Quantity;
use euston_model::strategy::{AGE, Column, NAME, Strategy};
use jiff::Timestamp;
use serde_json::Value;

use super::database::{BLOBS, Database, DatabaseStatus, FINALIZER, SQLITE};
use crate::common::macros::counts_spec_changes;
use crate::common::{cells, conditions, pod_spec};

/// The rules of Databases.
pub(super) struct DatabaseStrategy;

impl Strategy for DatabaseStrategy {
    type Object = Database;

    fn default(&self, database: &mut Database) {
        let spec = database.spec.get_or_insert_default();
        spec.type_.get_or_insert_with(|| SQLITE.to_owned());
    }

    fn prepare_for_create(&self, database: &mut Database) {
        database.status = Some(DatabaseStatus::default());
        add_finalizer(database);
    }

    fn validate(&self, database: &Database) -> ErrorList {
        let (mut errors, path) = (ErrorList::new(), Path::new("spec"));
        let known = [BLOBS, SQLITE];
        pod_spec::one_of(type_of(database), &known, path.child("type"), &mut errors);
        let spec = database.spec.as_ref();
        if let Some(size) = spec.and_then(|spec| spec.max_size.as_ref())
            && !Quantity::from_api(size).is_ok_and(|size| size.is_whole() && size.value() > 0)
        {
            let rule = "must be a positive number of bytes, such as 100Mi";
            errors.invalid(path.child("maxSize"), &size.0, rule);
        }
        super::history::validate(database, &mut errors);
        errors
    }

    fn prepare_for_update(&self, new: &mut Database, old: &Database) {
        new.status.clone_from(&old.status);
        if old.metadata.deletion_timestamp.is_none() {
            add_finalizer(new);
        }
    }

    fn validate_update(&self, new: &Database, old: &Database) -> ErrorList {
        let mut errors = ErrorList::new();
        let path = Path::new("spec").child("type");
        errors.immutable(path, &type_of(new), &type_of(old));
        errors
    }

    fn prepare_for_status_update(&self, new: &mut Database, old: &Database) {
        new.spec.clone_from(&old.spec);
        new.metadata.finalizers.clone_from(&old.metadata.finalizers);
        new.status.get_or_insert_default();
    }

    fn validate_status_update(&self, new: &Database, _old: &Database) -> ErrorList {
        let mut errors = ErrorList::new();
        if let Some(status) = &new.status {
            errors.non_negative(Path::new("status").child("size"), status.size.unwrap_or(0));
            conditions::validate(status.conditions.as_deref(), &mut errors);
        }
        errors
    }

    counts_spec_changes!();

    fn columns(&self) -> &'static [Column] {
        const COLUMNS: &[Column] = &[
            NAME,
            Column::string("Type", "SQLite or Blobs."),
            Column::string("Size", "The size of the content."),
            Column::string("Owner", "The node that runs SQLite for the database."),
            Column::string("Ready", "Whether the database accepts writes."),
            AGE,
        ];
        COLUMNS
    }

    fn row(&self, database: &Database, now: Timestamp) -> Vec<Value> {
        vec![
            cells::name(&database.metadata),
            cells::or_none(type_of(database)),
            cells::size(database.size()).into(),
            cells::or_none(database.owner()),
            database.readiness().into(),
            cells::age(&database.metadata, now),
        ]
    }
}

fn type_of(database: &Database) -> Option<&str> {
    database.spec.as_ref()?.type_.as_deref()
}

fn add_finalizer(database: &mut Database) {
    let finalizers = database.metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|name| name == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{check_create, check_row, check_update};

    fn with_spec(spec: Value) -> Value {
        json!({"metadata": {"name": "shop.default"}, "spec": spec})
    }

    #[test]
    fn the_type_is_known_and_immutable_and_the_limit_positive() {
        let blobs = with_spec(json!({"type": "Blobs", "maxSize": "1Gi"}));
        check_create(&DatabaseStrategy, &blobs, &[]);
        for size in ["0", "-1", "100m", "much"] {
            check_create(
                &DatabaseStrategy,
                &with_spec(json!({"type": "sqlite", "maxSize": size})),
                &[
                    "spec.type: Unsupported value",
                    "spec.maxSize: Invalid value",
                ],
            );
        }
        let expected = ["spec.type: Invalid value"];
        check_update(&DatabaseStrategy, &with_spec(json!({})), &blobs, &expected);
    }

    #[test]
    fn the_finalizer_can_be_removed_only_after_deletion() {
        let mut old = Database::default();
        DatabaseStrategy.prepare_for_create(&mut old);
        let updated = |old: &Database| {
            let mut new = Database::default();
            DatabaseStrategy.prepare_for_update(&mut new, old);
            new.metadata.finalizers
        };
        assert_eq!(old.metadata.finalizers, Some(vec![FINALIZER.to_owned()]));
        assert_eq!(updated(&old), old.metadata.finalizers);
        old.metadata.deletion_timestamp = Some(Timestamp::UNIX_EPOCH.into());
        assert_eq!(updated(&old), None);
    }

    #[test]
    fn the_row_says_why_it_is_not_ready() {
        let mut database = with_spec(json!({"type": "SQLite"}));
        database["status"] = json!({"size": 8192, "owner": "n1", "conditions": [{
            "type": "Ready", "status": "False", "reason": "Full", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]});
        let row = [("Size", "8Ki"), ("Owner", "n1"), ("Ready", "False (Full)")];
        check_row(&DatabaseStrategy, &database, 0, &row);
    }
}
