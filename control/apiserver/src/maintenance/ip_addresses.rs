//! Keeps IPAddress objects consistent with the cluster IPs of Services.

use std::sync::Arc;

use euston_kinds::FromJson;
use euston_model::error::Result;
use euston_model::options::{Deletion, WriteOptions};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::IPAddress;

use crate::admission::{AddressDrift, address_drift};
use crate::registry::Registry;
use crate::storage::{Entry, ObjectKey, Snapshot};

/// The field manager of the objects that are created here.
const MANAGER: &str = "euston";

/// Creates the IPAddresses that were deleted by hand or that an older server did not create, and deletes orphaned ones.
///
/// # Errors
/// The store's.
pub async fn repair(registry: &Registry) -> Result<()> {
    let (Some(services), Some(addresses)) = (
        registry.resource("", "v1", "services"),
        registry.resource("networking.k8s.io", "v1", "ipaddresses"),
    ) else {
        return Ok(());
    };
    // In this order, so that the Service of every address is seen.
    let objects: Vec<IPAddress> = decoded(&addresses.cache.snapshot());
    registry.storage().fresh().await?;
    let owners: Vec<Service> = decoded(&services.cache.snapshot());
    let AddressDrift { missing, orphaned } = address_drift(owners.iter(), objects.iter());
    for (name, uid) in orphaned {
        let deletion = Deletion {
            uid,
            ..Deletion::default()
        };
        let key = ObjectKey::new(None, &name);
        let deleted = registry.delete(addresses.resource(), &key, &deletion).await;
        ignoring(&[404, 409], deleted.map(|_| ()))?;
    }
    for address in missing {
        let options = WriteOptions {
            manager: Some(MANAGER.to_owned()),
            ..WriteOptions::default()
        };
        let created = registry
            .create(addresses.resource(), None, Box::new(address), &options)
            .await;
        ignoring(&[409], created.map(|_| ()))?;
    }
    Ok(())
}

/// Ignores the errors of a concurrent change; the next run checks the result.
fn ignoring(codes: &[u16], outcome: Result<()>) -> Result<()> {
    match outcome {
        Err(error) if !codes.contains(&error.code) => Err(error),
        _ => Ok(()),
    }
}

fn decoded<T: FromJson>(objects: &Snapshot) -> Vec<T> {
    let read = |entry: &Arc<Entry>| T::from_json(&entry.value).ok();
    objects.values().filter_map(read).collect()
}
