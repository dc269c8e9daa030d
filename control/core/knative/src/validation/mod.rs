//! Validation of the kinds beyond their schemas. The caller applies Kubernetes' own rules to the pod's spec.

mod pod;
#[cfg(test)]
mod tests;
mod traffic;

use euston_api::field::{ErrorList, Path};
use euston_api::labels::POD_TEMPLATE_HASH;
use euston_api::metadata::{validate_annotations, validate_labels};
use euston_api::names::dns1035_label;
use euston_api::scaling::{REPLICAS_MAX, REPLICAS_MIN, REQUESTS_PER_POD, SCALE_TO_ZERO};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::Value;

use crate::names::{DISABLE_TLS, NO_GC, PROGRESS_DEADLINE, ROLLOUT_DURATION, labels};
use crate::scaling::{self, Metric, Scaling};
use crate::settings::{Settings, rollout_duration};
use crate::template::{REQUEST_TIMEOUT, RevisionSpec, Template, read_progress_deadline};
use crate::values::{Reader, Report};

/// Labels that the controllers set on a revision or its pods.
const RESERVED_LABELS: [&str; 6] = [
    labels::SERVICE,
    labels::CONFIGURATION,
    labels::GENERATION,
    labels::REVISION,
    labels::REVISION_UID,
    POD_TEMPLATE_HASH,
];
/// Prefixes of the annotations that Knative and its tools write only as a record.
const RECORDS: [&str; 6] = [
    "client.knative.dev/",
    "function.knative.dev/",
    "serving.knative.dev/creator",
    "serving.knative.dev/lastModifier",
    "serving.knative.dev/routes",
    "serving.knative.dev/routingStateModified",
];

/// Validates an object of the group by itself.
pub fn validate(object: &Value, settings: &Settings) -> Report {
    let mut report = Report::default();
    let kind = object["kind"].as_str().unwrap_or_default();
    let meta = ObjectMeta::deserialize(&object["metadata"]).unwrap_or_default();
    let name = meta.name.as_deref().unwrap_or_default();
    let path = Path::new("metadata");
    if kind == "Revision" {
        let spec = RevisionSpec::deserialize(&object["spec"]).unwrap_or_default();
        revision_annotations(&meta, &spec, &path, settings, &mut report);
        return report;
    }
    if kind != "DomainMapping" {
        let problems = dns1035_label(name);
        report
            .errors
            .invalid_each(&path.child("name"), name, problems);
    }
    let annotations = path.child("annotations");
    for key in meta.annotations.iter().flat_map(|all| all.keys()) {
        if key.starts_with(scaling::PREFIX) {
            let detail = "autoscaling annotations belong in spec.template.metadata.annotations";
            report.errors.forbidden(annotations.key(key), detail);
        } else if key == labels::VISIBILITY && !meta.labels.iter().any(|all| all.contains_key(key))
        {
            report
                .errors
                .forbidden(annotations.key(key), "it restricts access only as a label");
        }
    }
    if matches!(kind, "Service" | "Route") {
        let mut keys = Reader::new(meta.annotations.as_ref(), "", annotations.clone());
        keys.parse(
            ROLLOUT_DURATION,
            "a duration of at least 0s",
            rollout_duration,
        );
        report.extend(keys.report);
        let mut keys = Reader::new(meta.labels.as_ref(), "", path.child("labels"));
        let is_valid = |value: &str| ["", "cluster-local"].contains(&value).then_some(());
        keys.parse(labels::VISIBILITY, "cluster-local", is_valid);
        report.extend(keys.report);
        unused_annotations(
            &meta,
            &[ROLLOUT_DURATION, DISABLE_TLS],
            &annotations,
            &mut report,
        );
        traffic::validate(&object["spec"]["traffic"], kind, name, &mut report.errors);
    } else {
        let used = (kind == "DomainMapping").then_some(DISABLE_TLS);
        unused_annotations(&meta, used.as_slice(), &annotations, &mut report);
    }
    if matches!(kind, "Service" | "Configuration") {
        template(&object["spec"]["template"], name, settings, &mut report);
    }
    report
}

