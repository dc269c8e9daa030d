//! What a body says that its typed form cannot: keys that stand twice or that its type
//! does not have, and values that are empty where Kubernetes takes empty for absent.
//!
//! Go's encoder leaves out an empty list or map of a field marked `omitempty`, which in
//! Kubernetes' types are the fields that are not required, and zeros of those that are no pointers.
//! So a client that sends `nodeSelector: {}` or `hostNetwork: false` reads an object without it, and sending it again is no
//! change, nor is what a client in Go makes of it.
//! Empty objects with fields of their own (`emptyDir: {}`, `podSelector: {}`) mean
//! something, and stay.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::schema::{FieldRef, Scalar, Shape, TypeId, types};

/// Findings past this are not listed.
pub(crate) const FINDINGS_MAX: usize = 32;

/// What a look at a body found.
pub(crate) struct Scanned {
    /// The keys that stand twice in one JSON object, by path.
    pub(crate) duplicates: Vec<String>,
    /// The keys that the body's type does not have, by path.
    pub(crate) unknown: Vec<String>,
    /// There is something for [`without_empties`] to do.
    pub(crate) empties: bool,
}

/// Looks at every value of a body once. `of` is the body's type, if the schema knows it.
///
/// # Errors
/// If it is no JSON.
pub(crate) fn scan(json: &[u8], of: Option<TypeId>) -> Result<Scanned, String> {
    let mut found = Scanned {
        duplicates: Vec::new(),
        unknown: Vec::new(),
        empties: false,
    };
    let mut de = serde_json::Deserializer::from_slice(json);
    let look = Look {
        path: &mut String::new(),
        found: &mut found,
        shape: of.map(Shape::Struct),
        optional: false,
    };
    look.deserialize(&mut de).map_err(|e| e.to_string())?;
    de.end().map_err(|e| e.to_string())?;
    Ok(found)
}

/// The same body without empty values that may as well be absent.
///
/// # Errors
/// If it is no JSON.
pub(crate) fn without_empties(json: &[u8], of: TypeId) -> serde_json::Result<Vec<u8>> {
    let mut value = serde_json::from_slice(json)?;
    prune(&mut value, Shape::Struct(of));
    serde_json::to_vec(&value)
}

fn prune(value: &mut Value, shape: Shape) {
    match (value, shape) {
        (Value::Object(object), Shape::Struct(of)) => object.retain(|name, value| {
            let Some(field) = types().get(of).field(name) else {
                return true;
            };
            prune(value, field.shape());
            !(omits_empty(field) && is_empty(value, field.shape()))
        }),
        (Value::Object(map), Shape::Map(inner)) => {
            for value in map.values_mut() {
                prune(value, inner.shape());
            }
        }
        (Value::Array(items), Shape::List(inner)) => {
            for item in items {
                prune(item, inner.shape());
            }
        }
        _ => {}
    }
}

/// True if an empty value of this field is the same as none.
fn omits_empty(field: FieldRef) -> bool {
    match field.shape() {
        // An empty list of owners says that there are to be none.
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

/// A key of an object; points into the body where it can.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Objects with so many keys or fewer, which nearly all are, are searched one by one: that is quicker than to hash them.
const FEW_KEYS: usize = 16;

/// The keys of one object so far.
#[derive(Default)]
struct Keys<'a> {
    few: Vec<Cow<'a, str>>,
    many: HashSet<Cow<'a, str>>,
}

impl<'a> Keys<'a> {
    /// False if it is there already.
    fn insert(&mut self, key: Cow<'a, str>) -> bool {
        if !self.many.is_empty() {
            return self.many.insert(key);
        }
        if self.few.contains(&key) {
            return false;
        }
        self.few.push(key);
        if self.few.len() > FEW_KEYS {
            self.many = self.few.drain(..).collect();
        }
        true
    }

    fn is_empty(&self) -> bool {
        self.few.is_empty() && self.many.is_empty()
    }
}

/// A look at one value.
struct Look<'a> {
    path: &'a mut String,
    found: &'a mut Scanned,
    /// `None` below what the schema knows.
    shape: Option<Shape>,
    /// Empty is the same as absent here.
    optional: bool,
}

