//! Methods that many strategies implement identically.

/// Methods of a `Strategy` whose kind counts the changes of its `spec` as generations.
macro_rules! counts_spec_changes {
    () => {
        fn has_generation(&self) -> bool {
            true
        }

        fn bumps_generation(&self, new: &Self::Object, old: &Self::Object) -> bool {
            new.spec != old.spec
        }
    };
}
pub(crate) use counts_spec_changes;

/// Methods of a `Strategy` whose kind has its `status` changed through the subresource alone,
/// and its `spec` never through that. The status is never absent. `$complete` adds the zero values that Kubernetes
/// always writes but the Rust type may omit; older generated clients require them.
macro_rules! keeps_status_apart {
    ($($complete:path)?) => {
        fn prepare_for_update(&self, new: &mut Self::Object, old: &Self::Object) {
            new.status.clone_from(&old.status);
            $($complete(new.status.get_or_insert_default());)?
        }

        fn prepare_for_status_update(&self, new: &mut Self::Object, old: &Self::Object) {
            new.spec.clone_from(&old.spec);
            new.status.get_or_insert_default();
            $($complete(new.status.get_or_insert_default());)?
        }
    };
}
pub(crate) use keeps_status_apart;
