//! The API group `storagemigration.k8s.io`.

mod storage_version_migration;

use euston_model::kind::{Kind, Subresource};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    let row = Kind::new(
        storage_version_migration::StorageVersionMigrationStrategy,
        "storageversionmigration",
        false,
    );
    vec![row.with(&[Subresource::Status])]
}
