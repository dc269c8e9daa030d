//! What may change in a pod once it exists. Follows `ValidatePodUpdate` and
//! `ValidatePodStatusUpdate` of `pkg/apis/core/validation`.

use euston_api::field::{ErrorList, Path};
use euston_api::names;
use k8s_openapi::api::core::v1::{
    Affinity, Container, ContainerStatus, NodeAffinity, NodeSelectorTerm, Pod, PodSpec, PodStatus,
    Toleration,
};
use serde_json::{Map, Value};

use crate::common::pod_spec;

const MUTABLE: &str = "pod updates may not change fields other than \
    `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
    `spec.tolerations` (only additions to existing tolerations),\
    `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

pub(super) fn validate(new: &Pod, old: &Pod) -> ErrorList {
    let mut errors = ErrorList::new();
    let default = PodSpec::default();
    let new = new.spec.as_ref().unwrap_or(&default);
    let old = old.spec.as_ref().unwrap_or(&default);
    let path = Path::new("spec");
    let empty = Vec::new();
    let init = |spec: &'_ PodSpec| spec.init_containers.as_ref().map_or(0, Vec::len);
    let counts = [
        ("containers", new.containers.len(), old.containers.len()),
        ("initContainers", init(new), init(old)),
    ];
    for (field, is, was) in counts {
        if is != was {
            errors.forbidden(
                path.child(field),
                "pod updates may not add or remove containers",
            );
        }
    }
    if !errors.is_empty() {
        return errors;
    }
    pod_spec::validate_images(&new.containers, &path.child("containers"), &mut errors);
    let init = new.init_containers.as_ref().unwrap_or(&empty);
    pod_spec::validate_images(init, &path.child("initContainers"), &mut errors);
    validate_deadline(new, old, &path, &mut errors);
    validate_tolerations(new, old, &path, &mut errors);
    validate_gates(new, old, &path, &mut errors);
    if is_gated(old) {
        validate_narrowed(new, old, &path, &mut errors);
    }

    let changed = changed_fields(&with_mutable_of(new, old), old);
    if !changed.is_empty() {
        errors.forbidden(path, format!("{MUTABLE}\nchanged: {}", changed.join(", ")));
    }
    errors
}

/// `new`, but with `old`'s values where a change is allowed: what differs then is forbidden.
fn with_mutable_of(new: &PodSpec, old: &PodSpec) -> PodSpec {
    let mut spec = new.clone();
    let keep = |new: &mut [Container], old: &[Container]| {
        for (new, old) in new.iter_mut().zip(old) {
            new.image.clone_from(&old.image);
        }
    };
    keep(&mut spec.containers, &old.containers);
    if let (Some(new), Some(old)) = (&mut spec.init_containers, &old.init_containers) {
        keep(new, old);
    }
    spec.active_deadline_seconds = old.active_deadline_seconds;
    spec.tolerations.clone_from(&old.tolerations);
    spec.scheduling_gates.clone_from(&old.scheduling_gates);
    if new.termination_grace_period_seconds == Some(1)
        && old
            .termination_grace_period_seconds
            .is_some_and(|seconds| seconds < 0)
    {
        spec.termination_grace_period_seconds = old.termination_grace_period_seconds;
    }
    // A pod with scheduling gates may still change its node selector and affinity.
    if is_gated(old) {
        spec.node_selector.clone_from(&old.node_selector);
        let mut affinity = spec.affinity.take().unwrap_or_default();
        affinity.node_affinity = node_affinity(old).cloned();
        let stays = old.affinity.is_some() || affinity != Affinity::default();
        spec.affinity = stays.then_some(affinity);
    }
    spec
}

fn is_gated(spec: &PodSpec) -> bool {
    let gates = spec.scheduling_gates.as_ref();
    gates.is_some_and(|gates| !gates.is_empty())
}

fn node_affinity(spec: &PodSpec) -> Option<&NodeAffinity> {
    spec.affinity.as_ref()?.node_affinity.as_ref()
}

/// A gated pod's node constraints can only be narrowed (KEP-3838).
fn validate_narrowed(new: &PodSpec, old: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let has = |key: &String, value: &String| {
        let selector = new.node_selector.as_ref();
        selector.and_then(|s| s.get(key)) == Some(value)
    };
    if !old.node_selector.iter().flatten().all(|(k, v)| has(k, v)) {
        let rule = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.invalid(path.child("nodeSelector"), &new.node_selector, rule);
    }
    let terms = |spec: &PodSpec| -> Vec<NodeSelectorTerm> {
        let required = node_affinity(spec).and_then(|a| {
            a.required_during_scheduling_ignored_during_execution
                .as_ref()
        });
        required.map_or_else(Vec::new, |r| r.node_selector_terms.clone())
    };
    let (is, was) = (terms(new), terms(old));
    let path = path
        .child("affinity")
        .child("nodeAffinity")
        .child("requiredDuringSchedulingIgnoredDuringExecution")
        .child("nodeSelectorTerms");
    if !was.is_empty() && is.len() != was.len() {
        let rule = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return errors.invalid(path, is, rule);
    }
    for (index, (is, was)) in is.iter().zip(&was).enumerate() {
        if !adds_only(is, was) {
            let rule = "only additions are allowed (no mutations or deletions)";
            errors.invalid(path.index(index), is, rule);
        }
    }
}

/// Whether a term keeps all its old requirements, and at most adds more. An empty term matches no
/// node, so adding to it would widen the selection.
fn adds_only(is: &NodeSelectorTerm, was: &NodeSelectorTerm) -> bool {
    let of = |term: &NodeSelectorTerm| {
        [&term.match_expressions, &term.match_fields]
            .map(|conditions| conditions.clone().unwrap_or_default())
    };
    let (is, was) = (of(is), of(was));
    let empty = was.iter().all(Vec::is_empty);
    let begins = is.iter().zip(&was).all(|(is, was)| is.starts_with(was));
    begins && (!empty || is == was)
}

/// The names of the top-level fields that differ. Kubernetes prints a diff of Go structs here,
/// which is hard to read.
fn changed_fields(new: &PodSpec, old: &PodSpec) -> Vec<String> {
    if new == old {
        return Vec::new();
    }
    let fields = |spec: &PodSpec| match euston_json::to_value(spec) {
        Ok(Value::Object(fields)) => fields,
        _ => Map::new(),
    };
    let (new, old) = (fields(new), fields(old));
    let mut names: Vec<String> = new
        .keys()
        .chain(old.keys())
        .filter(|name| new.get(*name) != old.get(*name))
        .map(|name| format!("spec.{name}"))
        .collect();
    names.sort();
    names.dedup();
    names
}

fn validate_deadline(new: &PodSpec, old: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let path = path.child("activeDeadlineSeconds");
    match (new.active_deadline_seconds, old.active_deadline_seconds) {
        (Some(is), Some(was)) if is > was => {
            errors.invalid(path, is, "must be less than or equal to previous value");
        }
        (None, Some(_)) => errors.invalid(
            path,
            Value::Null,
            "must not update from a positive integer to nil value",
        ),
        _ => {}
    }
}

/// Tolerations may be added, and their `tolerationSeconds` may change.
fn validate_tolerations(new: &PodSpec, old: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let timeless = |t: &Toleration| Toleration {
        toleration_seconds: None,
        ..t.clone()
    };
    let news: Vec<Toleration> = new.tolerations.iter().flatten().map(timeless).collect();
    for toleration in old.tolerations.iter().flatten() {
        if !news.contains(&timeless(toleration)) {
            let rule = "existing toleration can not be modified except its tolerationSeconds";
            return errors.forbidden(path.child("tolerations"), rule);
        }
    }
}

/// Scheduling gates can be removed but not added.
fn validate_gates(new: &PodSpec, old: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let had = old.scheduling_gates.as_deref().unwrap_or_default();
    for (index, gate) in new.scheduling_gates.iter().flatten().enumerate() {
        if !had.contains(gate) {
            let rule = format!(
                "only deletion is allowed, but found new scheduling gate '{}'",
                gate.name
            );
            errors.forbidden(path.child("schedulingGates").index(index), rule);
        }
    }
}

pub(super) fn validate_status(new: &Pod, old: &Pod) -> ErrorList {
    let mut errors = ErrorList::new();
    let (spec, status) = (PodSpec::default(), PodStatus::default());
    let spec = new.spec.as_ref().unwrap_or(&spec);
    let is = new.status.as_ref().unwrap_or(&status);
    let was = old.status.as_ref().unwrap_or(&status);
    let path = Path::new("status");
    if let Some(node) = is.nominated_node_name.as_deref().filter(|n| !n.is_empty()) {
        errors.invalid_each(
            &path.child("nominatedNodeName"),
            node,
            names::dns1123_subdomain(node),
        );
    }
    for (index, ip) in is.pod_ips.iter().flatten().enumerate() {
        let path = path.child("podIPs").index(index);
        errors.invalid_each(&path, &ip.ip, names::ip_address(&ip.ip));
    }
    let policy = spec.restart_policy.as_deref().unwrap_or_default();
    let lists = [
        (
            "containerStatuses",
            &is.container_statuses,
            &was.container_statuses,
            false,
        ),
        (
            "initContainerStatuses",
            &is.init_container_statuses,
            &was.init_container_statuses,
            true,
        ),
    ];
    for (field, is, was, init) in lists {
        let path = path.child(field);
        for old in was.iter().flatten() {
            // Init containers, containers with a policy of their own and those that
            // are restarted anyway may start again.
            let containers = if init { &[][..] } else { &spec.containers[..] };
            let own = containers.iter().find(|c| c.name == old.name);
            let restarts = match policy {
                _ if init => true,
                "Never" => false,
                "OnFailure" => exit_code(old) != Some(0),
                _ => true,
            };
            if restarts || own.is_none_or(|c| c.restart_policy.is_some()) {
                continue;
            }
            let again = is
                .iter()
                .flatten()
                .enumerate()
                .find(|(_, new)| new.name == old.name);
            if exit_code(old).is_some()
                && let Some((index, new)) = again
                && exit_code(new).is_none()
            {
                let path = path.index(index).child("state");
                errors.forbidden(path, "may not be transitioned to non-terminated state");
            }
        }
    }
    errors
}

fn exit_code(status: &ContainerStatus) -> Option<i32> {
    Some(status.state.as_ref()?.terminated.as_ref()?.exit_code)
}
