//! NamespaceLifecycle: rejects new objects in missing or terminating namespaces, and protects the
//! system namespaces.

use euston_model::error::{ApiError, Result};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, StatusCause};

use crate::resources::Resource;
use crate::storage::{ObjectKey, ResourceCache, prefix};

/// The namespaces that cannot be deleted.
const LASTING: [&str; 3] = ["default", "kube-public", "kube-system"];

/// Rejects the deletion of a protected namespace.
pub(super) fn check_deletion(resource: Resource<'_>, meta: &ObjectMeta) -> Result<()> {
    let names = &resource.kind.names;
    let name = meta.name.as_deref().unwrap_or_default();
    if names.group.is_empty() && names.plural == "namespaces" && LASTING.contains(&name) {
        let why = "this namespace may not be deleted";
        return Err(ApiError::forbidden("", "namespaces", name, why));
    }
    Ok(())
}

pub(super) fn check(
    namespaces: &ResourceCache,
    resource: Resource<'_>,
    meta: &ObjectMeta,
) -> Result<Vec<String>> {
    if !resource.kind.names.namespaced {
        return Ok(Vec::new());
    }
    let name = meta.namespace.as_deref().unwrap_or_default();
    let key = ObjectKey::new(None, name);
    let Some(entry) = namespaces.get(&key) else {
        return Err(ApiError::not_found("", "namespaces", name));
    };
    let attrs = entry.attrs(namespaces.kind());
    let fields = &attrs.fields;
    if fields
        .iter()
        .any(|(label, value)| *label == "status.phase" && value == "Terminating")
    {
        let names = &resource.kind.names;
        let why = format!(
            "unable to create new content in namespace {name} because it is being terminated"
        );
        let object = meta.name.as_deref().unwrap_or_default();
        let mut error = ApiError::forbidden(&names.group, &names.plural, object, &why);
        error.details.get_or_insert_default().causes = Some(vec![StatusCause {
            field: Some("metadata.namespace".to_owned()),
            message: Some(format!("namespace {name} is being terminated")),
            reason: Some("NamespaceTerminating".to_owned()),
        }]);
        return Err(error);
    }
    Ok(vec![stored_at(namespaces, name)])
}

/// The store's key of a namespace.
pub(super) fn stored_at(namespaces: &ResourceCache, name: &str) -> String {
    format!("{}{name}", prefix(namespaces.kind()))
}
