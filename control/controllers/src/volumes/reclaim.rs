//! Plans the phase of a volume, and its reclamation after its claim is deleted. No I/O. Follows
//! `syncVolume` of Kubernetes' persistent volume controller.

use euston_api::labels::HOSTNAME;
use euston_api::time::whole_seconds;
use euston_api::volumes::{
    BOUND_BY_CONTROLLER, FINALIZER_LOCAL_PATH, FINALIZER_VOLUME, PROVISIONED_BY, annotation,
    local_path_node,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::plan::{Note, hold};

/// The desired state.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// The volume, its status included.
    pub(super) volume: PersistentVolume,
    /// It is to be deleted.
    pub(super) delete: bool,
    pub(super) notes: Vec<Note>,
}

fn phase(volume: &PersistentVolume) -> &str {
    let status = volume.status.as_ref();
    status.and_then(|s| s.phase.as_deref()).unwrap_or_default()
}

/// True if the volume already says that its claim has gone.
pub(super) fn is_released(volume: &PersistentVolume) -> bool {
    matches!(phase(volume), "Released" | "Failed")
}

/// Decides about a volume. `claim` is the one that it refers to, if that still exists; `node_known` says whether the
/// node that has its data does.
pub(super) fn plan(
    volume: &PersistentVolume,
    claim: Option<&PersistentVolumeClaim>,
    node_known: bool,
    now: Timestamp,
) -> Plan {
    let mut plan = Plan {
        volume: volume.clone(),
        delete: false,
        notes: Vec::new(),
    };
    let reserved = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
    let uid = reserved.and_then(|c| c.uid.as_deref()).unwrap_or_default();
    let name = volume.metadata.name.as_deref();
    // A claim with the same name but another UID does not count.
    let claim = claim.filter(|claim| claim.metadata.uid.as_deref() == Some(uid));
    let has = claim.and_then(|c| c.spec.as_ref()?.volume_name.as_deref());
    if uid.is_empty() {
        plan.enter("Available", now);
    } else if claim.is_none() {
        plan.reclaim(now);
    } else if has == name {
        plan.enter("Bound", now);
    } else if has.is_some_and(|has| !has.is_empty()) {
        plan.unbind(now);
    }
    // Otherwise the claim is about to be bound, which its own plan does.
    plan.protect(node_known);
    plan
}

impl Plan {
    fn enter(&mut self, phase: &str, now: Timestamp) {
        let status = self.volume.status.get_or_insert_default();
        if status.phase.as_deref() != Some(phase) {
            status.phase = Some(phase.to_owned());
            status.message = None;
            status.last_phase_transition_time = Some(whole_seconds(now));
        }
    }

    fn fail(&mut self, reason: &'static str, message: String, now: Timestamp) {
        if phase(&self.volume) != "Failed" {
            self.enter("Failed", now);
            self.volume.status.get_or_insert_default().message = Some(message.clone());
            self.notes.push(Note::warning(reason, message));
        }
    }

    /// Its claim is gone.
    fn reclaim(&mut self, now: Timestamp) {
        if !is_released(&self.volume) {
            self.enter("Released", now);
        }
        let spec = self.volume.spec.as_ref();
        let policy = spec.and_then(|s| s.persistent_volume_reclaim_policy.as_deref());
        let name = self.volume.metadata.name.clone().unwrap_or_default();
        match policy {
            Some("Delete") if local_path_node(&self.volume).is_some() => {
                self.delete = self.volume.metadata.deletion_timestamp.is_none();
            }
            // Its external provisioner deletes it once it is Released.
            Some("Delete") if annotation(&self.volume.metadata, PROVISIONED_BY).is_some() => {}
            Some("Delete") => {
                let message = format!(
                    "error getting deleter volume plugin for volume {name:?}: no deletable volume plugin matched"
                );
                self.fail("VolumeFailedDelete", message, now);
            }
            Some("Recycle") => {
                let message = "No recycler plugin found for the volume!".to_owned();
                self.fail("VolumeFailedRecycle", message, now);
            }
            _ => {}
        }
    }

    /// Its claim is bound to another volume.
    fn unbind(&mut self, now: Timestamp) {
        let meta = &mut self.volume.metadata;
        let spec = self.volume.spec.get_or_insert_default();
        let policy = spec.persistent_volume_reclaim_policy.as_deref();
        if annotation(meta, PROVISIONED_BY).is_some() && policy == Some("Delete") {
            return self.reclaim(now);
        }
        if annotation(meta, BOUND_BY_CONTROLLER).is_some() {
            spec.claim_ref = None;
            if let Some(annotations) = &mut meta.annotations {
                annotations.remove(BOUND_BY_CONTROLLER);
            }
        } else if let Some(reference) = &mut spec.claim_ref {
            // A user set the reference, so the volume stays reserved for a claim of that name.
            reference.uid = None;
            reference.resource_version = None;
        }
        self.enter("Available", now);
    }

    fn protect(&mut self, node_known: bool) {
        let node = local_path_node(&self.volume).map(str::to_owned);
        let bound = phase(&self.volume) == "Bound";
        let meta = &mut self.volume.metadata;
        if meta.deletion_timestamp.is_none() {
            hold(meta, FINALIZER_VOLUME, true);
            if let Some(node) = node {
                hold(meta, FINALIZER_LOCAL_PATH, true);
                let labels = meta.labels.get_or_insert_default();
                labels.insert(HOSTNAME.to_owned(), node);
            }
            return;
        }
        if !bound {
            hold(meta, FINALIZER_VOLUME, false);
        }
        let held = meta
            .finalizers
            .iter()
            .flatten()
            .any(|f| f == FINALIZER_LOCAL_PATH);
        if let Some(node) = node
            && held
            && !node_known
        {
            hold(meta, FINALIZER_LOCAL_PATH, false);
            let message = format!(
                "the node {node} has left the cluster; this volume's data remains on its disk"
            );
            self.notes.push(Note::warning("NodeGone", message));
        }
    }
}
