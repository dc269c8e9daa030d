//! LimitRange and ResourceQuota: how much one object, and all of a namespace, may take.

mod limit_range;
mod resource_quota;

use euston_api::field::{ErrorList, Path};
use euston_api::names;
use euston_model::kind::{Kind, Subresource};

pub use limit_range::{CONTAINER, PERSISTENT_VOLUME_CLAIM, POD};

pub(super) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(limit_range::LimitRangeStrategy, "limitrange", true)
            .short(&["limits"])
            .create_on_update(),
        Kind::new(resource_quota::ResourceQuotaStrategy, "resourcequota", true)
            .short(&["quota"])
            .return_deleted_object()
            .with(&[Subresource::Status]),
    ]
}

/// The name of a resource; one without a domain must be among those that `is_standard` knows.
fn validate_resource_name(
    name: &str,
    is_standard: impl Fn(&str) -> bool,
    rule: &str,
    path: &Path,
    errors: &mut ErrorList,
) {
    let problems = names::qualified_name(name);
    if !problems.is_empty() {
        errors.invalid_each(path, name, problems);
    } else if !name.contains('/') && !is_standard(name) {
        errors.invalid(path.clone(), name, rule);
    }
}
