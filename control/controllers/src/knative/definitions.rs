//! The built-in CustomResourceDefinitions of Knative Serving.
//!
//! They match Knative's in what clients see: names, short names, categories, columns and defaults.
//! Applying Knative's own definitions replaces them.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::ApiResource;
use serde_json::{Value, json};

use super::domain::{CLAIMS_GROUP, DomainSpec};
use super::kinds::{AppSpec, ConfigurationSpec, Object, RevisionSpec, RouteSpec, Spec};
use crate::builtin::MANAGED_BY;

/// All definitions.
///
/// # Errors
/// Only if the JSON in this file is invalid, which a test rules out.
pub(crate) fn all() -> Result<Vec<CustomResourceDefinition>, serde_json::Error> {
    let template = json!({"template": template()});
    let with_traffic = json!({"template": template["template"], "traffic": traffic(true)});
    let latest = [
        column("LatestCreated", ".status.latestCreatedRevisionName"),
        column("LatestReady", ".status.latestReadyRevisionName"),
    ];
    let url = column("URL", ".status.url");
    let app_columns: Vec<_> = [url.clone()].into_iter().chain(latest.clone()).collect();
    let revision_columns = vec![
        column(
            "Config Name",
            ".metadata.labels['serving\\.knative\\.dev/configuration']",
        ),
        column(
            "Generation",
            ".metadata.labels['serving\\.knative\\.dev/configurationGeneration']",
        ),
    ];
    let replicas = vec![
        number("Actual Replicas", ".status.actualReplicas"),
        number("Desired Replicas", ".status.desiredReplicas"),
    ];
    [
        definition::<AppSpec>(&["kservice", "ksvc"], with_traffic, app_columns, Vec::new()),
        definition::<ConfigurationSpec>(&["config", "cfg"], template, latest.to_vec(), Vec::new()),
        definition::<RevisionSpec>(&["rev"], revision_fields(), revision_columns, replicas),
        definition::<RouteSpec>(
            &["rt"],
            json!({"traffic": traffic(false)}),
            vec![url.clone()],
            Vec::new(),
        ),
        definition::<DomainSpec>(&["dm"], domain(), vec![url], Vec::new()),
        claims(),
    ]
    .iter()
    .map(euston_json::from_value)
    .collect()
}

pub(crate) fn column(name: &str, path: &str) -> Value {
    json!({"name": name, "type": "string", "jsonPath": path})
}

pub(crate) fn number(name: &str, path: &str) -> Value {
    json!({"name": name, "type": "integer", "jsonPath": path})
}

fn definition<S: Spec>(
    short: &[&str],
    spec: Value,
    before: Vec<Value>,
    after: Vec<Value>,
) -> Value {
    let mut spec = json!({"type": "object", "properties": spec});
    if S::IS_OPEN {
        // This key may only be `true` or absent.
        spec["x-kubernetes-preserve-unknown-fields"] = true.into();
    }
    let resource = ApiResource::erase::<Object<S>>(&());
    with_conditions(&resource, short, &spec, before, after)
}

/// A namespaced Knative kind with a status. The columns of its `Ready` condition are between `before` and `after`.
pub(crate) fn with_conditions(
    resource: &ApiResource,
    short: &[&str],
    spec: &Value,
    before: Vec<Value>,
    after: Vec<Value>,
) -> Value {
    let ApiResource {
        group,
        version,
        kind,
        plural,
        ..
    } = resource;
    let category = group.split('.').next().unwrap_or_default();
    let ready = |name: &str, part: &str| {
        column(
            name,
            &format!(".status.conditions[?(@.type=='Ready')].{part}"),
        )
    };
    let middle = [ready("Ready", "status"), ready("Reason", "reason")];
    let columns: Vec<_> = before.into_iter().chain(middle).chain(after).collect();
    let open = "x-kubernetes-preserve-unknown-fields";
    json!({
        "metadata": {
            "name": format!("{plural}.{group}"),
            "labels": {"app.kubernetes.io/name": format!("knative-{category}"), (MANAGED_BY): "euston"},
        },
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {
                "kind": kind,
                "plural": plural,
                "singular": kind.to_lowercase(),
                "shortNames": short,
                "categories": ["all", "knative", category],
            },
            "versions": [{
                "name": version,
                "served": true,
                "storage": true,
                "subresources": {"status": {}},
                "additionalPrinterColumns": columns,
                "schema": {"openAPIV3Schema": {
                    "type": "object",
                    "properties": {
                        "apiVersion": {"type": "string"},
                        "kind": {"type": "string"},
                        "metadata": {"type": "object"},
                        "spec": spec,
                        "status": {"type": "object", (open): true, "properties": {"conditions": conditions()}},
                    },
                }},
            }],
        },
    })
}

/// The specification requires these fields in the OpenAPI document.
fn conditions() -> Value {
    let text = json!({"type": "string"});
    json!({"type": "array", "items": {"type": "object", "properties": {
        "type": text, "status": text, "reason": text, "message": text, "severity": text, "lastTransitionTime": text,
    }}})
}

