//! The values that the OpenAPI documents list for a field are those that its validation accepts.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use euston_tests::control_plane::ControlPlane;
use euston_tests::samples::sample;
use serde_json::{Value, json};

use crate::every_kind::{every_kind, path};
use crate::raw::{self, RawResponse};

/// A value that no field accepts.
const WRONG: &str = "Wrong";

/// Objects are merged, anything else is replaced.
fn merge(into: &mut Value, more: &Value) {
    match (into, more) {
        (Value::Object(into), Value::Object(more)) => {
            for (name, value) in more {
                merge(into.entry(name.clone()).or_insert(Value::Null), value);
            }
        }
        (into, more) => *into = more.clone(),
    }
}

fn container(more: &Value) -> Value {
    let mut container = json!({ "name": "main", "image": "hello:v1" });
    merge(&mut container, more);
    json!({ "spec": { "containers": [container], "hostUsers": false, "os": { "name": "linux" } } })
}

fn volume(name: &str, source: &Value) -> Value {
    json!({ "spec": { "volumes": [{ "name": "v", name: source }] } })
}

fn spread(more: &Value) -> Value {
    let mut one =
        json!({ "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule" });
    merge(&mut one, more);
    json!({ "spec": { "topologySpreadConstraints": [one] } })
}

fn webhook(more: &Value) -> Value {
    let mut hook = sample("MutatingWebhookConfiguration", "hook")["webhooks"][0].clone();
    merge(&mut hook, more);
    json!({ "webhooks": [hook] })
}

