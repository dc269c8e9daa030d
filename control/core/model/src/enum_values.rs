//! The allowed values of enumerated string fields, for OpenAPI and validation.
//!
//! `enum_values.txt` has a line of values in print order, followed by the fields that take them. The fields are those
//! that Kubernetes 1.34 lists as enumerations in its OpenAPI documents. The values are those that our validation
//! accepts; an integration test compares the two.

use serde_json::{Map, Value};

const TEXT: &str = include_str!("enum_values.txt");

/// Adds the allowed values to the fields of `schemas`, which are keyed by type name.
pub fn add(schemas: &mut Map<String, Value>) {
    for (name, field, values) in rows() {
        let schema = schemas.get_mut(name);
        let fields = schema.and_then(|of| of.get_mut("properties"));
        if let Some(of) = fields.and_then(|fields| fields.get_mut(field)) {
            limit(of, values);
        }
    }
}

/// The allowed values of `field` in the type `name`; empty if it is not an enumeration.
pub fn of(name: &str, field: &str) -> Vec<&'static str> {
    rows()
        .find(|row| (row.0, row.1) == (name, field))
        .map(|row| row.2.split('|').collect())
        .unwrap_or_default()
}

/// Type, field, and values with `|` between them.
fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let mut values = "";
    TEXT.lines().filter_map(move |line| {
        let Some(row) = line.strip_prefix(' ') else {
            values = line;
            return None;
        };
        let (name, field) = row.split_once(' ')?;
        Some((name, field, values))
    })
}

/// In a list or a map, each item is limited.
fn limit(schema: &mut Value, values: &str) {
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    for word in ["items", "additionalProperties"] {
        if let Some(item) = schema.get_mut(word) {
            return limit(item, values);
        }
    }
    schema.insert("enum".into(), values.split('|').collect());
}
