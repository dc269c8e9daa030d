//! Plans the binding, provisioning and deletion of a claim. No I/O. Follows `syncUnboundClaim` and
//! `syncBoundClaim` of Kubernetes' persistent volume controller, and uses its event messages.

use std::sync::Arc;

use euston_api::quantity::Quantity;
use euston_api::volumes::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, FINALIZER_CLAIM, LOCAL_PATH, NO_PROVISIONER, PROVISIONER,
    PROVISIONER_BETA, SELECTED_NODE, WAIT_FOR_FIRST_CONSUMER, annotation, best, claim_class,
    claim_size, is_for, local_path_node, mismatch,
};
use euston_client::EventType;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::provision;

/// The cluster state that affects a claim.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimContext {
    /// The volume that it names, if that exists.
    pub(super) named: Option<Arc<PersistentVolume>>,
    /// Unclaimed volumes of its class, and those reserved for it.
    pub(super) candidates: Vec<Arc<PersistentVolume>>,
    /// The class that it names, if that exists.
    pub(super) class: Option<Arc<StorageClass>>,
    /// Unscheduled pods that use it.
    pub(super) waiting: Vec<String>,
    /// A scheduled pod uses it.
    pub(super) used: bool,
    /// The node that was chosen for its first pod exists.
    pub(super) node_known: bool,
}

/// An Event to record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) type_: EventType,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Note {
    pub(super) fn normal(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            type_: EventType::Normal,
            reason,
            message: message.into(),
        }
    }

    pub(super) fn warning(reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            type_: EventType::Warning,
            reason,
            message: message.into(),
        }
    }
}

/// The desired state.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// The claim, its status included.
    pub(super) claim: PersistentVolumeClaim,
    /// The volume that it gets, if anything about that changes; new if it has no resourceVersion. Written first.
    pub(super) volume: Option<PersistentVolume>,
    pub(super) notes: Vec<Note>,
}

/// Adds a finalizer, or takes it away.
pub(super) fn hold(meta: &mut ObjectMeta, finalizer: &str, held: bool) {
    let there = meta.finalizers.iter().flatten().any(|f| f == finalizer);
    if held && !there {
        meta.finalizers
            .get_or_insert_default()
            .push(finalizer.to_owned());
    } else if !held && let Some(finalizers) = &mut meta.finalizers {
        finalizers.retain(|f| f != finalizer);
    }
}

pub(super) fn annotate(meta: &mut ObjectMeta, name: &str, value: &str) {
    let annotations = meta.annotations.get_or_insert_default();
    annotations.insert(name.to_owned(), value.to_owned());
}

/// Decides about a claim.
pub(super) fn plan(claim: &PersistentVolumeClaim, around: &ClaimContext) -> Plan {
    let mut plan = Plan {
        claim: claim.clone(),
        volume: None,
        notes: Vec::new(),
    };
    if claim.metadata.deletion_timestamp.is_some() {
        if !around.used {
            hold(&mut plan.claim.metadata, FINALIZER_CLAIM, false);
        }
        return plan;
    }
    hold(&mut plan.claim.metadata, FINALIZER_CLAIM, true);
    if annotation(&claim.metadata, BIND_COMPLETED).is_some() {
        plan.keep(around);
    } else if volume_name(claim).is_empty() {
        plan.find(around);
    } else {
        plan.take_named(around);
    }
    plan
}

fn volume_name(claim: &PersistentVolumeClaim) -> &str {
    let spec = claim.spec.as_ref();
    spec.and_then(|s| s.volume_name.as_deref())
        .unwrap_or_default()
}

impl Plan {
    fn warn(&mut self, reason: &'static str, message: impl Into<String>) {
        self.notes.push(Note::warning(reason, message));
    }

    fn tell(&mut self, reason: &'static str, message: impl Into<String>) {
        self.notes.push(Note::normal(reason, message));
    }