/// Kinds, and what is merged into their samples.
fn cases() -> Vec<(&'static str, Value)> {
    let spec = |field: &str| json!({ "spec": { field: WRONG } });
    let specs = |field: &str| json!({ "spec": { field: [WRONG] } });
    let affinity = json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{ "matchExpressions": [{ "key": "a", "operator": WRONG }] }],
    } } });
    let failure = |action: &str, operator: &str| {
        let codes = json!({ "operator": operator, "values": [1] });
        json!({ "spec": { "backoffLimitPerIndex": 1, "completionMode": "Indexed", "completions": 1,
            "podFailurePolicy": { "rules": [{ "action": action, "onExitCodes": codes }] } } })
    };
    let scope = |name: &str, operator: &str| {
        json!({ "spec": { "hard": { "pods": "1" }, "scopeSelector": { "matchExpressions": [
            { "scopeName": name, "operator": operator },
        ] } } })
    };
    let exactly =
        json!({ "deviceClassName": "gpu", "tolerations": [{ "key": "a", "operator": WRONG }] });
    vec![
        ("Pod", spec("restartPolicy")),
        ("Pod", spec("dnsPolicy")),
        ("Pod", container(&json!({ "imagePullPolicy": WRONG }))),
        (
            "Pod",
            container(&json!({ "terminationMessagePolicy": WRONG })),
        ),
        (
            "Pod",
            container(&json!({ "ports": [{ "containerPort": 80, "protocol": WRONG }] })),
        ),
        (
            "Pod",
            container(&json!({ "livenessProbe": { "httpGet": { "port": 80, "scheme": WRONG } } })),
        ),
        (
            "Pod",
            container(&json!({ "lifecycle": { "stopSignal": WRONG } })),
        ),
        (
            "Pod",
            container(&json!({ "securityContext": { "procMount": WRONG } })),
        ),
        (
            "Pod",
            container(&json!({ "securityContext": { "seccompProfile": { "type": WRONG } } })),
        ),
        (
            "Pod",
            json!({ "spec": { "securityContext": { "fsGroupChangePolicy": WRONG } } }),
        ),
        (
            "Pod",
            json!({ "spec": { "securityContext": { "supplementalGroupsPolicy": WRONG } } }),
        ),
        (
            "Pod",
            volume("hostPath", &json!({ "path": "/a", "type": WRONG })),
        ),
        (
            "Pod",
            volume("image", &json!({ "reference": "a:b", "pullPolicy": WRONG })),
        ),
        ("Pod", json!({ "spec": { "affinity": affinity } })),
        (
            "Pod",
            json!({ "spec": { "tolerations": [{ "key": "a", "value": "1", "operator": WRONG }] } }),
        ),
        (
            "Pod",
            json!({ "spec": { "tolerations": [{ "key": "a", "operator": "Exists", "effect": WRONG }] } }),
        ),
        ("Pod", spread(&json!({ "whenUnsatisfiable": WRONG }))),
        ("Pod", spread(&json!({ "nodeAffinityPolicy": WRONG }))),
        ("Pod", spread(&json!({ "nodeTaintsPolicy": WRONG }))),
        (
            "Node",
            json!({ "spec": { "taints": [{ "key": "a", "effect": WRONG }] } }),
        ),
        ("Service", spec("type")),
        ("Service", spec("internalTrafficPolicy")),
        ("Service", spec("ipFamilyPolicy")),
        ("Service", specs("ipFamilies")),
        ("Service", spec("sessionAffinity")),
        (
            "Service",
            json!({ "spec": { "type": "NodePort", "externalTrafficPolicy": WRONG } }),
        ),
        ("PersistentVolume", specs("accessModes")),
        ("PersistentVolume", spec("persistentVolumeReclaimPolicy")),
        ("PersistentVolume", spec("volumeMode")),
        ("PersistentVolumeClaim", specs("accessModes")),
        ("PersistentVolumeClaim", spec("volumeMode")),
        ("ResourceQuota", scope(WRONG, "Exists")),
        ("ResourceQuota", scope("PriorityClass", WRONG)),
        (
            "Deployment",
            json!({ "spec": { "strategy": { "type": WRONG } } }),
        ),
        (
            "DaemonSet",
            json!({ "spec": { "updateStrategy": { "type": WRONG } } }),
        ),
        (
            "StatefulSet",
            json!({ "spec": { "updateStrategy": { "type": WRONG } } }),
        ),
        ("StatefulSet", spec("podManagementPolicy")),
        (
            "Job",
            json!({ "spec": { "completions": 1, "completionMode": WRONG } }),
        ),
        ("Job", spec("podReplacementPolicy")),
        ("Job", failure(WRONG, "In")),
        ("Job", failure("Count", WRONG)),
        ("CronJob", spec("concurrencyPolicy")),
        ("CertificateSigningRequest", specs("usages")),
        ("EndpointSlice", json!({ "addressType": WRONG })),
        ("NetworkPolicy", specs("policyTypes")),
        ("PodDisruptionBudget", spec("unhealthyPodEvictionPolicy")),
        ("PriorityClass", json!({ "preemptionPolicy": WRONG })),
        ("StorageClass", json!({ "reclaimPolicy": WRONG })),
        ("StorageClass", json!({ "volumeBindingMode": WRONG })),
        (
            "MutatingWebhookConfiguration",
            webhook(&json!({ "failurePolicy": WRONG })),
        ),
        (
            "MutatingWebhookConfiguration",
            webhook(&json!({ "matchPolicy": WRONG })),
        ),
        (
            "ValidatingWebhookConfiguration",
            webhook(&json!({ "sideEffects": WRONG })),
        ),
        ("ValidatingAdmissionPolicy", spec("failurePolicy")),
        (
            "ValidatingAdmissionPolicyBinding",
            specs("validationActions"),
        ),
        (
            "MutatingAdmissionPolicy",
            json!({ "spec": { "mutations": [
                { "patchType": WRONG, "jsonPatch": { "expression": "[]" } },
            ] } }),
        ),
        (
            "ResourceClaim",
            json!({ "spec": { "devices": { "requests": [{ "name": "one", "exactly": exactly }] } } }),
        ),
        (
            "DeviceTaintRule",
            json!({ "spec": { "taint": { "key": "a", "effect": WRONG } } }),
        ),
    ]
}

