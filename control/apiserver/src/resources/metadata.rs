//! Defaulting and validation of object metadata, common to all kinds.

use euston_api::field::{ErrorList, Path};
use euston_model::error::{ApiError, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use rand::Rng;
use serde_json::{Map, Value};

use super::Resource;

/// Letters and digits of generated names, without those that spell words or look alike
/// (`k8s.io/apimachinery/pkg/util/rand`).
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
/// Generated names are cut so that the suffix still fits a DNS label.
const GENERATED_BASE_MAX: usize = 63 - SUFFIX_LENGTH;

/// Now, in whole seconds, as Kubernetes writes times.
pub fn now() -> Time {
    euston_api::time::whole_seconds(euston_clock::now())
}

/// `base` and five random characters.
pub fn generated_name(base: &str) -> String {
    let mut end = base.len().min(GENERATED_BASE_MAX);
    while !base.is_char_boundary(end) {
        end -= 1;
    }
    let mut name = base[..end].to_owned();
    let mut rng = rand::rng();
    for _ in 0..SUFFIX_LENGTH {
        name.push(char::from(ALPHABET[rng.random_range(0..ALPHABET.len())]));
    }
    name
}

/// Puts the request's namespace into the object, or fails if they differ. A cluster-scoped object loses its namespace.
pub fn settle_namespace(
    resource: Resource<'_>,
    meta: &mut ObjectMeta,
    namespace: Option<&str>,
) -> Result<()> {
    let given = meta.namespace.as_deref().unwrap_or_default();
    match namespace {
        Some(namespace) if given.is_empty() => meta.namespace = Some(namespace.to_owned()),
        Some(namespace) if given != namespace => {
            return Err(ApiError::bad_request(format!(
                "the namespace of the provided object does not match the namespace sent on the request ({given:?}, {namespace:?})"
            )));
        }
        None if given.is_empty() || !resource.kind.names.namespaced => meta.namespace = None,
        _ => {}
    }
    Ok(())
}

/// Sets the server-managed metadata of a new object.
pub fn begin(resource: Resource<'_>, meta: &mut ObjectMeta) {
    meta.generate_name.take_if(|base| base.is_empty());
    meta.uid = Some(uuid::Uuid::new_v4().to_string());
    meta.creation_timestamp = Some(now());
    meta.generation = if resource.kind.rules.has_generation() {
        Some(1)
    } else {
        // Keep a negative generation, so that validation rejects it.
        meta.generation.filter(|&given| given < 0)
    };
    meta.resource_version = None;
    meta.self_link = None;
    meta.deletion_timestamp = None;
    meta.deletion_grace_period_seconds = None;
}

/// Carries over what an update may not change.
pub fn carry_over(new: &mut ObjectMeta, old: &ObjectMeta) {
    new.uid = old.uid.clone();
    new.creation_timestamp = old.creation_timestamp.clone();
    new.generation = old.generation;
    new.generate_name = old.generate_name.clone();
    // An update cannot undo a deletion. Validation rejects one that tries to start a deletion.
    if old.deletion_timestamp.is_some() {
        new.deletion_timestamp = old.deletion_timestamp.clone();
        new.deletion_grace_period_seconds = old.deletion_grace_period_seconds;
    }
    new.resource_version = None;
    new.self_link = None;
}

/// Validates the metadata.
pub fn validate(resource: Resource<'_>, meta: &ObjectMeta) -> ErrorList {
    let names = &resource.kind.names;
    let rule = resource.kind.rules.name_rule();
    euston_api::metadata::validate(meta, names.namespaced, rule, &Path::new("metadata"))
}

/// The additional checks that apply only to a new object's metadata.
pub fn validate_create(resource: Resource<'_>, meta: &ObjectMeta) -> ErrorList {
    let mut errors = ErrorList::new();
    if !resource.kind.rules.takes_any_finalizer() {
        let path = Path::new("metadata").child("finalizers");
        let finalizers = meta.finalizers.as_deref().unwrap_or_default();
        euston_api::metadata::validate_finalizers_of_core(finalizers, &path, &mut errors);
    }
    errors
}

/// Validates a metadata update.
pub fn validate_update(new: &ObjectMeta, old: &ObjectMeta) -> ErrorList {
    euston_api::metadata::validate_update(new, old, &Path::new("metadata"))
}

/// Returns 422 if there are any errors.
pub fn refuse(resource: Resource<'_>, name: &str, errors: &ErrorList) -> Result<()> {
    if errors.is_empty() {
        return Ok(());
    }
    let names = &resource.kind.names;
    Err(ApiError::invalid(&names.group, &names.kind, name, errors))
}

/// Replaces the metadata of an encoded object of any version.
pub fn with_metadata(stored: &[u8], meta: &ObjectMeta) -> serde_json::Result<Vec<u8>> {
    let mut object: Map<String, Value> = serde_json::from_slice(stored)?;
    object.insert("metadata".to_owned(), serde_json::to_value(meta)?);
    serde_json::to_vec(&object)
}
