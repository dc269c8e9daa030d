//! Validation of node selectors and node affinity, for any kind that has them.

use k8s_openapi::api::core::v1::{
    NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
};

use crate::field::{ErrorList, Path};
use crate::names;

/// The field of an affinity with its required terms.
pub const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// The field of an affinity with its preferred terms.
pub const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Validates a topology key.
pub fn validate_topology_key(key: &str, path: &Path, errors: &mut ErrorList) {
    if key.is_empty() {
        errors.required(path.clone(), "can not be empty");
    } else {
        errors.invalid_each(path, key, names::qualified_name(key));
    }
}

/// Validates a node selector.
pub fn validate_node_selector(nodes: &NodeSelector, path: &Path, errors: &mut ErrorList) {
    let path = path.child("nodeSelectorTerms");
    if nodes.node_selector_terms.is_empty() {
        errors.required(path.clone(), "must have at least one node selector term");
    }
    for (index, term) in nodes.node_selector_terms.iter().enumerate() {
        validate_node_term(term, &path.index(index), errors);
    }
}

/// Validates required and preferred node affinity.
pub fn validate_node_affinity(nodes: &NodeAffinity, path: &Path, errors: &mut ErrorList) {
    if let Some(required) = &nodes.required_during_scheduling_ignored_during_execution {
        validate_node_selector(required, &path.child(REQUIRED), errors);
    }
    let preferred = &nodes.preferred_during_scheduling_ignored_during_execution;
    for (index, term) in preferred.iter().flatten().enumerate() {
        let path = path.child(PREFERRED).index(index);
        validate_weight(term.weight, &path, errors);
        validate_node_term(&term.preference, &path.child("preference"), errors);
    }
}

/// Validates the weight of a preferred term.
pub fn validate_weight(weight: i32, path: &Path, errors: &mut ErrorList) {
    if !(1..=100).contains(&weight) {
        errors.invalid(path.child("weight"), weight, "must be in the range 1-100");
    }
}

fn validate_node_term(term: &NodeSelectorTerm, path: &Path, errors: &mut ErrorList) {
    for (index, requirement) in term.match_expressions.iter().flatten().enumerate() {
        let path = path.child("matchExpressions").index(index);
        validate_node_requirement(requirement, &path, errors);
    }
    for (index, requirement) in term.match_fields.iter().flatten().enumerate() {
        let path = path.child("matchFields").index(index);
        validate_node_field(requirement, &path, errors);
    }
}

fn validate_node_requirement(
    requirement: &NodeSelectorRequirement,
    path: &Path,
    errors: &mut ErrorList,
) {
    let values = requirement.values.as_deref().unwrap_or_default();
    let here = path.child("values");
    match requirement.operator.as_str() {
        "In" | "NotIn" => {
            if values.is_empty() {
                let rule = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.required(here, rule);
            }
        }
        "Exists" | "DoesNotExist" => {
            if !values.is_empty() {
                let rule = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.forbidden(here, rule);
            }
        }
        "Gt" | "Lt" => {
            if values.len() != 1 {
                let rule = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                errors.required(here, rule);
            }
        }
        other => errors.invalid(
            path.child("operator"),
            other,
            "not a valid selector operator",
        ),
    }
    let key = &requirement.key;
    errors.invalid_each(&path.child("key"), key, names::qualified_name(key));
    for (index, value) in values.iter().enumerate() {
        let here = path.child("values").index(index);
        errors.invalid_each(&here, value, names::label_value(value));
    }
}

fn validate_node_field(requirement: &NodeSelectorRequirement, path: &Path, errors: &mut ErrorList) {
    let values = requirement.values.as_deref().unwrap_or_default();
    match requirement.operator.as_str() {
        "In" | "NotIn" => {
            if values.len() != 1 {
                let rule = "must be only one value when `operator` is 'In' or 'NotIn' for node \
                            field selector";
                errors.required(path.child("values"), rule);
            }
        }
        other => errors.invalid(
            path.child("operator"),
            other,
            "not a valid selector operator",
        ),
    }
    if requirement.key != "metadata.name" {
        let rule = "not a valid field selector key";
        return errors.invalid(path.child("key"), &requirement.key, rule);
    }
    for (index, value) in values.iter().enumerate() {
        let here = path.child("values").index(index);
        errors.invalid_each(&here, value, names::dns1123_subdomain(value));
    }
}
