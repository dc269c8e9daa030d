//! Creates the default roles and bindings, and restores their missing rules and subjects at each
//! start.

use euston_access::defaults::{self, Restored};
use euston_model::error::{ApiError, Result};
use euston_model::kind::Part;
use euston_model::object::BoxObject;
use euston_model::options::{Deletion, WriteOptions};
use futures::{TryStreamExt, stream};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use serde::de::DeserializeOwned;

use super::ensure;
use crate::registry::{Precondition, Registry};
use crate::resources::Resource;
use crate::resources::table::ServedResource;
use crate::storage::ObjectKey;

const ROLES: (&str, &str, &str) = (defaults::GROUP, "v1", "clusterroles");
const BINDINGS: (&str, &str, &str) = (defaults::GROUP, "v1", "clusterrolebindings");

/// Concurrent writes, which the store batches into one fsync.
const AT_ONCE: usize = 16;

/// Reconciles the stored roles and bindings with [`defaults`].
///
/// # Errors
/// Store errors.
pub async fn run(registry: &Registry) -> Result<()> {
    stream::iter(defaults::cluster_roles().into_iter().map(Ok))
        .try_for_each_concurrent(AT_ONCE, |want| role(registry, want))
        .await?;
    stream::iter(defaults::cluster_role_bindings().into_iter().map(Ok))
        .try_for_each_concurrent(AT_ONCE, |want| binding(registry, want))
        .await?;
    stream::iter(defaults::roles_within().into_iter().map(Ok))
        .try_for_each_concurrent(AT_ONCE, |(role, binding)| within(registry, role, binding))
        .await
}

/// Creates a namespaced default role and its binding if they are missing.
async fn within(registry: &Registry, role: Role, binding: RoleBinding) -> Result<()> {
    let namespace = role.metadata.namespace.clone();
    let namespace = namespace.as_deref();
    let of = (defaults::GROUP, "v1", "roles");
    ensure(registry, of, namespace, Box::new(role)).await?;
    let of = (defaults::GROUP, "v1", "rolebindings");
    ensure(registry, of, namespace, Box::new(binding)).await
}

async fn role(registry: &Registry, want: ClusterRole) -> Result<()> {
    let Some((row, key)) = find(registry, ROLES, want.metadata.name.as_deref()) else {
        return Ok(());
    };
    let resource = row.resource();
    let Some(stored) = stored::<ClusterRole>(resource, &key)? else {
        return ensure(registry, ROLES, None, Box::new(want)).await;
    };
    match defaults::restored_role(&stored, &want) {
        Some(restored) => replace(registry, resource, &key, Box::new(restored)).await,
        None => Ok(()),
    }
}

async fn binding(registry: &Registry, want: ClusterRoleBinding) -> Result<()> {
    let Some((row, key)) = find(registry, BINDINGS, want.metadata.name.as_deref()) else {
        return Ok(());
    };
    let resource = row.resource();
    let Some(stored) = stored::<ClusterRoleBinding>(resource, &key)? else {
        return ensure(registry, BINDINGS, None, Box::new(want)).await;
    };
    match defaults::restored_binding(&stored, &want) {
        Restored::Right => Ok(()),
        Restored::Changed(binding) => replace(registry, resource, &key, binding).await,
        Restored::Replaced => match registry.delete(resource, &key, &Deletion::default()).await {
            Err(error) if error.code != 404 => Err(error),
            _ => ensure(registry, BINDINGS, None, Box::new(want)).await,
        },
    }
}

fn find(
    registry: &Registry,
    (group, version, plural): (&str, &str, &str),
    name: Option<&str>,
) -> Option<(ServedResource, ObjectKey)> {
    let row = registry.resource(group, version, plural)?;
    Some((row, ObjectKey::new(None, name?)))
}

fn stored<T: DeserializeOwned>(resource: Resource<'_>, key: &ObjectKey) -> Result<Option<T>> {
    let entry = resource.cache.get(key);
    entry
        .map(|entry| euston_json::from_slice(&entry.value))
        .transpose()
        .map_err(ApiError::internal)
}

/// Replaces an object. Losing a race with another server that does the same is not an error.
async fn replace(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    object: BoxObject,
) -> Result<()> {
    let options = WriteOptions::default();
    let replaced = registry.update(resource, key, Part::Main, &options, |_, _| {
        Ok((object.clone_box(), Precondition::default(), Vec::new()))
    });
    match replaced.await {
        Err(error) if error.code != 404 => Err(error),
        _ => Ok(()),
    }
}
