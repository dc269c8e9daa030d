//! Rewrites a body so that the Rust types decode it as Kubernetes' Go types do.
//!
//! - Go omits empty lists, maps and non-pointer zeros of optional fields. A client that sends `nodeSelector: {}` or
//!   `hostNetwork: false` reads an object without it, so sending it again is no change. Empty structs (`emptyDir: {}`,
//!   `podSelector: {}`) have a meaning, and stay.
//! - Null in a list or map is the zero value of the element type. Templates write it for unset values.
//! - Base64 may contain line breaks, and quantities may have surrounding white space.

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use serde_json::{Value, json};

use crate::schema::{FieldRef, Scalar, Shape, TypeId, types};

/// Go ignores the unused bits of the last symbol.
const GO_BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    PAD.with_decode_allow_trailing_bits(true),
);

/// The normalized body.
///
/// # Errors
/// If it is not JSON.
pub(crate) fn normalize(json: &[u8], of: TypeId) -> serde_json::Result<Vec<u8>> {
    let mut value = serde_json::from_slice(json)?;
    rewrite(&mut value, Shape::Struct(of));
    serde_json::to_vec(&value)
}

fn rewrite(value: &mut Value, shape: Shape) {
    let element = |value: &mut Value, shape| match value {
        Value::Null => *value = zero(shape),
        _ => rewrite(value, shape),
    };
    match (value, shape) {
        (Value::Object(object), Shape::Struct(of)) => object.retain(|name, value| {
            let Some(field) = types().get(of).field(name) else {
                return true;
            };
            if is_type_meta(of, field) {
                return !(value.is_null() || value == "");
            }
            rewrite(value, field.shape());
            !(omits_empty(field) && is_empty(value, field.shape()))
        }),
        (Value::Object(map), Shape::Map(inner)) => {
            for value in map.values_mut() {
                element(value, inner.shape());
            }
        }
        (Value::Array(items), Shape::List(inner)) => {
            for item in items {
                element(item, inner.shape());
            }
        }
        (Value::String(text), Shape::Scalar(scalar)) => {
            if let Some(canonical) = respelled(text, scalar) {
                *text = canonical;
            }
        }
        _ => {}
    }
}

/// The JSON of Go's zero value. It is null for types that hold any JSON.
pub(crate) fn zero(shape: Shape) -> Value {
    match shape {
        Shape::Struct(_) | Shape::Map(_) => json!({}),
        Shape::List(_) => json!([]),
        Shape::Scalar(scalar) => match scalar {
            Scalar::String | Scalar::Bytes => json!(""),
            Scalar::Bool => json!(false),
            Scalar::Int32 | Scalar::Int64 | Scalar::Double | Scalar::IntOrString => json!(0),
            Scalar::Quantity => json!("0"),
            Scalar::Time | Scalar::MicroTime => json!("0001-01-01T00:00:00Z"),
            Scalar::Raw | Scalar::Fields | Scalar::Any => Value::Null,
        },
    }
}

/// The strict spelling of a text that only Go accepts; `None` if it needs no change or is invalid.
pub(crate) fn respelled(text: &str, scalar: Scalar) -> Option<String> {
    match scalar {
        Scalar::Quantity if text.trim() != text => Some(text.trim().to_owned()),
        Scalar::Bytes => {
            let last = &text.as_bytes()[text.len().saturating_sub(4)..];
            let one_line = !text.contains('\n') && !text.contains('\r');
            if one_line && STANDARD.decode(last).is_ok() {
                return None;
            }
            let bytes = GO_BASE64.decode(text.replace(['\r', '\n'], "")).ok()?;
            Some(STANDARD.encode(bytes))
        }
        _ => None,
    }
}

/// Whether the field is the `apiVersion` or `kind` of an object, rather than of a reference to one.
pub(crate) fn is_type_meta(of: TypeId, field: FieldRef) -> bool {
    matches!(field.name(), "apiVersion" | "kind") && types().get(of).field("metadata").is_some()
}

/// Whether an empty value of this field is the same as none.
pub(crate) fn omits_empty(field: FieldRef) -> bool {
    match field.shape() {
        // An empty list clears the field managers.
        Shape::List(_) | Shape::Map(_) => !field.required() && field.name() != "managedFields",
        _ => field.lean(),
    }
}

