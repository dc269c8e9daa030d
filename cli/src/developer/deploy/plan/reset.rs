//! The merge patch that brings an existing Deployment to its manifest. No I/O.
//!
//! Server-side apply would keep what another field manager wrote, such as the variables that a rollback restored.

use euston_api::canary::ROLLOUT_CHECK;
use euston_api::labels::{CONFIG_CHANGED_AT, RESTART_ON_CONFIG_CHANGE};
use euston_api::release::RELEASE;
use euston_api::scaling::{
    REPLICAS_MAX, REPLICAS_MIN, REQUESTS_PER_POD, SANDBOX_REQUESTS, SCALE_TO_ZERO,
};
use euston_data::names::{APPLICATION_ANNOTATION, LOCAL_ANNOTATION, SHARED_ANNOTATION};
use euston_release::commands::{RELEASE_COMMAND, STARTED};
use euston_spin::{PREFIX_ANNOTATION, SCOPE_ANNOTATION};
use serde_json::{Map, Value, json};

use crate::developer::deploy::cluster::json::items;

/// Annotations of the Deployment that every deployment resets, and those that only `euston.toml` sets.
const FLAG_ANNOTATIONS: [&str; 3] = [SCALE_TO_ZERO, SCOPE_ANNOTATION, STARTED];
const FILE_ANNOTATIONS: [&str; 5] = [
    REPLICAS_MIN,
    REPLICAS_MAX,
    REQUESTS_PER_POD,
    RESTART_ON_CONFIG_CHANGE,
    ROLLOUT_CHECK,
];
/// The pods' annotations and the container's fields that flags set.
const POD_ANNOTATIONS: [&str; 7] = [
    RELEASE,
    RELEASE_COMMAND,
    APPLICATION_ANNOTATION,
    LOCAL_ANNOTATION,
    SHARED_ANNOTATION,
    PREFIX_ANNOTATION,
    SANDBOX_REQUESTS,
];
const CONTAINER_FIELDS: [&str; 6] = ["command", "args", "env", "envFrom", "ports", "volumeMounts"];
/// These record a restart. Removing one would replace the pods again.
pub(crate) const RESTARTS: [&str; 2] = ["kubectl.kubernetes.io/restartedAt", CONFIG_CHANGED_AT];

/// With `has_file`, a Deployment's whole spec is replaced. Without, fields for which there is no flag stay.
pub(crate) fn patch(wanted: &Value, live: &Value, has_file: bool) -> Value {
    let mut patch = wanted.clone();
    let of_file = FILE_ANNOTATIONS.iter().filter(|_| has_file);
    for key in FLAG_ANNOTATIONS.iter().chain(of_file) {
        unset_annotation(&mut patch, live, key);
    }
    let (spec, live) = (&mut patch["spec"], &live["spec"]);
    if has_file {
        let mut live = live.clone();
        remove(&mut live, &["paused"]);
        remove(&mut live["template"]["metadata"]["annotations"], &RESTARTS);
        unset_others(spec, &live);
    } else {
        unset_others(&mut spec["strategy"], &live["strategy"]);
        for key in POD_ANNOTATIONS {
            unset_annotation(&mut spec["template"], &live["template"], key);
        }
        keep_other_fields(&mut spec["template"]["spec"], &live["template"]["spec"]);
    }
    patch
}

/// The patch that gives a Deployment its `previous` scaling again, after the release in `written` has failed. `None` if that release did not change it.
pub(crate) fn scaling(previous: &Value, written: &Value) -> Option<Value> {
    let annotation = |object: &Value, key: &str| object["metadata"]["annotations"][key].clone();
    let keys = [SCALE_TO_ZERO, REPLICAS_MIN, REPLICAS_MAX, REQUESTS_PER_POD].into_iter();
    let changed = keys.filter(|key| annotation(previous, key) != annotation(written, key));
    let changed = Map::from_iter(changed.map(|key| (key.to_owned(), annotation(previous, key))));
    // An idle application is woken for the rollout.
    let replicas = Some(&previous["spec"]["replicas"])
        .filter(|count| **count != 0 && **count != written["spec"]["replicas"]);
    let is_changed = !previous.is_null() && (replicas.is_some() || !changed.is_empty());
    let spec = replicas.map_or(json!({}), |count| json!({"replicas": count}));
    is_changed.then(|| json!({"kind": "Deployment", "metadata": {"name": previous["metadata"]["name"], "annotations": changed}, "spec": spec}))
}

