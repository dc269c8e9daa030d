//! Resolves the parameter objects that a policy binding refers to.

use std::sync::Arc;

use euston_api::selector::LabelSelector;
use k8s_openapi::api::admissionregistration::v1::{ParamKind, ParamRef};
use serde_json::Value;

use crate::resources::table::{ServedResource, Table};
use crate::storage::{Entry, ObjectKey};

/// The parameters of a binding, for an object in `namespace`. Without a `paramKind` or `paramRef`,
/// the policy is evaluated once with null.
///
/// # Errors
/// Kubernetes' message if they cannot be resolved.
pub fn params(
    table: &Table,
    kind: Option<&ParamKind>,
    wanted: Option<&ParamRef>,
    namespace: Option<&str>,
) -> Result<Vec<Value>, String> {
    let (Some(kind), Some(wanted)) = (kind, wanted) else {
        return Ok(vec![Value::Null]);
    };
    let row = row_of(table, kind).ok_or_else(|| {
        let part = |text: &Option<String>| text.clone().unwrap_or_default();
        let (version, kind) = (part(&kind.api_version), part(&kind.kind));
        format!("failed to find resource referenced by paramKind: '{version}, Kind={kind}'")
    })?;
    let namespace = if row.kind.names.namespaced {
        let own = wanted.namespace.as_deref().filter(|n| !n.is_empty());
        let found = own.or(namespace).filter(|n| !n.is_empty());
        Some(found.ok_or(
            "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources",
        )?)
    } else {
        None
    };
    let found: Vec<Arc<Entry>> = match (&wanted.name, &wanted.selector) {
        (Some(name), _) if !name.is_empty() => {
            let key = ObjectKey::new(namespace, name);
            row.cache.get(&key).into_iter().collect()
        }
        (_, Some(selector)) => {
            let selector =
                LabelSelector::from_api(Some(selector)).map_err(|error| error.to_string())?;
            let all = match namespace {
                Some(namespace) => row.cache.within(namespace),
                None => row.cache.snapshot().values().cloned().collect(),
            };
            all.into_iter()
                .filter(|entry| selector.matches(&entry.attrs(&row.kind).labels))
                .collect()
        }
        _ => Vec::new(),
    };
    if found.is_empty() && wanted.parameter_not_found_action.as_deref() != Some("Allow") {
        return Err(
            "no params found for policy binding with `Deny` parameterNotFoundAction".to_owned(),
        );
    }
    found
        .iter()
        .map(|entry| serde_json::from_slice(&entry.json()).map_err(|e| e.to_string()))
        .collect()
}

fn row_of(table: &Table, kind: &ParamKind) -> Option<ServedResource> {
    let wanted = (kind.api_version.as_deref()?, kind.kind.as_deref()?);
    let rows = table.now();
    let mut found = rows.iter().filter(|row| {
        let names = &row.kind.names;
        (names.api_version().as_str(), names.kind.as_str()) == wanted && row.kind.is_stored()
    });
    found.next().cloned()
}