fn is_empty(value: &Value, shape: Shape) -> bool {
    match (value, shape) {
        (Value::Array(items), Shape::List(_)) => items.is_empty(),
        (Value::Object(map), Shape::Map(_)) => map.is_empty(),
        (Value::Bool(set), Shape::Scalar(Scalar::Bool)) => !set,
        (Value::Number(number), Shape::Scalar(Scalar::Int32 | Scalar::Int64)) => {
            number.as_i64() == Some(0)
        }
        (Value::String(text), Shape::Scalar(Scalar::String | Scalar::Bytes)) => text.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::StatefulSet;
    use k8s_openapi::api::core::v1::{Node, Pod, Secret};
    use k8s_openapi::api::policy::v1::PodDisruptionBudget;
    use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;

    use super::*;
    use crate::decode::decode;
    use crate::scan::scan;

    fn check(kind: (&str, &str), body: &str, expect: &str) {
        let of = types().lookup_gvk(kind.0, "v1", kind.1).unwrap();
        let scanned = scan(body.as_bytes(), Some(of)).unwrap();
        let lean = normalize(body.as_bytes(), of).unwrap();
        let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        let lean = parse(std::str::from_utf8(&lean).unwrap());
        assert_eq!(lean, parse(expect), "{body}");
        assert_eq!(scanned.irregular, lean != parse(body), "{body}");
    }

    #[test]
    fn empty_lists_and_maps_are_absent_and_empty_objects_stay() {
        let pod = ("", "Pod");
        check(pod, r#"{"spec":{"nodeSelector":{}}}"#, r#"{"spec":{}}"#);
        check(pod, r#"{"spec":{"tolerations":[ ]}}"#, r#"{"spec":{}}"#);
        check(
            pod,
            r#"{"metadata":{"labels":{},"finalizers":[]}}"#,
            r#"{"metadata":{}}"#,
        );
        check(
            pod,
            r#"{"spec":{"containers":[{"name":"a","args":[],"resources":{"limits":{}}}]}}"#,
            r#"{"spec":{"containers":[{"name":"a","resources":{}}]}}"#,
        );
        // The list is not empty, though what is in it is.
        let item = r#"{"spec":{"imagePullSecrets":[{}]}}"#;
        check(pod, item, item);
        let structs = r#"{"spec":{"volumes":[{"name":"a","emptyDir":{}}],"securityContext":{}}}"#;
        check(pod, structs, structs);
        // Required: its emptiness is an error to report.
        let required = r#"{"spec":{"containers":[]}}"#;
        check(pod, required, required);
        // Values of a map are what a user wrote.
        let values = r#"{"data":{"a":"","b":"[]"}}"#;
        check(("", "ConfigMap"), values, values);
        check(("", "ConfigMap"), r#"{"data":{}}"#, "{}");
        // Unknown fields and wrong types are for others to report.
        let unknown =
            r#"{"spec":{"nodeSelectr":{},"hostname":[],"nodeSelector":[],"tolerations":{}}}"#;
        check(pod, unknown, unknown);
        check(
            ("networking.k8s.io", "NetworkPolicy"),
            r#"{"spec":{"podSelector":{"matchLabels":{}},"ingress":[{"from":[{"podSelector":{}}]}],"egress":[]}}"#,
            r#"{"spec":{"podSelector":{},"ingress":[{"from":[{"podSelector":{}}]}]}}"#,
        );
        check(
            ("", "PersistentVolumeClaim"),
            r#"{"spec":{"accessModes":null,"selector":{}}}"#,
            r#"{"spec":{"accessModes":null,"selector":{}}}"#,
        );
    }

    #[test]
    fn zeros_are_absent_where_go_cannot_tell_them_from_nothing() {
        let pod = ("", "Pod");
        check(
            pod,
            r#"{"spec":{"hostNetwork":false,"hostname":"","priority":0,"enableServiceLinks":false}}"#,
            r#"{"spec":{"priority":0,"enableServiceLinks":false}}"#,
        );
        check(
            pod,
            r#"{"spec":{"containers":[{"name":"","tty":false,"ports":[{"hostPort":0,"containerPort":0}]}]}}"#,
            r#"{"spec":{"containers":[{"name":"","ports":[{"containerPort":0}]}]}}"#,
        );
        // Its name is that of a type within.
        check(
            pod,
            r#"{"spec":{"containers":[{"env":[{"valueFrom":{"secretKeyRef":{"name":"","key":""}}}]}]}}"#,
            r#"{"spec":{"containers":[{"env":[{"valueFrom":{"secretKeyRef":{"key":""}}}]}]}}"#,
        );
        let others =
            r#"{"spec":{"hostNetwork":0,"hostname":false,"subdomain":"a","hostPID":true}}"#;
        check(pod, others, others);
        // What a status counts stays.
        let deployment = ("apps", "Deployment");
        check(
            deployment,
            r#"{"spec":{"replicas":0,"paused":false,"minReadySeconds":0},"status":{"readyReplicas":0}}"#,
            r#"{"spec":{"replicas":0},"status":{"readyReplicas":0}}"#,
        );
        // An empty class differs from an unset one.
        let claim = ("", "PersistentVolumeClaim");
        check(
            claim,
            r#"{"spec":{"storageClassName":"","volumeName":""}}"#,
            r#"{"spec":{"storageClassName":""}}"#,
        );
    }

    #[test]
    fn nulls_and_lenient_spellings_are_read_as_in_go() {
        let (pod, secret) = (("", "Pod"), ("", "Secret"));
        for (kind, body, expect) in [
            (
                secret,
                r#"{"stringData":{"a":null}}"#,
                r#"{"stringData":{"a":""}}"#,
            ),
            (
                secret,
                r#"{"data":{"a":"aG\r\nk=\n"}}"#,
                r#"{"data":{"a":"aGk="}}"#,
            ),
            (
                secret,
                r#"{"data":{"a":"aGl="}}"#,
                r#"{"data":{"a":"aGk="}}"#,
            ),
            (secret, r#"{"data":{"a":"aGk"}}"#, r#"{"data":{"a":"aGk"}}"#),
            (secret, r#"{"kind":null}"#, "{}"),
            (secret, r#"{"apiVersion":""}"#, "{}"),
            (
                pod,
                r#"{"spec":{"overhead":{"cpu":null}}}"#,
                r#"{"spec":{"overhead":{"cpu":"0"}}}"#,
            ),
            (
                pod,
                r#"{"spec":{"overhead":{"cpu":" 1 "}}}"#,
                r#"{"spec":{"overhead":{"cpu":"1"}}}"#,
            ),
            (
                pod,
                r#"{"spec":{"imagePullSecrets":[null]}}"#,
                r#"{"spec":{"imagePullSecrets":[{}]}}"#,
            ),
        ] {
            check(kind, body, expect);
        }
    }

    /// Every value of this shape that has one null in it, down to `depth`.
    fn with_a_null(shape: Shape, depth: usize) -> Vec<Value> {
        let below = |shape| with_a_null(shape, depth - 1).into_iter();
        let mut values = vec![Value::Null];
        match shape {
            _ if depth == 0 => {}
            Shape::Scalar(_) => {}
            Shape::List(inner) => values.extend(below(inner.shape()).map(|v| json!([v]))),
            Shape::Map(inner) => values.extend(below(inner.shape()).map(|v| json!({"a": v}))),
            Shape::Struct(of) => {
                for field in types().get(of).fields() {
                    values.extend(below(field.shape()).map(|v| json!({field.name(): v})));
                }
            }
        }
        values
    }

    #[test]
    fn null_is_accepted_at_every_place_of_a_type() {
        fn check<T: k8s_openapi::Resource + serde::de::DeserializeOwned>(depth: usize) {
            let of = types().lookup_gvk(T::GROUP, T::VERSION, T::KIND);
            for body in &with_a_null(Shape::Struct(of.unwrap()), depth)[1..] {
                let decoded = decode::<T>(body.to_string().as_bytes(), of);
                // The Rust types have no zero for these. Kubernetes rejects them in validation.
                let exempt =
                    |e: &str| e.contains("lastTransitionTime") || e.contains("dependencies");
                let error = decoded.err().filter(|e| !exempt(e));
                assert_eq!(error, None, "{body}");
            }
        }
        check::<Pod>(16);
        check::<StatefulSet>(16);
        check::<Secret>(16);
        check::<Node>(16);
        check::<PodDisruptionBudget>(16);
        check::<CustomResourceDefinition>(8);
    }
}
