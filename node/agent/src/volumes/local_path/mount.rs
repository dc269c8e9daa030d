//! Creating or checking a volume's directory before a pod mounts it.

use super::Directories;
use crate::config::AgentConfig;
use crate::pod::Now;
use euston_api::local_path::{CREATED, NEW, STATE, TRANSFER, Transfer};
use euston_api::volumes::{PROVISIONED_BY, annotation};
use euston_client::{Api, errors};
use euston_runtime::disk::on_disk;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

/// Whether a missing directory means that the volume has never had data. `started` is the start of this agent.
fn is_new(volume: &PersistentVolume, started: Timestamp) -> bool {
    let meta = &volume.metadata;
    match annotation(meta, STATE) {
        Some(state) => state == NEW,
        // Written by a user.
        None if annotation(meta, PROVISIONED_BY).is_none() => true,
        // Provisioned by release 0.1.0, whose servers may still run during an upgrade.
        None => (meta.creation_timestamp.as_ref())
            .is_some_and(|created| created.0.as_second() >= started.as_second()),
    }
}

/// Makes sure that a pod may mount the directory `handle`. An `ephemeral` volume may start empty again, as its pod does.
///
/// # Errors
/// A message for the pod's event, if the data is missing or is being transferred.
pub(crate) async fn prepare(
    config: &AgentConfig,
    now: Now,
    volume: &PersistentVolume,
    handle: &str,
    ephemeral: bool,
) -> Result<(), String> {
    let name = volume.name_any();
    if Transfer::of(volume).is_some_and(|transfer| transfer.expires > now.wall) {
        return Err(format!("the PV {name} is being imported or moved"));
    }
    let started = now.wall.checked_sub(now.mono).unwrap_or(now.wall);
    let may_create = ephemeral || is_new(volume, started);
    let (directories, handle) = (Directories::new(&config.data_dir), handle.to_owned());
    let path = directories.path(&handle).map_err(|e| e.to_string())?;
    let exists = on_disk(move || match directories.is_empty(&handle)? {
        None if may_create => directories.create(&handle).map(|()| true),
        found => Ok(found.is_some()),
    });
    let exists = exists.await.map_err(|error| error.to_string())?;
    let path = path.display();
    if !exists.map_err(|error| format!("cannot open or create {path}: {error}"))? {
        return Err(format!(
            "the data of the PV {name} is missing: {path} does not exist. Put the directory back, or run `euston volume \
             import`. To start empty, annotate the PV with {STATE}={NEW}"
        ));
    }
    let marked = mark_created(&config.client, volume).await;
    marked.map_err(|error| format!("cannot update the PV {name}: {error}"))
}

/// Records that the directory exists, and removes an expired lock.
pub(super) async fn mark_created(client: &Client, volume: &PersistentVolume) -> kube::Result<()> {
    let is_locked = Transfer::of(volume).is_some();
    if !is_locked && annotation(&volume.metadata, STATE) == Some(CREATED) {
        return Ok(());
    }
    let mut metadata = json!({"annotations": {STATE: CREATED}});
    if is_locked {
        // The transfer may just have renewed its lock.
        metadata["resourceVersion"] = json!(volume.metadata.resource_version);
        metadata["annotations"][TRANSFER] = Value::Null;
    }
    let patch = Patch::Merge(json!({ "metadata": metadata }));
    let api: Api<PersistentVolume> = Api::all(client.clone());
    let is_forbidden = |error: &kube::Error| errors::status(error).is_some_and(|s| s.code == 403);
    match api
        .patch(&volume.name_any(), &PatchParams::default(), &patch)
        .await
    {
        // A server of release 0.1.0 does not allow the annotation.
        Err(ref error) if !is_locked && is_forbidden(error) => Ok(()),
        patched => patched.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_that_never_had_data_is_created() {
        let check = |annotations: Value, created: &str, expect: bool| {
            let created = format!("2026-01-0{created}T00:00:00Z");
            let meta = json!({"annotations": annotations, "creationTimestamp": created});
            let volume = serde_json::from_value(json!({ "metadata": meta })).unwrap();
            let started = "2026-01-02T00:00:00Z".parse().unwrap();
            assert_eq!(is_new(&volume, started), expect, "{meta}");
        };
        check(json!({STATE: NEW, PROVISIONED_BY: "x"}), "1", true);
        check(json!({STATE: CREATED}), "3", false);
        check(json!({STATE: "other"}), "3", false);
        check(json!({}), "1", true);
        check(json!({PROVISIONED_BY: "x"}), "1", false);
        check(json!({PROVISIONED_BY: "x"}), "3", true);
    }
}
