use serde_json::{Value, json};

use super::thing;
use crate::{InitialFieldSetCache, Managed, Manager, Operation, compare_objects};

const NOW: &str = "2026-01-01T00:00:00Z";

/// The managed fields of a new object, computed without the cache.
fn compared(json: &[u8], but: Option<&str>, manager: Manager<'_>) -> Option<Vec<u8>> {
    let mut diff = compare_objects(&thing(), None, json).unwrap();
    if let Some(but) = but {
        diff.changed.remove_field(but);
    }
    let mut managed = Managed::default();
    managed.update(diff, manager, NOW);
    (!managed.is_empty()).then(|| managed.to_json())
}

#[test]
fn a_creation_is_owned_as_a_comparison_with_nothing_says() {
    let long: Vec<String> = (0..50).map(|n| format!("argument-{n}")).collect();
    let items =
        json!([{"name": "a\"b", "value": 1, "tags": ["x", "y"]}, {"name": "c", "inner": {"p": 1}}]);
    let specs = [
        json!({}),
        json!({"replicas": 1, "labels": {"a": "b"}, "tags": ["x"]}),
        json!({"args": long, "items": items, "struct": {"deep": {"c": 1}}, "any": {"new\n": [1]}}),
        json!({"args": long, "items": items, "struct": {"deep": {"d": 1}}}),
        json!(null),
    ];
    let beginnings = InitialFieldSetCache::default();
    for (name, subresource) in [("kubectl-create", ""), ("a\\b", "scale")] {
        // First seen, then cached, then read from the cache.
        for _ in 0..3 {
            for spec in &specs {
                let meta =
                    json!({"name": "t", "uid": "u", "labels": {"l": "1"}, "finalizers": ["f"]});
                let whole = json!({"apiVersion": "v1", "kind": "Thing", "metadata": meta, "spec": spec,
                    "status": {"phase": "x"}});
                for object in [
                    whole,
                    json!({"metadata": {"name": "t"}}),
                    json!({"spec": spec}),
                ] {
                    check(&beginnings, &object, name, subresource);
                }
            }
        }
    }
    let manager = manager("m", "");
    let broken = beginnings.owners(&thing(), b"[]", None, &manager, NOW);
    assert!(broken.is_err());
}

fn manager<'a>(name: &'a str, subresource: &'a str) -> Manager<'a> {
    Manager {
        name: name.into(),
        operation: Operation::Update,
        api_version: "example.com/v1".into(),
        subresource: subresource.into(),
    }
}

fn check(beginnings: &InitialFieldSetCache, object: &Value, name: &str, subresource: &str) {
    let json = object.to_string();
    for but in [None, Some("status")] {
        let manager = manager(name, subresource);
        let got = beginnings.owners(&thing(), json.as_bytes(), but, &manager, NOW);
        let expect = compared(json.as_bytes(), but, manager);
        let text = |json: Option<Vec<u8>>| json.map(|json| String::from_utf8(json).unwrap());
        assert_eq!(text(got.unwrap()), text(expect), "{json}");
    }
}

#[test]
fn what_is_remembered_is_bounded_and_never_mixed_up() {
    let beginnings = InitialFieldSetCache::default();
    let filler = "x".repeat(400);
    for _ in 0..2 {
        for n in 0..100 {
            let key = format!("k{n}");
            let labels = json!({"spec": {"labels": {(key): filler}}});
            check(&beginnings, &labels, "m", "");
            check(&beginnings, &labels, "m", "");
        }
    }
}
