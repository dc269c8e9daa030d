//! ResourceClaimTemplate: the template for a separate claim per pod.

use euston_api::field::{ErrorList, Path};
use euston_api::metadata;
use euston_model::strategy::{AGE, Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::ResourceClaimTemplate;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::devices::{default_claim, validate_claim};
use crate::common::cells;

/// The rules of ResourceClaimTemplates.
pub struct ResourceClaimTemplateStrategy;

impl Strategy for ResourceClaimTemplateStrategy {
    type Object = ResourceClaimTemplate;

    fn default(&self, template: &mut ResourceClaimTemplate) {
        if let Some(spec) = template.spec.as_mut().and_then(|s| s.spec.as_mut()) {
            default_claim(spec);
        }
    }

    fn validate(&self, template: &ResourceClaimTemplate) -> ErrorList {
        let mut errors = ErrorList::new();
        let Some(spec) = &template.spec else {
            return errors;
        };
        let path = Path::new("spec");
        if let Some(meta) = &spec.metadata {
            let path = path.child("metadata");
            metadata::validate_labels(meta.labels.as_ref(), &path.child("labels"), &mut errors);
            let annotations = meta.annotations.as_ref();
            metadata::validate_annotations(annotations, &path.child("annotations"), &mut errors);
        }
        if let Some(claim) = &spec.spec {
            validate_claim(claim, &path.child("spec"), &mut errors);
        }
        errors
    }

    fn validate_create(&self, template: &ResourceClaimTemplate) -> ErrorList {
        let mut errors = ErrorList::new();
        let meta = template.spec.as_ref().and_then(|s| s.metadata.as_ref());
        if let Some(meta) = meta {
            let path = Path::new("spec").child("metadata");
            for field in fields_of_claims(meta) {
                errors.forbidden(path.child(field), "cannot be set");
            }
        }
        errors
    }

    fn validate_update(
        &self,
        new: &ResourceClaimTemplate,
        old: &ResourceClaimTemplate,
    ) -> ErrorList {
        let mut errors = ErrorList::new();
        errors.immutable(Path::new("spec"), &new.spec, &old.spec);
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const COLUMNS: &[Column] = &[NAME, AGE];
        COLUMNS
    }

    fn row(&self, template: &ResourceClaimTemplate, now: Timestamp) -> Vec<Value> {
        vec![
            cells::name(&template.metadata),
            cells::age(&template.metadata, now),
        ]
    }
}

/// The metadata fields that are set in a template but belong to each claim: all except labels and
/// annotations.
fn fields_of_claims(meta: &ObjectMeta) -> impl Iterator<Item = &'static str> {
    let text = |value: &Option<String>| value.as_deref().is_some_and(|text| !text.is_empty());
    [
        ("name", text(&meta.name)),
        ("generateName", text(&meta.generate_name)),
        ("namespace", text(&meta.namespace)),
        ("selfLink", text(&meta.self_link)),
        ("uid", text(&meta.uid)),
        ("resourceVersion", text(&meta.resource_version)),
        (
            "generation",
            meta.generation.is_some_and(|given| given != 0),
        ),
        ("creationTimestamp", meta.creation_timestamp.is_some()),
        ("deletionTimestamp", meta.deletion_timestamp.is_some()),
        (
            "deletionGracePeriodSeconds",
            meta.deletion_grace_period_seconds.is_some(),
        ),
        ("ownerReferences", meta.owner_references.is_some()),
        ("finalizers", meta.finalizers.is_some()),
        ("managedFields", meta.managed_fields.is_some()),
    ]
    .into_iter()
    .filter_map(|(field, is_set)| is_set.then_some(field))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{check_create, check_row, check_update};

    #[test]
    fn a_template_is_checked_like_a_claim() {
        let template = |name: &str| {
            json!({"metadata": {"name": "t"}, "spec": {
                "metadata": {"labels": {"a": "b"}},
                "spec": {"devices": {"requests": [{"name": name, "exactly": {"deviceClassName": "g"}}]}},
            }})
        };
        check_create(&ResourceClaimTemplateStrategy, &template("a"), &[]);
        check_create(
            &ResourceClaimTemplateStrategy,
            &template("A"),
            &["spec.spec.devices.requests[0].name: Invalid value: \"A\""],
        );
        check_create(
            &ResourceClaimTemplateStrategy,
            &json!({"spec": {"metadata": {"labels": {"a b": ""}}}}),
            &["spec.metadata.labels: Invalid value: \"a b\""],
        );
        let with = |field: &str, value: Value| json!({"spec": {"metadata": {field: value}}});
        for (field, value) in [
            ("annotations", json!({"a": "b"})),
            ("name", json!("")),
            ("generation", json!(0)),
            ("creationTimestamp", json!(null)),
        ] {
            check_create(&ResourceClaimTemplateStrategy, &with(field, value), &[]);
        }
        for (field, value) in [
            ("name", json!("a")),
            ("namespace", json!("a")),
            ("generation", json!(1)),
            ("creationTimestamp", json!("2026-01-01T00:00:00Z")),
            ("finalizers", json!(["a/b"])),
            ("managedFields", json!([])),
        ] {
            let refused = format!("spec.metadata.{field}: Forbidden: cannot be set");
            check_create(
                &ResourceClaimTemplateStrategy,
                &with(field, value),
                &[&refused],
            );
        }
        check_update(
            &ResourceClaimTemplateStrategy,
            &template("a"),
            &template("b"),
            &["spec: Invalid value: {"],
        );
        check_row(
            &ResourceClaimTemplateStrategy,
            &template("a"),
            0,
            &[("Name", "t")],
        );
    }
}
