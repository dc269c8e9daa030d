//! Pod: containers that run together on one node.

mod admission;
mod fields;
mod qos;
mod subresources;
mod table;
mod table_fields;
mod update;

use euston_api::field::{ErrorList, Path};
use euston_api::names;
use euston_model::kind::Subresource;
use euston_model::strategy::{Column, Fields, SelectableAttrs, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use serde_json::Value;

use crate::common::macros::counts_spec_changes;
use crate::common::pod_spec;
use crate::data::annotations;
pub use qos::class as quality;

/// The rules of Pods.
pub struct PodStrategy;

impl Strategy for PodStrategy {
    type Object = Pod;

    fn default(&self, pod: &mut Pod) {
        let spec = pod.spec.get_or_insert_default();
        pod_spec::default_pod_spec(spec);
        // These defaults apply to pods but not to templates.
        pod_spec::default_container_requests(spec);
        pod_spec::default_host_ports(spec);
        spec.enable_service_links.get_or_insert(true);
    }

    fn prepare_for_create(&self, pod: &mut Pod) {
        admission::prepare(pod);
    }

    fn validate(&self, pod: &Pod) -> ErrorList {
        let mut errors = ErrorList::new();
        let default = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&default);
        pod_spec::validate(spec, &Path::new("spec"), &mut errors);
        errors
    }

    fn validate_create(&self, pod: &Pod) -> ErrorList {
        let mut errors = ErrorList::new();
        let added = pod
            .spec
            .as_ref()
            .and_then(|s| s.ephemeral_containers.as_ref());
        if added.is_some_and(|containers| !containers.is_empty()) {
            let path = Path::new("spec").child("ephemeralContainers");
            errors.forbidden(path, "cannot be set on create");
        }
        let path = Path::new("metadata").child("annotations");
        annotations::validate(&pod.metadata, &path, &mut errors);
        errors
    }

    fn prepare_for_part_update(&self, part: Subresource, new: &mut Pod, old: &Pod) {
        subresources::prepare(part, new, old);
    }

    fn validate_part_update(&self, part: Subresource, new: &Pod, old: &Pod) -> ErrorList {
        subresources::validate(part, new, old)
    }

    fn prepare_for_update(&self, new: &mut Pod, old: &Pod) {
        new.status.clone_from(&old.status);
    }

    fn validate_update(&self, new: &Pod, old: &Pod) -> ErrorList {
        let mut errors = update::validate(new, old);
        annotations::validate_update(&new.metadata, &old.metadata, &mut errors);
        errors
    }

    fn spec_copier(&self) -> Option<fn(&mut Pod, &Pod)> {
        Some(|new, old| new.spec.clone_from(&old.spec))
    }

    fn prepare_for_status_update(&self, new: &mut Pod, old: &Pod) {
        // They rarely differ, and a comparison allocates nothing.
        if new.spec != old.spec || new.metadata.owner_references != old.metadata.owner_references {
            new.spec.clone_from(&old.spec);
            new.metadata
                .owner_references
                .clone_from(&old.metadata.owner_references);
        }
        // The QoS class is derived from the spec, so a status update need not include it.
        let class = old.status.as_ref().and_then(|s| s.qos_class.clone());
        new.status.get_or_insert_default().qos_class = class;
    }

    fn validate_status_update(&self, new: &Pod, old: &Pod) -> ErrorList {
        let mut errors = update::validate_status(new, old);
        annotations::validate_update(&new.metadata, &old.metadata, &mut errors);
        errors
    }

    counts_spec_changes!();

    fn warnings(&self, pod: &Pod) -> Vec<String> {
        let spec = pod.spec.as_ref();
        let mut warnings =
            spec.map_or_else(Vec::new, |s| pod_spec::pod_warnings(s, &Path::new("spec")));
        // A pod's name is its default host name.
        if let Some(name) = &pod.metadata.name
            && !names::dns1123_label(name).is_empty()
            && names::dns1123_subdomain(name).is_empty()
        {
            warnings.push(format!(
                "metadata.name: this is used in the Pod's hostname, which can result in \
                 surprising behavior; a DNS label is recommended: {:?}",
                names::dns1123_label(name)
            ));
        }
        warnings
    }

    fn fields(&self, pod: &Pod) -> Fields {
        fields::of(pod)
    }

    fn field_labels(&self) -> &'static [&'static str] {
        fields::LABELS
    }

    fn sorted_by(&self) -> Option<&'static str> {
        // Every agent watches the pods of its own node.
        Some("spec.nodeName")
    }

    fn selectable_attrs(&self, json: &[u8]) -> Option<SelectableAttrs> {
        fields::selectable_attrs(json)
    }

    fn sketch(&self, json: &[u8]) -> Option<Pod> {
        table_fields::sketch(json)
    }

    fn grace_period_seconds(&self, pod: &Pod, asked: Option<i64>) -> Option<i64> {
        let spec = pod.spec.as_ref();
        let own = spec
            .and_then(|s| s.termination_grace_period_seconds)
            .unwrap_or_default();
        let on_a_node = spec
            .and_then(|s| s.node_name.as_ref())
            .is_some_and(|n| !n.is_empty());
        // A pod that is not running on a node needs no grace period.
        if !on_a_node || is_terminal(pod) {
            return Some(0);
        }
        let seconds = asked.unwrap_or(own);
        Some(if seconds < 0 { 1 } else { seconds })
    }

    fn columns(&self) -> &'static [Column] {
        table::COLUMNS
    }

    fn row(&self, pod: &Pod, now: Timestamp) -> Vec<Value> {
        table::row(pod, now)
    }
}

/// Whether the pod is in a terminal phase.
pub fn is_terminal(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

#[cfg(test)]
mod tests;