fn unset_annotation(patch: &mut Value, live: &Value, key: &str) {
    let has = |object: &Value| object["metadata"]["annotations"][key].is_string();
    if has(live) && !has(patch) {
        patch["metadata"]["annotations"][key] = Value::Null;
    }
}

/// Adds a null for each field that only `live` has. The API server then applies its defaults again.
fn unset_others(patch: &mut Value, live: &Value) {
    if let (Some(patch), Some(live)) = (patch.as_object_mut(), live.as_object()) {
        for (key, value) in live {
            unset_others(patch.entry(key).or_insert(Value::Null), value);
        }
    }
}

fn remove(object: &mut Value, keys: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

/// A merge patch replaces lists whole, so this adds other containers, their volumes, and the container's other fields.
fn keep_other_fields(pod: &mut Value, live: &Value) {
    let wanted = pod["containers"][0].take();
    let (own, others): (Vec<_>, Vec<_>) =
        (items(&live["containers"]).iter()).partition(|one| one["name"] == wanted["name"]);
    let mut container = own.first().map_or(json!({}), |own| (*own).clone());
    remove(&mut container, &CONTAINER_FIELDS);
    // The probe of a command with --port.
    if container["readinessProbe"]["tcpSocket"].is_object() {
        remove(&mut container, &["readinessProbe"]);
    }
    for (key, value) in wanted.as_object().into_iter().flatten() {
        container[key] = value.clone();
    }
    let users = others.iter().copied().chain(items(&live["initContainers"]));
    let mounts = Vec::from_iter(users.flat_map(|one| items(&one["volumeMounts"])));
    let mut volumes = items(&pod["volumes"]).to_vec();
    for volume in items(&live["volumes"]) {
        let is_same = |other: &Value| other["name"] == volume["name"];
        if mounts.iter().copied().any(is_same) && !volumes.iter().any(is_same) {
            volumes.push(volume.clone());
        }
    }
    pod["volumes"] = json!((!volumes.is_empty()).then_some(volumes));
    pod["containers"] = [&container].into_iter().chain(others).cloned().collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patched(has_file: bool) -> Value {
        let wanted = json!({"kind": "Deployment", "metadata": {"name": "a"}, "spec": {
            "strategy": {"rollingUpdate": {}},
            "template": {"metadata": {"annotations": {}}, "spec": {"containers": [{"name": "a", "image": "new"}]}},
        }});
        let live = json!({
            "metadata": {"annotations": {SCALE_TO_ZERO: "9s", REPLICAS_MAX: "3", "note": "x"}},
            "spec": {"paused": true, "strategy": {"type": "Recreate"}, "template": {
                "metadata": {"annotations": {SANDBOX_REQUESTS: "8", CONFIG_CHANGED_AT: "t", "note": "x"}},
                "spec": {
                    "nodeName": "n",
                    "volumes": [{"name": "own"}, {"name": "other"}],
                    "containers": [
                        {"name": "b", "volumeMounts": [{"name": "other"}]},
                        {"name": "a", "image": "old", "env": [], "resources": {}, "volumeMounts": [{"name": "own"}]},
                    ],
                },
            }},
        });
        patch(&wanted, &live, has_file)
    }

    #[test]
    fn without_a_file_only_what_flags_set_is_replaced() {
        let patch = patched(false);
        assert_eq!(
            patch["metadata"]["annotations"],
            json!({SCALE_TO_ZERO: null})
        );
        let template = json!({
            "metadata": {"annotations": {SANDBOX_REQUESTS: null}},
            "spec": {"volumes": [{"name": "other"}], "containers": [
                {"name": "a", "image": "new", "resources": {}}, {"name": "b", "volumeMounts": [{"name": "other"}]},
            ]},
        });
        assert_eq!(patch["spec"]["template"], template);
    }

    #[test]
    fn with_a_file_the_whole_spec_is_replaced() {
        let patch = patched(true);
        let annotations = json!({SCALE_TO_ZERO: null, REPLICAS_MAX: null});
        assert_eq!(patch["metadata"]["annotations"], annotations);
        let spec = json!({"strategy": {"rollingUpdate": {}, "type": null}, "template": {
            "metadata": {"annotations": {SANDBOX_REQUESTS: null, "note": null}},
            "spec": {"nodeName": null, "volumes": null, "containers": [{"name": "a", "image": "new"}]},
        }});
        assert_eq!(patch["spec"], spec);
    }
}
