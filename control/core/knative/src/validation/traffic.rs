//! The traffic targets of a Service or Route. Their schema checks the percentages and the syntax of tags.

use std::collections::BTreeSet;

use euston_api::field::{ErrorList, Path};
use euston_api::names::dns1123_subdomain;
use serde_json::Value;

use crate::names::tagged;

pub(super) fn validate(traffic: &Value, kind: &str, route: &str, errors: &mut ErrorList) {
    let path = Path::new("spec.traffic");
    let targets = traffic.as_array().map(Vec::as_slice).unwrap_or_default();
    if kind == "Route" && targets.is_empty() {
        errors.required(path.clone(), "");
    }
    let mut tags = BTreeSet::new();
    for (index, target) in targets.iter().enumerate() {
        let path = path.index(index);
        let text = |field: &str| target[field].as_str();
        for field in ["revisionName", "configurationName"] {
            if let Some(name) = text(field) {
                errors.invalid_each(&path.child(field), name, dns1123_subdomain(name));
            }
        }
        let has_revision = text("revisionName").is_some();
        let configuration = path.child("configurationName");
        match (kind, has_revision, text("configurationName").is_some()) {
            ("Service", _, true) => {
                errors.forbidden(
                    configuration,
                    "a Service routes only to its own Configuration",
                );
            }
            ("Route", true, true) => {
                errors.forbidden(configuration, "may not be set together with revisionName");
            }
            ("Route", false, false) => {
                errors.required(path.clone(), "revisionName or configurationName");
            }
            _ => {}
        }
        if target["latestRevision"].as_bool() == Some(has_revision) {
            let detail = "must be false with a revisionName, and true without one";
            errors.invalid(path.child("latestRevision"), has_revision, detail);
        }
        if text("url").is_some_and(|url| !url.is_empty()) {
            errors.forbidden(path.child("url"), "is set only in the status");
        }
        if let Some(tag) = text("tag") {
            if !tags.insert(tag) {
                errors.duplicate(path.child("tag"), tag);
            } else if !tagged(tag, route).starts_with(tag) {
                errors.invalid(path.child("tag"), tag, "is too long for a host name");
            }
        }
    }
}