    /// The claim was bound before: it stays bound or becomes Lost.
    fn keep(&mut self, around: &ClaimContext) {
        let lost = |plan: &mut Self, reason, message: &str| {
            let status = plan.claim.status.get_or_insert_default();
            // Warn only on the transition.
            if status.phase.as_deref() != Some("Lost") {
                status.phase = Some("Lost".to_owned());
                (status.access_modes, status.capacity) = (None, None);
                plan.warn(reason, message);
            }
        };
        if volume_name(&self.claim).is_empty() {
            let message =
                "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!";
            return lost(self, "ClaimLost", message);
        }
        let Some(volume) = &around.named else {
            let message = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
            return lost(self, "ClaimLost", message);
        };
        let taken = volume.spec.as_ref().is_some_and(|s| s.claim_ref.is_some());
        if taken && !is_for(volume, &self.claim) {
            let message = "Two claims are bound to the same volume, this one is bound incorrectly";
            return lost(self, "ClaimMisbound", message);
        }
        let was_bound =
            self.claim.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound");
        self.bind(volume);
        if was_bound {
            self.grow(volume);
        }
    }

    /// The claim names its volume.
    fn take_named(&mut self, around: &ClaimContext) {
        let Some(volume) = &around.named else {
            let name = volume_name(&self.claim).to_owned();
            self.warn("FailedBinding", format!("volume {name:?} does not exist."));
            return;
        };
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        if is_for(volume, &self.claim) {
            self.bind(volume);
        } else if volume.spec.as_ref().is_some_and(|s| s.claim_ref.is_some()) {
            let message = format!("volume {name:?} already bound to a different claim.");
            self.warn("FailedBinding", message);
        } else {
            let leaving = volume.metadata.deletion_timestamp.is_some();
            let why = leaving.then_some("the volume is marked for deletion");
            match why.or_else(|| mismatch(volume, &self.claim)) {
                None => self.bind(volume),
                Some(why) => self.warn(
                    "VolumeMismatch",
                    format!("Cannot bind to requested volume {name:?}: {why}"),
                ),
            }
        }
    }

    /// Binds the claim to an existing volume, or provisions one.
    fn find(&mut self, around: &ClaimContext) {
        let mode = around
            .class
            .as_ref()
            .and_then(|c| c.volume_binding_mode.as_deref());
        let waits = mode == Some(WAIT_FOR_FIRST_CONSUMER);
        // With `WaitForFirstConsumer`, the scheduler chooses the volume and writes the claim's name
        // into it.
        let choice = around
            .candidates
            .iter()
            .filter(|volume| !waits || is_for(volume, &self.claim));
        if let Some(volume) = best(&self.claim, choice) {
            return self.bind(volume);
        }
        if waits && annotation(&self.claim.metadata, SELECTED_NODE).is_none() {
            return match around.waiting.as_slice() {
                [] => self.tell(
                    "WaitForFirstConsumer",
                    "waiting for first consumer to be created before binding",
                ),
                [pod] => self.tell(
                    "WaitForPodScheduled",
                    format!("waiting for pod {pod} to be scheduled"),
                ),
                pods => self.tell(
                    "WaitForPodScheduled",
                    format!("waiting for pods {} to be scheduled", pods.join(",")),
                ),
            };
        }
        if claim_class(&self.claim).is_empty() {
            return self.tell(
                "FailedBinding",
                "no persistent volumes available for this claim and no storage class is set",
            );
        }
        self.provision(around);
    }