/// Validates the change from `old` to `new`.
pub fn validate_update(new: &Value, old: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    if new["kind"] == "Revision" {
        if new["spec"] != old["spec"] {
            let detail =
                "a Revision is immutable; change the template of its Service or Configuration";
            errors.forbidden(Path::new("spec"), detail);
        }
        let [new, old] = [new, old].map(|object| &object["metadata"]["labels"]);
        for label in RESERVED_LABELS {
            let path = Path::new("metadata.labels").key(label);
            errors.immutable(path, &new[label], &old[label]);
        }
        return errors;
    }
    let [new, old] = [new, old].map(|object| &object["spec"]["template"]);
    if let Some(name) = new["metadata"]["name"].as_str().filter(|n| !n.is_empty())
        && old["metadata"]["name"] == name
        && new != old
    {
        let detail = "a changed template needs a new revision name";
        errors.invalid(Path::new("spec.template.metadata.name"), name, detail);
    }
    errors
}

fn template(json: &Value, parent: &str, settings: &Settings, report: &mut Report) {
    let path = Path::new("spec.template");
    if json.is_null() {
        return report.errors.required(path, "");
    }
    let Template { metadata, spec } = match Template::deserialize(json) {
        Ok(template) => template,
        Err(error) => return report.errors.broken(path, error.to_string()),
    };
    pod::validate(&spec, &path.child("spec"), settings, &mut report.errors);

    let path = path.child("metadata");
    for (field, value) in json["metadata"].as_object().into_iter().flatten() {
        if !value.is_null() && !["name", "labels", "annotations"].contains(&field.as_str()) {
            let reason = "a revision takes only its name, labels and annotations from the template";
            report.no_effect(&path.child(field), reason);
        }
    }
    let errors = &mut report.errors;
    if let Some(name) = metadata.name.as_deref().filter(|name| !name.is_empty()) {
        errors.invalid_each(&path.child("name"), name, dns1035_label(name));
        if !name.starts_with(&format!("{parent}-")) {
            let detail = format!("must begin with \"{parent}-\"");
            errors.invalid(path.child("name"), name, detail);
        }
    }
    validate_annotations(
        metadata.annotations.as_ref(),
        &path.child("annotations"),
        errors,
    );
    validate_labels(metadata.labels.as_ref(), &path.child("labels"), errors);
    for key in metadata.labels.iter().flat_map(|all| all.keys()) {
        let path = path.child("labels").key(key);
        if RESERVED_LABELS.contains(&key.as_str()) {
            report
                .errors
                .forbidden(path, "the controllers set this label");
        } else if key == labels::VISIBILITY {
            report.no_effect(&path, "set it on the Service or Route");
        }
    }
    revision_annotations(&metadata, &spec, &path, settings, report);
}

fn revision_annotations(
    meta: &ObjectMeta,
    spec: &RevisionSpec,
    path: &Path,
    settings: &Settings,
    report: &mut Report,
) {
    let (annotations, path) = (meta.annotations.as_ref(), path.child("annotations"));
    let concurrency = spec.container_concurrency;
    let (scaling, found) = Scaling::read(annotations, concurrency, settings, path.clone());
    report.extend(found);
    if scaling.metric == Metric::Cpu && !spec.requests_cpu() {
        let warning = "a container has no CPU request, so the target is a percentage of one core";
        report.warnings.push(format!("{path}: {warning}"));
    }
    let mut keys = Reader::new(annotations, "", path.clone());
    read_progress_deadline(&mut keys);
    keys.ignore(REQUEST_TIMEOUT, "set timeoutSeconds");
    for key in [SCALE_TO_ZERO, REPLICAS_MIN, REPLICAS_MAX, REQUESTS_PER_POD] {
        keys.ignore(key, "use the autoscaling.knative.dev annotations");
    }
    report.extend(keys.report);
    unused_annotations(meta, &[NO_GC, PROGRESS_DEADLINE], &path, report);
}

/// Warns of Knative's annotations other than `used` and those for autoscaling.
fn unused_annotations(meta: &ObjectMeta, used: &[&str], path: &Path, report: &mut Report) {
    for key in meta.annotations.iter().flat_map(|all| all.keys()) {
        let mut known = RECORDS.iter().chain([&scaling::PREFIX]);
        if key.contains(".knative.dev/")
            && !used.contains(&key.as_str())
            && !known.any(|prefix| key.starts_with(prefix))
        {
            report.no_effect(
                &path.key(key),
                "Euston does not support this annotation here",
            );
        }
    }
}
