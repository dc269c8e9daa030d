//! Schemas that kube-apiserver 1.34 accepts, and schemas that earlier releases stored.

use serde_json::{Value, json};

use super::*;
use crate::schema::schema_of;

fn with_root(root: Value) -> CustomResourceDefinition {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": root}});
    let definition = json!({"metadata": {"name": "as.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "as", "kind": "A"}, "versions": [version],
    }});
    serde_json::from_value(definition).unwrap()
}

fn root(spec: Value) -> Value {
    json!({"type": "object", "properties": {"spec": spec}})
}

#[test]
fn schemas_that_kubernetes_accepts_are_accepted() {
    let specs = [
        json!({"type": "boolean", "x-kubernetes-preserve-unknown-fields": true}),
        json!({"type": "string", "nullable": true, "x-kubernetes-preserve-unknown-fields": true}),
        json!({"type": "string", "pattern": r"^[\w-.]{1,63}$"}),
        json!({"type": "string", "minLength": -1}),
        json!({"type": "integer", "multipleOf": 0}),
        json!({"type": "string", "anyOf": [{"type": "integer"}, {"type": "string"}]}),
        json!({"type": "object", "items": []}),
        json!({"type": "object", "oneOf": [{"additionalProperties": false}]}),
        json!({"type": "object", "additionalProperties": {"type": "string", "default": 1}}),
        json!({"type": "object", "maxProperties": 0, "default": {}, "properties": {"a": {"type": "integer", "default": 1}}}),
        json!({"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "array", "items": {"type": "string"}}}),
        json!({"type": "string", "x-kubernetes-validations": [
            {"rule": "true", "message": "a block scalar\n"},
            {"rule": "true", "message": "", "messageExpression": "", "fieldPath": ""},
        ]}),
    ];
    let roots = [
        json!({"x-kubernetes-preserve-unknown-fields": true}),
        json!({"type": "object", "default": {}}),
    ];
    let rejected: Vec<String> = (specs.map(root).into_iter().chain(roots))
        .filter(|root| !validate(&with_root(root.clone())).is_empty())
        .map(|root| root.to_string())
        .collect();
    assert!(rejected.is_empty(), "{rejected:#?}");
}

#[test]
fn a_stored_pattern_or_rule_that_is_now_rejected_still_applies_and_blocks_no_update() {
    let spec = json!({"type": "string", "maxLength": 9, "pattern": r"^\u00e9", "x-kubernetes-validations": [
        {"rule": "self.size() in [2, 'two'] && self.matches('(?x) a $')"},
    ]});
    let stored = with_root(root(spec.clone()));
    assert_eq!(validate(&stored).len(), 2);

    let schema = schema_of(root(spec.clone()));
    for (text, expect) in [("éa", (0, 0)), ("ea", (1, 0)), ("éb", (0, 1))] {
        let object = json!({"spec": text});
        let errors = (
            schema.validate(&object, None),
            schema.evaluate(&object, None),
        );
        assert_eq!((errors.0.len(), errors.1.len()), expect, "{text}");
    }

    for (added, expect) in [("self != ''", 0), ("self + 1 > 0", 1)] {
        let mut spec = spec.clone();
        let rules = spec["x-kubernetes-validations"].as_array_mut().unwrap();
        rules.insert(0, json!({"rule": added}));
        let errors = validate_update(&with_root(root(spec)), &stored);
        assert_eq!(errors.len(), expect, "{added}");
    }
}

#[test]
fn a_column_path_that_cannot_be_evaluated_gets_a_warning() {
    let mut definition = with_root(root(json!({"type": "string"})));
    let columns =
        [".spec", ".spec..a"].map(|path| json!({"name": "A", "type": "string", "jsonPath": path}));
    definition.spec.versions[0].additional_printer_columns =
        serde_json::from_value(json!(columns)).unwrap();
    assert_eq!(validate(&definition).iter().next(), None);
    let warnings = warnings(&definition);
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].contains("additionalPrinterColumns[1]"));
}
