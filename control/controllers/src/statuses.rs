//! Storing what a controller found out about an object as the object's status.

use std::fmt::Debug;

use euston_client::{Api, ObjectKey, errors};
use kube::api::PostParams;
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Attempt, Error};

/// Leaves out counts of 0, as Kubernetes does: scripts ask whether there is an `unavailableReplicas` at all.
pub(crate) fn leave_out_zeros<const N: usize>(counts: [&mut Option<i32>; N]) {
    for count in counts {
        *count = count.filter(|count| *count != 0);
    }
}

/// Replaces the status of an object by that of `wanted`, if the object is still as it was read: `wanted` carries the
/// resourceVersion of the copy that the status was made from.
///
/// Returns the object as it is stored now; `None` if it is gone, which its key will tell.
///
/// # Errors
/// What the API says. A conflict is one: whatever changed the object is on its way to the cache, and brings the key back.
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
