//! Settings of a pod that are valid but probably not intended. Those without effect on a sandbox are in the API server's
//! `admission/no_effect`.

use std::collections::BTreeSet;

use euston_api::field::Path;
use k8s_openapi::api::core::v1::{Container, PodAffinityTerm, PodSpec, WeightedPodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::text;

/// The warnings for a pod spec, each with its field's path.
pub(crate) fn pod_warnings(spec: &PodSpec, path: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for (field, containers) in [
        (
            "initContainers",
            spec.init_containers.as_deref().unwrap_or_default(),
        ),
        ("containers", &spec.containers),
    ] {
        for (index, container) in containers.iter().enumerate() {
            container_warnings(container, &path.child(field).index(index), &mut warnings);
        }
    }
    for (index, volume) in spec.volumes.iter().flatten().enumerate() {
        let path = path.child("volumes").index(index);
        if volume.git_repo.is_some() {
            warnings.push(format!(
                "{}: deprecated in v1.11, and disabled by default in v1.33+",
                path.child("gitRepo")
            ));
        }
    }
    let mut secrets = BTreeSet::new();
    for (index, secret) in spec.image_pull_secrets.iter().flatten().enumerate() {
        // Helm charts often emit an empty name when none is configured.
        let place = path.child("imagePullSecrets").index(index).child("name");
        if secret.name.is_empty() {
            warnings.push(format!("{place}: invalid empty name \"\""));
        } else if !secrets.insert(&secret.name) {
            warnings.push(format!("{place}: duplicate name {:?}", secret.name));
        }
    }
    selects_nothing(spec, path, &mut warnings);
    if spec
        .termination_grace_period_seconds
        .is_some_and(|seconds| seconds < 0)
    {
        warnings.push(format!(
            "{}: must be >= 0; negative values are invalid and will be treated as 1",
            path.child("terminationGracePeriodSeconds")
        ));
    }
    duplicates(&spec.containers, path, &mut warnings);
    warnings
}

/// Warns about absent selectors, which match no pod.
fn selects_nothing(spec: &PodSpec, path: &Path, warnings: &mut Vec<String>) {
    let mut look = |place: &Path, selector: &Option<LabelSelector>| {
        if selector.is_none() {
            let place = place.child("labelSelector");
            let what = "a null labelSelector results in matching no pod";
            warnings.push(format!("{place}: {what}"));
        }
    };
    if let Some(affinity) = &spec.affinity {
        let path = path.child("affinity");
        if let Some(near) = &affinity.pod_affinity {
            let required = near
                .required_during_scheduling_ignored_during_execution
                .as_deref();
            let preferred = near
                .preferred_during_scheduling_ignored_during_execution
                .as_deref();
            look_at_terms(required, preferred, &path.child("podAffinity"), &mut look);
        }
        if let Some(apart) = &affinity.pod_anti_affinity {
            let required = apart
                .required_during_scheduling_ignored_during_execution
                .as_deref();
            let preferred = apart
                .preferred_during_scheduling_ignored_during_execution
                .as_deref();
            look_at_terms(
                required,
                preferred,
                &path.child("podAntiAffinity"),
                &mut look,
            );
        }
    }
    for (index, spread) in spec
        .topology_spread_constraints
        .iter()
        .flatten()
        .enumerate()
    {
        let place = path.child("topologySpreadConstraints").index(index);
        look(&place, &spread.label_selector);
    }
}

fn look_at_terms(
    required: Option<&[PodAffinityTerm]>,
    preferred: Option<&[WeightedPodAffinityTerm]>,
    path: &Path,
    look: &mut impl FnMut(&Path, &Option<LabelSelector>),
) {
    let here = path.child("requiredDuringSchedulingIgnoredDuringExecution");
    for (index, term) in required.into_iter().flatten().enumerate() {
        look(&here.index(index), &term.label_selector);
    }
    let here = path.child("preferredDuringSchedulingIgnoredDuringExecution");
    for (index, term) in preferred.into_iter().flatten().enumerate() {
        let place = here.index(index).child("podAffinityTerm");
        look(&place, &term.pod_affinity_term.label_selector);
    }
}

fn container_warnings(container: &Container, path: &Path, warnings: &mut Vec<String>) {
    for (index, port) in container.ports.iter().flatten().enumerate() {
        if text(&port.host_ip).is_some() && port.host_port.unwrap_or_default() == 0 {
            let path = path.child("ports").index(index).child("hostIP");
            warnings.push(format!("{path}: set without hostPort: has no effect"));
        }
    }
    let mut seen = BTreeSet::new();
    for (index, variable) in container.env.iter().flatten().enumerate() {
        if !seen.insert(&variable.name) {
            warnings.push(format!(
                "{}: hides previous definition of {:?}, which may be dropped when using apply",
                path.child("env").index(index),
                variable.name
            ));
        }
    }
}

/// Warns about duplicate ports, which a strategic merge patch cannot tell apart.
fn duplicates(containers: &[Container], path: &Path, warnings: &mut Vec<String>) {
    let mut seen = std::collections::BTreeMap::new();
    for (index, container) in containers.iter().enumerate() {
        for (port_index, port) in container.ports.iter().flatten().enumerate() {
            let here = path
                .child("containers")
                .index(index)
                .child("ports")
                .index(port_index);
            let key = (port.container_port, port.protocol.clone());
            if let Some(other) = seen.get(&key) {
                warnings.push(format!("{here}: duplicate port definition with {other}"));
            } else {
                seen.insert(key, here);
            }
        }
    }
}
