//! Pod-level settings: resources (KEP-2837), overhead and host namespaces.

use std::collections::BTreeMap;

use euston_api::field::{ErrorList, Path};
use euston_api::names;
use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use super::resources::{self, HUGE_PAGES};
use crate::common::pod_totals::{Side, of_containers, parsed};

/// The resources allowed at the pod level. `hugepages-` is a prefix, followed by the page size.
const POOLED: [&str; 3] = ["cpu", "hugepages-", "memory"];

fn is_pooled(name: &str) -> bool {
    name == "cpu" || name == "memory" || name.starts_with(HUGE_PAGES)
}

/// Defaults the requests of a pod with pod-level resources to the sum of its containers' requests,
/// or else to its limits (`setDefaultPodRequests`).
pub(crate) fn default_requests(spec: &mut PodSpec) {
    let together = of_containers(spec, Side::Requests);
    let Some(whole) = &mut spec.resources else {
        return;
    };
    let some = |amounts: &Option<BTreeMap<String, ApiQuantity>>| {
        amounts.as_ref().is_some_and(|amounts| !amounts.is_empty())
    };
    if !some(&whole.requests) && !some(&whole.limits) {
        return;
    }
    let mut requests = whole.requests.take().unwrap_or_default();
    let limits = whole.limits.iter().flatten();
    let limits = limits.map(|(name, limit)| (name.clone(), limit.clone()));
    let together = together.into_iter().map(|(name, sum)| (name, sum.to_api()));
    for (name, amount) in together.chain(limits) {
        // Huge pages must be requested explicitly.
        if name == "cpu" || name == "memory" {
            requests.entry(name).or_insert(amount);
        }
    }
    whole.requests = Some(requests).filter(|requests| !requests.is_empty());
}

pub(super) fn validate(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    for (name, amount) in spec.overhead.iter().flatten() {
        let path = path.child("overhead").key(name);
        errors.invalid_each(&path, name, names::qualified_name(name));
        resources::validate_amount(name, amount, &path, errors);
    }
    if let Some(whole) = &spec.resources {
        validate_resources(whole, spec, path, errors);
    }
    validate_users(spec, path, errors);
}

fn validate_resources(
    whole: &ResourceRequirements,
    spec: &PodSpec,
    path: &Path,
    errors: &mut ErrorList,
) {
    let here = path.child("resources");
    if whole
        .claims
        .as_ref()
        .is_some_and(|claims| !claims.is_empty())
    {
        let rule = "claims cannot be set for Resources at pod-level";
        errors.forbidden(here.child("claims"), rule);
    }
    for (field, amounts) in [("limits", &whole.limits), ("requests", &whole.requests)] {
        for name in amounts.iter().flat_map(BTreeMap::keys) {
            if !is_pooled(name) {
                errors.not_supported(here.child(field).key(name), name, &POOLED);
            }
        }
    }
    let before = errors.len();
    let unclaimed = ResourceRequirements {
        claims: None,
        ..whole.clone()
    };
    resources::validate(&unclaimed, spec, &here, errors);
    if errors.len() > before {
        return;
    }
    // The containers' requests must fit within the pod's.
    let requests = parsed(whole.requests.as_ref());
    for (name, sum) in of_containers(spec, Side::Requests) {
        if let Some(asked) = requests.get(&name).filter(|&&asked| asked < sum) {
            let rule =
                format!("must be greater than or equal to aggregate container requests of {sum}");
            errors.invalid(here.child("requests").key(&name), asked.to_string(), rule);
        }
    }
    let limits = parsed(whole.limits.as_ref());
    let init = spec.init_containers.as_deref().unwrap_or_default();
    for (field, containers) in [("containers", &*spec.containers), ("initContainers", init)] {
        for (index, container) in containers.iter().enumerate() {
            let own = container.resources.as_ref();
            for (name, limit) in parsed(own.and_then(|own| own.limits.as_ref())) {
                let Some(most) = limits.get(&name).filter(|&&most| limit > most) else {
                    continue;
                };
                let path = path.child(field).index(index).child("resources");
                let rule = format!("must be less than or equal to pod limits of {most}");
                errors.invalid(path.child("limits").key(&name), limit.to_string(), rule);
            }
        }
    }
}

/// A pod with its own user namespace cannot share other host namespaces (KEP-127).
fn validate_users(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    if spec.host_users != Some(false) {
        return;
    }
    for (field, shared) in [
        ("hostNetwork", spec.host_network),
        ("hostPID", spec.host_pid),
        ("hostIPC", spec.host_ipc),
    ] {
        if shared == Some(true) {
            errors.forbidden(path.child(field), "when `hostUsers` is false");
        }
    }
}
