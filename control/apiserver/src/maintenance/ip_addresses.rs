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

/// Creates the IPAddresses that were deleted manually or that an older server did not create, and
/// deletes orphaned ones.
///
/// # Errors
/// Store errors.
pub async fn repair(registry: &Registry) -> Result<()> {
    let (Some(services), Some(addresses)) = (
        registry.resource("", "v1", "services"),
        registry.resource("networking.k8s.io", "v1", "ipaddresses"),
    ) else {
        return Ok(());
    };
    // In this order, so that the Service of every address is seen.
    let (objects, revision, _) = addresses.cache.snapshot_and_cursor();
    registry.storage().fresh().await?;
    let AddressDrift { missing, orphaned } = drift(&objects, revision, &services.cache.snapshot());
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

/// Compares the addresses at `revision` with a later snapshot of the Services.
fn drift(addresses: &Snapshot, revision: u64, services: &Snapshot) -> AddressDrift {
    let addresses: Vec<IPAddress> = decoded(addresses.values());
    let (old, new): (Vec<_>, Vec<_>) = services.values().partition(|one| one.revision <= revision);
    let (old, new): (Vec<Service>, Vec<Service>) = (decoded(old), decoded(new));
    AddressDrift {
        // The address of a newer Service was written with it. Creating it again would leak it if the Service is deleted meanwhile.
        missing: address_drift(old.iter(), addresses.iter()).missing,
        orphaned: address_drift(old.iter().chain(&new), addresses.iter()).orphaned,
    }
}

/// Ignores the errors of a concurrent change; the next run checks the result.
fn ignoring(codes: &[u16], outcome: Result<()>) -> Result<()> {
    match outcome {
        Err(error) if !codes.contains(&error.code) => Err(error),
        _ => Ok(()),
    }
}

fn decoded<'a, T: FromJson>(objects: impl IntoIterator<Item = &'a Arc<Entry>>) -> Vec<T> {
    let read = |entry: &Arc<Entry>| T::from_json(&entry.value).ok();
    objects.into_iter().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_address_of_a_service_that_is_newer_than_the_snapshot_is_not_missing() {
        let service = json!({"metadata": {"namespace": "shop", "name": "web"},
            "spec": {"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"]}});
        let key = ObjectKey::new(Some("shop"), "web");
        let entry = Entry::new(key.clone(), 10, service.to_string().into());
        let services = Snapshot::unit(key, Arc::new(entry));
        for (revision, expect) in [(9, 0), (10, 1)] {
            let missing = drift(&Snapshot::new(), revision, &services).missing;
            assert_eq!(missing.len(), expect, "{revision}");
        }
    }
}