impl Look<'_> {
    /// Notes a scalar; `empty` is where it would be a zero.
    fn scalar(self, empty: &[Scalar]) {
        let is = |shape: Shape| matches!(shape, Shape::Scalar(of) if empty.contains(&of));
        self.found.empties |= self.optional && self.shape.is_some_and(is);
    }
}

impl<'de> DeserializeSeed<'de> for Look<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Look<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E>(self, set: bool) -> Result<(), E> {
        if !set {
            self.scalar(&[Scalar::Bool]);
        }
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        if number == 0 {
            self.scalar(&[Scalar::Int32, Scalar::Int64]);
        }
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        if text.is_empty() {
            self.scalar(&[Scalar::String, Scalar::Bytes]);
        }
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let (shape, optional) = match self.shape {
            Some(Shape::List(inner)) => (Some(inner.shape()), self.optional),
            _ => (None, false),
        };
        let length = self.path.len();
        let mut index = 0usize;
        loop {
            use fmt::Write;
            // Writing to a String cannot fail.
            let _ = write!(self.path, "[{index}]");
            let more = seq.next_element_seed(Look {
                path: &mut *self.path,
                found: &mut *self.found,
                shape,
                optional: false,
            })?;
            self.path.truncate(length);
            if more.is_none() {
                self.found.empties |= optional && index == 0;
                return Ok(());
            }
            index += 1;
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let length = self.path.len();
        let mut seen = Keys::default();
        while let Some(Key(key)) = map.next_key()? {
            let mut known = true;
            let (shape, optional) = match self.shape {
                Some(Shape::Struct(of)) => match types().get(of).field(&key) {
                    Some(field) => (Some(field.shape()), omits_empty(field)),
                    None => {
                        known = false;
                        (None, false)
                    }
                },
                Some(Shape::Map(inner)) => (Some(inner.shape()), false),
                _ => (None, false),
            };
            if !self.path.is_empty() {
                self.path.push('.');
            }
            self.path.push_str(&key);
            if !known && self.found.unknown.len() < FINDINGS_MAX {
                let unknown = format!("unknown field {:?}", self.path);
                self.found.unknown.push(unknown);
            }
            if !seen.insert(key) && self.found.duplicates.len() < FINDINGS_MAX {
                let duplicate = format!("duplicate field {:?}", self.path);
                self.found.duplicates.push(duplicate);
            }
            map.next_value_seed(Look {
                path: &mut *self.path,
                found: &mut *self.found,
                shape,
                optional,
            })?;
            self.path.truncate(length);
        }
        let map = matches!(self.shape, Some(Shape::Map(_)));
        self.found.empties |= self.optional && map && seen.is_empty();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(kind: (&str, &str), body: &str, expect: &str) {
        let of = types().lookup_gvk(kind.0, "v1", kind.1).unwrap();
        let scanned = scan(body.as_bytes(), Some(of)).unwrap();
        let lean = without_empties(body.as_bytes(), of).unwrap();
        let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        let lean = parse(std::str::from_utf8(&lean).unwrap());
        assert_eq!(lean, parse(expect), "{body}");
        assert_eq!(scanned.empties, lean != parse(body), "{body}");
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
        // An empty class is a wish of its own.
        let claim = ("", "PersistentVolumeClaim");
        check(
            claim,
            r#"{"spec":{"storageClassName":"","volumeName":""}}"#,
            r#"{"spec":{"storageClassName":""}}"#,
        );
    }

    #[test]
    fn a_key_that_stands_twice_is_found_among_few_and_many() {
        for count in [1, FEW_KEYS - 1, FEW_KEYS, FEW_KEYS + 1, 100] {
            let keys: Vec<String> = (0..count).map(|n| format!("\"k{n}\":0")).collect();
            let keys = keys.join(",");
            for (twice, expect) in [("new", 0), ("k0", 1), ("\\u006b0", 1)] {
                let body = format!("{{{keys},\"{twice}\":1}}");
                let found = scan(body.as_bytes(), None).unwrap().duplicates;
                assert_eq!(found.len(), expect, "{count} {twice}: {found:?}");
            }
        }
    }

    #[test]
    fn what_the_schema_does_not_know_stays_as_it_is() {
        let json = br#"{"spec":{"a":[],"b":{}}}"#;
        assert!(!scan(json, None).unwrap().empties);
    }
}