/// Admission validates the fields of the pod, and applies the defaults and limits of `config-defaults`.
fn revision_fields() -> Value {
    // Catch a common mistake early, with its field path: unquoted numbers and booleans.
    let texts = json!({"type": "array", "items": {"type": "string"}});
    let variable = json!({
        "type": "object", "x-kubernetes-preserve-unknown-fields": true,
        "required": ["name"], "properties": {"name": {"type": "string"}, "value": {"type": "string"}},
    });
    let container = json!({
        "type": "object", "x-kubernetes-preserve-unknown-fields": true,
        "required": ["image"], "properties": {
            "image": {"type": "string", "minLength": 1},
            "command": texts, "args": texts, "env": {"type": "array", "items": variable},
        },
    });
    json!({
        "containerConcurrency": {
            "type": "integer", "format": "int64",
            "description": "Maximum concurrent requests per pod; 0 for no limit.",
        },
        "timeoutSeconds": {
            "type": "integer", "format": "int64",
            "description": "Request timeout in seconds.",
        },
        "responseStartTimeoutSeconds": {
            "type": "integer", "format": "int64", "description": "Seconds until the response must start.",
        },
        "idleTimeoutSeconds": {
            "type": "integer", "format": "int64", "description": "Maximum seconds between two parts of a response.",
        },
        "containers": {"type": "array", "minItems": 1, "items": container},
    })
}

fn template() -> Value {
    json!({
        "type": "object",
        "description": "Template of the next revision.",
        "required": ["spec"],
        "properties": {
            "metadata": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            "spec": {
                "type": "object", "x-kubernetes-preserve-unknown-fields": true,
                "required": ["containers"], "properties": revision_fields(),
            },
        },
    })
}

/// The schema of a DomainMapping's spec.
fn domain() -> Value {
    let text = json!({"type": "string"});
    json!({
        "ref": {
            "type": "object", "required": ["kind", "name"],
            "description": "The application that the domain routes to.",
            "properties": {
                "apiVersion": text, "group": text, "kind": text, "name": text, "namespace": text, "address": text,
            },
        },
        "tls": {
            "type": "object", "required": ["secretName"], "properties": {"secretName": text},
            "description": "The Secret with the domain's certificate.",
        },
    })
}

/// The ClusterDomainClaim definition, which is cluster-scoped and in another group.
fn claims() -> Value {
    let namespace = json!({"type": "string", "minLength": 1});
    let spec = json!({"type": "object", "required": ["namespace"], "properties": {"namespace": namespace}});
    json!({
        "metadata": {
            "name": format!("clusterdomainclaims.{CLAIMS_GROUP}"),
            "labels": {"app.kubernetes.io/name": "knative-serving", (MANAGED_BY): "euston"},
        },
        "spec": {
            "group": CLAIMS_GROUP,
            "scope": "Cluster",
            "names": {
                "kind": "ClusterDomainClaim",
                "plural": "clusterdomainclaims",
                "singular": "clusterdomainclaim",
                "shortNames": ["cdc"],
                "categories": ["knative-internal", "networking"],
            },
            "versions": [{
                "name": "v1alpha1",
                "served": true,
                "storage": true,
                "additionalPrinterColumns": [column("Namespace", ".spec.namespace")],
                "schema": {"openAPIV3Schema": {
                    "type": "object",
                    "properties": {
                        "apiVersion": {"type": "string"},
                        "kind": {"type": "string"},
                        "metadata": {"type": "object"},
                        "spec": spec,
                    },
                }},
            }],
        },
    })
}

fn traffic(of_service: bool) -> Value {
    let whole = json!([{"latestRevision": true, "percent": 100}]);
    let mut traffic = json!({
        "type": "array", "maxItems": 100,
        "description": "How traffic is split between revisions.",
        "x-kubernetes-validations": [{
            "rule": "size(self) == 0 || self.map(one, has(one.percent) ? one.percent : 0).sum() == 100",
            "message": "the percentages have to sum up to 100",
        }],
        "items": {"type": "object", "properties": {
            "tag": {"type": "string", "maxLength": 63, "pattern": "^[a-z]([-a-z0-9]*[a-z0-9])?$"},
            "revisionName": {"type": "string", "maxLength": 63},
            "configurationName": {"type": "string", "maxLength": 63},
            "latestRevision": {"type": "boolean"},
            "percent": {"type": "integer", "format": "int64", "minimum": 0, "maximum": 100},
            "url": {"type": "string"},
        }},
    });
    if of_service {
        traffic["default"] = whole;
    }
    traffic
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_can_be_read() {
        let names: Vec<_> = all()
            .unwrap()
            .into_iter()
            .filter_map(|one| one.metadata.name)
            .collect();
        assert_eq!(
            names,
            [
                "services.serving.knative.dev",
                "configurations.serving.knative.dev",
                "revisions.serving.knative.dev",
                "routes.serving.knative.dev",
                "domainmappings.serving.knative.dev",
                "clusterdomainclaims.networking.internal.knative.dev",
            ]
        );
    }
}
