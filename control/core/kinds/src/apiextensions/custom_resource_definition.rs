//! CustomResourceDefinition: a user-defined kind. Its logic is in the crate `euston-custom`.

use euston_api::field::{ErrorList, Path};
use euston_api::time::whole_seconds;
use euston_custom::definition;
use euston_model::strategy::{Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1 as admission;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionStatus, ServiceReference,
};
use serde_json::Value;

use crate::admissionregistration::webhook::{validate_service, validate_url};

/// Converts the Service of a conversion webhook to the type that admission webhooks use.
pub fn service_reference(service: &ServiceReference) -> admission::ServiceReference {
    admission::ServiceReference {
        name: service.name.clone(),
        namespace: service.namespace.clone(),
        path: service.path.clone(),
        port: service.port,
    }
}

/// The rules of CustomResourceDefinitions.
pub struct CustomResourceDefinitionStrategy;

impl Strategy for CustomResourceDefinitionStrategy {
    type Object = CustomResourceDefinition;

    fn takes_any_finalizer(&self) -> bool {
        true
    }

    fn default(&self, object: &mut CustomResourceDefinition) {
        definition::default(&mut object.spec);
    }

    fn prepare_for_create(&self, object: &mut CustomResourceDefinition) {
        object.status = Some(CustomResourceDefinitionStatus::default());
        definition::note_storage_version(object);
    }

    fn validate(&self, object: &CustomResourceDefinition) -> ErrorList {
        let mut errors = definition::validate_without_schemas(object);
        let conversion = object.spec.conversion.as_ref();
        let webhook = conversion.and_then(|c| c.webhook.as_ref());
        if let Some(config) = webhook.and_then(|w| w.client_config.as_ref()) {
            let path = Path::new("spec").child("conversion").child("webhook");
            let path = path.child("clientConfig");
            match (&config.url, &config.service) {
                (Some(url), None) => validate_url(url, &path.child("url"), &mut errors),
                (None, Some(service)) => {
                    let service = service_reference(service);
                    validate_service(&service, &path.child("service"), &mut errors);
                }
                _ => {}
            }
        }
        errors
    }

    fn validate_create(&self, object: &CustomResourceDefinition) -> ErrorList {
        let mut errors = definition::validate_schemas(object, None);
        errors.extend(definition::validate_costs(object, None));
        errors
    }

    fn warnings(&self, object: &CustomResourceDefinition) -> Vec<String> {
        definition::warnings(object)
    }

    fn prepare_for_update(
        &self,
        new: &mut CustomResourceDefinition,
        old: &CustomResourceDefinition,
    ) {
        new.status = old.status.clone();
        definition::note_storage_version(new);
    }

    fn validate_update(
        &self,
        new: &CustomResourceDefinition,
        old: &CustomResourceDefinition,
    ) -> ErrorList {
        definition::validate_update(new, old)
    }

    fn prepare_for_status_update(
        &self,
        new: &mut CustomResourceDefinition,
        old: &CustomResourceDefinition,
    ) {
        new.spec = old.spec.clone();
    }

    fn validate_status_update(
        &self,
        new: &CustomResourceDefinition,
        _old: &CustomResourceDefinition,
    ) -> ErrorList {
        definition::validate_status_update(new)
    }

    fn bumps_generation(
        &self,
        new: &CustomResourceDefinition,
        old: &CustomResourceDefinition,
    ) -> bool {
        new.spec != old.spec
    }

    fn has_generation(&self) -> bool {
        true
    }

    fn mark_terminating(&self, object: &mut CustomResourceDefinition) {
        let now = object.metadata.deletion_timestamp.clone();
        let now = now.unwrap_or_else(|| whole_seconds(Timestamp::UNIX_EPOCH));
        definition::mark_terminating(object, &now);
    }

    fn columns(&self) -> &'static [Column] {
        const COLUMNS: &[Column] = &[
            NAME,
            Column {
                name: "Created At",
                kind: "date",
                format: "",
                description: "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.",
                priority: 0,
            },
        ];
        COLUMNS
    }

    fn row(&self, object: &CustomResourceDefinition, _now: Timestamp) -> Vec<Value> {
        let created = object.metadata.creation_timestamp.as_ref();
        vec![
            crate::common::cells::name(&object.metadata),
            created.map(|time| time.0.to_string()).into(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{check_create, check_update, created};

    fn shirts() -> Value {
        json!({
            "metadata": { "name": "shirts.example.org" },
            "spec": {
                "group": "example.org", "scope": "Namespaced",
                "names": { "plural": "shirts", "kind": "Shirt" },
                "versions": [{ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": { "type": "object" } } }],
            },
        })
    }

    #[test]
    fn a_definition_gets_its_defaults_and_notes_what_it_stores() {
        let object = created(&CustomResourceDefinitionStrategy, &shirts());
        let names = &object.spec.names;
        assert_eq!(names.singular.as_deref(), Some("shirt"));
        assert_eq!(names.list_kind.as_deref(), Some("ShirtList"));
        assert_eq!(object.spec.conversion.unwrap().strategy, "None");
        let status = object.status.unwrap();
        assert_eq!(status.stored_versions, Some(vec!["v1".to_owned()]));
    }

    #[test]
    fn a_rule_with_a_type_error_is_rejected_unless_it_is_stored() {
        let strategy = &CustomResourceDefinitionStrategy;
        let mut wrong = shirts();
        let schema = &mut wrong["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        schema["x-kubernetes-validations"] = json!([{ "rule": "self.kind + 1 > 0" }]);
        let error = "spec.versions[0].schema.openAPIV3Schema.x-kubernetes-validations[0].rule: Invalid value";
        check_create(strategy, &wrong, &[error]);
        check_update(strategy, &shirts(), &wrong, &[error]);
        check_update(strategy, &wrong, &wrong, &[]);
    }

    #[test]
    fn definitions_are_checked_when_they_come_and_when_they_change() {
        check_create(&CustomResourceDefinitionStrategy, &shirts(), &[]);
        let mut renamed = shirts();
        renamed["spec"]["names"]["plural"] = "trousers".into();
        check_update(
            &CustomResourceDefinitionStrategy,
            &shirts(),
            &renamed,
            &[
                "metadata.name: Invalid value",
                "spec.names.plural: Invalid value: \"trousers\": field is immutable",
            ],
        );
    }

    #[test]
    fn a_definition_that_is_deleted_waits_for_its_objects() {
        let mut object = created(&CustomResourceDefinitionStrategy, &shirts());
        object.metadata.deletion_timestamp = Some(whole_seconds(Timestamp::UNIX_EPOCH));
        CustomResourceDefinitionStrategy.mark_terminating(&mut object);
        assert_eq!(
            object.metadata.finalizers,
            Some(vec![definition::FINALIZER.to_owned()])
        );
        assert!(definition::is_true(&object, definition::TERMINATING));
    }
}