/// The path to the invalid value.
fn way(value: &Value) -> Option<Vec<String>> {
    let below = |(key, value): (String, &Value)| {
        let mut found = way(value)?;
        found.insert(0, key);
        Some(found)
    };
    match value {
        Value::String(text) => (text == WRONG).then(Vec::new),
        Value::Object(map) => map.iter().find_map(|(k, v)| below((k.clone(), v))),
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(i, v)| below((i.to_string(), v)))
        }
        _ => None,
    }
}

/// What the document says of the value there.
fn allowed(document: &Value, object: &Value, way: &[String]) -> Option<Vec<String>> {
    let schemas = document["components"]["schemas"].as_object()?;
    let (group, version) = match object["apiVersion"].as_str()?.split_once('/') {
        Some(parts) => parts,
        None => ("", object["apiVersion"].as_str()?),
    };
    let kind = json!([{ "group": group, "kind": object["kind"], "version": version }]);
    let is_it = |of: &&Value| of["x-kubernetes-group-version-kind"] == kind;
    let mut schema = schemas.values().find(is_it)?;
    for key in way {
        schema = match key.parse::<usize>() {
            Ok(_) => &schema["items"],
            Err(_) => &schema["properties"][key],
        };
        let reference = schema["$ref"].as_str();
        if let Some(name) = reference.or(schema["allOf"][0]["$ref"].as_str()) {
            schema = schemas.get(name.rsplit('/').next()?)?;
        }
    }
    let values = schema["enum"].as_array()?.iter();
    values.map(|v| v.as_str().map(str::to_owned)).collect()
}

/// The error message about the invalid value.
fn complaint(answer: &RawResponse) -> Option<&str> {
    let causes = answer.body["details"]["causes"].as_array()?;
    let mut messages = causes.iter().filter_map(|c| c["message"].as_str());
    messages.find(|message| message.contains(WRONG))
}

#[tokio::test]
async fn what_the_documents_allow_is_what_validation_takes() {
    let plane = ControlPlane::start().await;
    let client = &plane.client;
    let kinds = every_kind(client).await;
    let mut documents = HashMap::new();
    for (kind, patch) in cases() {
        let mut object = sample(kind, "one");
        merge(&mut object, &patch);
        let way = way(&object).unwrap_or_else(|| panic!("{patch}"));
        let pointer = format!("/{}", way.join("/"));
        let (resource, namespaced) = kinds.iter().find(|(of, _)| of.kind == kind).unwrap();
        let collection = path(resource, *namespaced, "");
        let root = match resource.group.is_empty() {
            true => "/openapi/v3/api/v1".to_owned(),
            false => format!("/openapi/v3/apis/{}", resource.api_version),
        };
        let document: &Value = match documents.entry(root) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let document = raw::get(client, new.key()).await.body;
                new.insert(document)
            }
        };
        let allowed = allowed(document, &object, &way);
        let allowed = allowed.unwrap_or_else(|| panic!("{kind}{pointer}: no values are named"));

        let url = format!("{collection}?dryRun=All");
        let refused = raw::json(client, "POST", &url, &object).await;
        let why = complaint(&refused);
        let why = why.unwrap_or_else(|| panic!("{kind}{pointer}: {refused:?}"));
        if let Some((_, known)) = why.split_once("supported values: ") {
            let known: BTreeSet<String> = known
                .split(", ")
                .map(|word| word.trim_matches('"').to_owned())
                .collect();
            assert_eq!(known, allowed.iter().cloned().collect(), "{kind}{pointer}");
        }
        for value in &allowed {
            *object.pointer_mut(&pointer).unwrap() = json!(value);
            let answer = raw::json(client, "POST", &url, &object).await;
            // Others may follow from it: an external name, for a Service of that type.
            let same = why.replace(WRONG, value);
            let refused = answer.message().contains(&same);
            assert!(!refused, "{kind}{pointer}: {value}: {answer:?}");
        }
    }
}