    fn provision(&mut self, around: &ClaimContext) {
        let Some(class) = &around.class else {
            let name = claim_class(&self.claim).to_owned();
            let message = format!("storageclass.storage.k8s.io {name:?} not found");
            return self.warn("ProvisioningFailed", message);
        };
        if class.provisioner == NO_PROVISIONER {
            let message = format!("no volume plugin matched name: {NO_PROVISIONER}");
            return self.warn("ProvisioningFailed", message);
        }
        for name in [PROVISIONER, PROVISIONER_BETA] {
            annotate(&mut self.claim.metadata, name, &class.provisioner);
        }
        if class.provisioner != LOCAL_PATH {
            let message = format!(
                "Waiting for a volume to be created either by the external provisioner '{}' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered.",
                class.provisioner
            );
            return self.tell("ExternalProvisioning", message);
        }
        let node = annotation(&self.claim.metadata, SELECTED_NODE).map(str::to_owned);
        if let Some(node) = &node
            && !around.node_known
        {
            // Removing the annotation makes the scheduler choose again.
            if let Some(annotations) = &mut self.claim.metadata.annotations {
                annotations.remove(SELECTED_NODE);
            }
            let message = format!("failed to get target node: nodes {node:?} not found");
            return self.warn("ProvisioningFailed", message);
        }
        let class_name = claim_class(&self.claim).to_owned();
        match provision::volume(&self.claim, class, node.as_deref()) {
            Ok(volume) => {
                let name = volume.metadata.name.clone().unwrap_or_default();
                self.tell(
                    "ProvisioningSucceeded",
                    format!("Successfully provisioned volume {name}"),
                );
                self.bind(&volume);
            }
            Err(why) => self.warn(
                "ProvisioningFailed",
                format!("failed to provision volume with StorageClass {class_name:?}: {why}"),
            ),
        }
    }

    /// Binds the claim and the volume to each other. Idempotent.
    fn bind(&mut self, volume: &PersistentVolume) {
        let mut bound = volume.clone();
        let spec = bound.spec.get_or_insert_default();
        let meta = &self.claim.metadata;
        if spec.claim_ref.is_none() {
            annotate(&mut bound.metadata, BOUND_BY_CONTROLLER, "yes");
        }
        let reference = spec.claim_ref.get_or_insert_default();
        if reference.uid != meta.uid {
            *reference = ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("PersistentVolumeClaim".to_owned()),
                namespace: meta.namespace.clone(),
                name: meta.name.clone(),
                uid: meta.uid.clone(),
                resource_version: meta.resource_version.clone(),
                field_path: None,
            };
        }
        let name = bound.metadata.name.clone().unwrap_or_default();
        let (modes, capacity) = (spec.access_modes.clone(), spec.capacity.clone());
        let attributes = spec.volume_attributes_class_name.clone();
        if bound != *volume || bound.metadata.resource_version.is_none() {
            self.volume = Some(bound);
        }
        if volume_name(&self.claim).is_empty() {
            self.claim.spec.get_or_insert_default().volume_name = Some(name);
            annotate(&mut self.claim.metadata, BOUND_BY_CONTROLLER, "yes");
        }
        annotate(&mut self.claim.metadata, BIND_COMPLETED, "yes");
        let status = self.claim.status.get_or_insert_default();
        status.access_modes = modes;
        // After binding, only a resize changes the capacity.
        if status.phase.as_deref() != Some("Bound") {
            status.phase = Some("Bound".to_owned());
            status.capacity = capacity;
            status.current_volume_attributes_class_name = attributes;
        }
    }

    /// Expands the claim. Only the recorded capacity changes; a node that enforces it follows the volume.
    fn grow(&mut self, volume: &PersistentVolume) {
        let wanted = claim_size(&self.claim);
        let status = self.claim.status.get_or_insert_default();
        let has = status.capacity.as_ref().and_then(|c| c.get("storage"));
        let has = has.and_then(|q| Quantity::from_api(q).ok());
        if has.is_none_or(|has| has >= wanted) {
            return;
        }
        if local_path_node(volume).is_none() {
            let message = "waiting for an external controller to expand this PVC";
            return self.tell("ExternalExpanding", message);
        }
        let size = [("storage".to_owned(), wanted.to_api())];
        status.capacity = Some(size.clone().into());
        let volume = self.volume.get_or_insert_with(|| volume.clone());
        volume.spec.get_or_insert_default().capacity = Some(size.into());
        self.tell("VolumeResizeSuccessful", "Resize volume succeeded");
    }
}
