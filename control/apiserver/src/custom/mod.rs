//! Custom resources: kinds that CustomResourceDefinitions add at run time.
//!
//! - `kind`: builds a served kind for each version of a definition.
//! - `convert`: conversion webhooks.
//! - `rules`: applies a schema (crate `euston-custom`) to objects.
//! - `object`: the untyped object.
//! - `follow`: on every server, syncs the table of kinds with the definitions.
//! - `keep`: on the leader, manages names, conditions and the deletion of a definition's objects.

mod convert;
mod follow;
mod keep;
mod kind;
mod object;
mod rules;

pub use follow::Follower;
pub use keep::run as keep;

use euston_kinds::FromJson;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;

use crate::storage::Entry;

/// Group, version and plural of the definitions themselves.
pub const DEFINITIONS: (&str, &str, &str) =
    ("apiextensions.k8s.io", "v1", "customresourcedefinitions");

/// Decodes a cached definition.
fn definition(entry: &Entry) -> Option<CustomResourceDefinition> {
    match CustomResourceDefinition::from_json(&entry.value) {
        Ok(mut definition) => {
            definition.metadata.resource_version = Some(entry.revision.to_string());
            Some(definition)
        }
        Err(error) => {
            // Only another server version could have stored such an object.
            tracing::error!(name = entry.name(), %error, "a stored CustomResourceDefinition cannot be decoded; its objects are not served");
            None
        }
    }
}
