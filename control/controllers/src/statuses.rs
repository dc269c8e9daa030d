//! Helpers for writing an object's status.

use std::fmt::Debug;

use euston_client::{Api, ObjectKey, errors};
use kube::api::PostParams;
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Attempt, Error};

/// Omits counts of 0, as Kubernetes does. Scripts test for the presence of fields such as
/// `unavailableReplicas`.
pub(crate) fn leave_out_zeros<const N: usize>(counts: [&mut Option<i32>; N]) {
    for count in counts {
        *count = count.filter(|count| *count != 0);
    }
}

/// Replaces an object's status with that of `wanted`, whose resourceVersion is the precondition.
///
/// Returns the stored object, or `None` if it was deleted.
///
/// # Errors
/// Any other API error, including a conflict. The conflicting update then reaches the cache and
/// requeues the key.
pub(crate) async fn write_status<K>(client: &Client, wanted: &K) -> Result<Option<K>, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Serialize,
{
    let key = ObjectKey::of(wanted.meta());
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    match api
        .replace_status(&key.name, &PostParams::default(), wanted)
        .await
    {
        Ok(written) => Ok(Some(written)),
        Err(error) if errors::is_not_found(&error) => Ok(None),
        Err(error) => {
            Err(error).attempting(|| format!("update the status of {} {key}", K::kind(&())))
        }
    }
}
