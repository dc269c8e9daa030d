//! Validation of node affinity and inter-pod affinity.

use euston_api::field::{ErrorList, Path};
use euston_api::placement::{
    PREFERRED, REQUIRED, validate_node_affinity, validate_topology_key, validate_weight,
};
use euston_api::{names, selector};
use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm, WeightedPodAffinityTerm};

pub(super) fn validate(affinity: &Affinity, path: &Path, errors: &mut ErrorList) {
    if let Some(nodes) = &affinity.node_affinity {
        validate_node_affinity(nodes, &path.child("nodeAffinity"), errors);
    }
    let pods = affinity.pod_affinity.as_ref().map(|pods| {
        (
            "podAffinity",
            &pods.required_during_scheduling_ignored_during_execution,
            &pods.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let others = affinity.pod_anti_affinity.as_ref().map(|pods| {
        (
            "podAntiAffinity",
            &pods.required_during_scheduling_ignored_during_execution,
            &pods.preferred_during_scheduling_ignored_during_execution,
        )
    });
    for (field, required, preferred) in pods.into_iter().chain(others) {
        let path = path.child(field);
        for (index, term) in required.iter().flatten().enumerate() {
            validate_pod_term(term, &path.child(REQUIRED).index(index), errors);
        }
        for (index, term) in preferred.iter().flatten().enumerate() {
            validate_weighted(term, &path.child(PREFERRED).index(index), errors);
        }
    }
}

fn validate_weighted(term: &WeightedPodAffinityTerm, path: &Path, errors: &mut ErrorList) {
    validate_weight(term.weight, path, errors);
    validate_pod_term(
        &term.pod_affinity_term,
        &path.child("podAffinityTerm"),
        errors,
    );
}

fn validate_pod_term(term: &PodAffinityTerm, path: &Path, errors: &mut ErrorList) {
    let selectors = [
        ("labelSelector", &term.label_selector),
        ("namespaceSelector", &term.namespace_selector),
    ];
    for (field, wanted) in selectors {
        if let Some(wanted) = wanted {
            selector::validate(wanted, &path.child(field), errors);
        }
    }
    for namespace in term.namespaces.iter().flatten() {
        let path = path.child("namespace");
        errors.invalid_each(&path, namespace, names::dns1123_label(namespace));
    }
    let keys = [
        ("matchLabelKeys", &term.match_label_keys),
        ("mismatchLabelKeys", &term.mismatch_label_keys),
    ];
    for (field, keys) in keys {
        for (index, key) in keys.iter().flatten().enumerate() {
            let path = path.child(field).index(index);
            errors.invalid_each(&path, key, names::qualified_name(key));
            if term.label_selector.is_none() {
                errors.forbidden(path, "must not be specified when labelSelector is not set");
            }
        }
    }
    validate_topology_key(&term.topology_key, &path.child("topologyKey"), errors);
}
