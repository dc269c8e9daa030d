//! Runtime values, and their conversion from JSON.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use euston_api::quantity::Quantity;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value as Json;

use super::list::List;
use super::{RESERVED, escape};
use crate::pattern::Pattern;
use crate::schema::{self, ListType, Schema, Type};

/// A value.
#[derive(Debug, Clone)]
pub(super) enum Value {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Arc<str>),
    Bytes(Arc<[u8]>),
    /// A string literal that is used as a regular expression.
    Pattern(Arc<PatternLiteral>),
    List(Arc<List>),
    Map(Arc<BTreeMap<Key, Value>>),
    /// The fields of an object with properties, by their escaped names.
    Object(Arc<BTreeMap<Key, Value>>),
    Timestamp(Timestamp),
    Duration(SignedDuration),
    Type(Arc<str>),
    Optional(Option<Arc<Value>>),
    Quantity(Quantity),
    Ip(IpAddr),
    Cidr(ipnet::IpNet),
    Url(Arc<crate::url::Url>),
    Semver([u64; 3], Arc<str>),
    /// A named format (`format.dns1123Label()`).
    Format(&'static str),
    /// A partly built authorization check.
    Asking(Arc<super::library::Asking>),
    /// An authorization decision, with the reason for a denial.
    Decision(bool, Arc<str>),
}

/// A regular expression that is compiled at its first use, for all evaluations.
#[derive(Debug)]
pub(super) struct PatternLiteral {
    pub(super) source: Arc<str>,
    compiled: OnceLock<Result<Arc<Pattern>, String>>,
}

impl PatternLiteral {
    pub(super) fn new(source: Arc<str>) -> Self {
        let compiled = OnceLock::new();
        PatternLiteral { source, compiled }
    }

    pub(super) fn compiled(&self) -> Result<Arc<Pattern>, String> {
        let compile = || Pattern::stored(&self.source).map(Arc::new);
        self.compiled.get_or_init(compile).clone()
    }
}

/// A map key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Bool(bool),
    /// A signed or unsigned integer. Equal numbers are the same key, whatever their type.
    Number(i128),
    String(Arc<str>),
}

impl Key {
    pub(super) fn of(value: &Value) -> Option<Key> {
        Some(match value {
            Value::Bool(is) => Key::Bool(*is),
            Value::Int(n) => Key::Number((*n).into()),
            Value::Uint(n) => Key::Number((*n).into()),
            Value::Double(n) if n.fract() == 0.0 && n.abs() < 1e18 => Key::Number(*n as i128),
            Value::String(text) => Key::String(text.clone()),
            _ => return None,
        })
    }

    pub(super) fn value(&self) -> Value {
        match self {
            Key::Bool(is) => Value::Bool(*is),
            Key::Number(n) => match i64::try_from(*n) {
                Ok(n) => Value::Int(n),
                Err(_) => Value::Uint(u64::try_from(*n).unwrap_or_default()),
            },
            Key::String(text) => Value::String(text.clone()),
        }
    }
}

impl Value {
    pub(super) fn text(text: impl Into<Arc<str>>) -> Value {
        Value::String(text.into())
    }

    pub(super) fn list(items: Vec<Value>) -> Value {
        Value::List(Arc::new(List::new(items, ListType::Atomic)))
    }

    /// The value at a key of a map or an object. In an object, a null field is absent, and a reserved word needs no
    /// escape.
    pub(super) fn get(&self, key: &Key) -> Option<&Value> {
        let found = match (self, key) {
            (Value::Map(entries), _) => return entries.get(key),
            (Value::Object(fields), Key::String(name)) if RESERVED.contains(&name.as_ref()) => {
                fields.get(&Key::String(escape(name).into()))
            }
            (Value::Object(fields), _) => fields.get(key),
            _ => None,
        };
        found.filter(|value| !matches!(value, Value::Null))
    }

    /// Its type's name.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null_type",
            Value::Bool(_) => "bool",
            Value::Int(_) => "int",
            Value::Uint(_) => "uint",
            Value::Double(_) => "double",
            Value::String(_) | Value::Pattern(_) => "string",
            Value::Bytes(_) => "bytes",
            Value::List(_) => "list",
            Value::Map(_) | Value::Object(_) => "map",
            Value::Timestamp(_) => "google.protobuf.Timestamp",
            Value::Duration(_) => "google.protobuf.Duration",
            Value::Type(_) => "type",
            Value::Optional(_) => "optional_type",
            Value::Quantity(_) => "kubernetes.Quantity",
            Value::Ip(_) => "net.IP",
            Value::Cidr(..) => "net.CIDR",
            Value::Url(_) => "kubernetes.URL",
            Value::Semver(..) => "kubernetes.Semver",
            Value::Format(_) => "kubernetes.NamedFormat",
            Value::Asking(_) => "kubernetes.authorization.Authorizer",
            Value::Decision(..) => "kubernetes.authorization.Decision",
        }
    }

    /// Compares two values of the same type. All numeric types are comparable with each other.
    pub(super) fn order(&self, other: &Value) -> Option<Ordering> {
        use Value::{
            Bool, Bytes, Double, Duration, Int, Quantity, Semver, String, Timestamp, Uint,
        };
        match (self, other) {
            (Bool(a), Bool(b)) => Some(a.cmp(b)),
            (Int(a), Int(b)) => Some(a.cmp(b)),
            (Uint(a), Uint(b)) => Some(a.cmp(b)),
            (Int(a), Uint(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Uint(a), Int(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Double(a), Double(b)) => a.partial_cmp(b),
            (Double(a), Int(b)) => a.partial_cmp(&(*b as f64)),
            (Int(a), Double(b)) => (*a as f64).partial_cmp(b),
            (Double(a), Uint(b)) => a.partial_cmp(&(*b as f64)),
            (Uint(a), Double(b)) => (*a as f64).partial_cmp(b),
            (String(a), String(b)) => Some(a.cmp(b)),
            (Bytes(a), Bytes(b)) => Some(a.cmp(b)),
            (Timestamp(a), Timestamp(b)) => Some(a.cmp(b)),
            (Duration(a), Duration(b)) => Some(a.cmp(b)),
            (Quantity(a), Quantity(b)) => Some(a.cmp(b)),
            (Semver(a, pre), Semver(b, other)) => {
                Some(a.cmp(b).then_with(|| prerelease(pre, other)))
            }
            _ => None,
        }
    }

    /// Equality. Values of unrelated types are not equal.
    pub(super) fn equals(&self, other: &Value) -> bool {
        use Value::{Cidr, Format, Ip, List, Map, Null, Object, Optional, Type, Url};
        match (self, other) {
            (Null, Null) => true,
            (List(a), List(b)) => a.equals(b),
            (Map(a) | Object(a), Map(b) | Object(b)) => {
                a.len() == b.len()
                    && a.iter()
                        .all(|(key, value)| b.get(key).is_some_and(|other| value.equals(other)))
            }
            (Type(a), Type(b)) => a == b,
            (Optional(a), Optional(b)) => match (a, b) {
                (Some(a), Some(b)) => a.equals(b),
                (None, None) => true,
                _ => false,
            },
            (Ip(a), Ip(b)) => a == b,
            (Cidr(a), Cidr(b)) => a == b,
            (Url(a), Url(b)) => a.text == b.text,
            (Format(a), Format(b)) => a == b,
            _ => self.order(other) == Some(Ordering::Equal),
        }
    }

    /// Converts to JSON.
    ///
    /// # Errors
    /// If the value has no JSON form.
    pub(super) fn to_json(&self) -> Result<Json, String> {
        Ok(match self {
            Value::Null => Json::Null,
            Value::Bool(is) => (*is).into(),
            Value::Int(n) => (*n).into(),
            Value::Uint(n) => (*n).into(),
            Value::Double(n) => (*n).into(),
            Value::List(items) => {
                let items = items.iter().map(Value::to_json);
                Json::Array(items.collect::<Result<_, _>>()?)
            }
            Value::Map(entries) | Value::Object(entries) => {
                let entries = entries.iter().map(|(key, value)| match key {
                    Key::String(key) => Ok((key.to_string(), value.to_json()?)),
                    _ => Err("a field name is not a string".to_owned()),
                });
                Json::Object(entries.collect::<Result<_, _>>()?)
            }
            Value::Bytes(bytes) => super::library::encode_base64(bytes).into(),
            Value::Optional(_) | Value::Asking(_) | Value::Decision(..) | Value::Type(_) => {
                let of = self.type_name();
                return Err(format!(
                    "a value of the type {of} cannot be stored in an object"
                ));
            }
            _ => super::library::show(self).into(),
        })
    }

    /// The cost of traversing it: its number of items, or a tenth of its bytes.
    pub(super) fn weight(&self) -> u64 {
        let size = match self {
            Value::String(text) => text.len() / 10,
            Value::Bytes(bytes) => bytes.len() / 10,
            Value::List(items) => items.len(),
            Value::Map(entries) | Value::Object(entries) => entries.len(),
            _ => 0,
        };
        size as u64 + 1
    }
}

/// Compares pre-release identifiers. An empty one is the release and sorts last.
fn prerelease(a: &str, b: &str) -> Ordering {
    match (a.is_empty(), b.is_empty()) {
        (true, true) => return Ordering::Equal,
        (true, false) => return Ordering::Greater,
        (false, true) => return Ordering::Less,
        (false, false) => {}
    }
    let (mut a, mut b) = (a.split('.'), b.split('.'));
    loop {
        let order = match (a.next(), b.next()) {
            (None, None) => return Ordering::Equal,
            (None, Some(_)) => Ordering::Less,
            (Some(_), None) => Ordering::Greater,
            (Some(a), Some(b)) => match (a.parse::<u64>(), b.parse::<u64>()) {
                (Ok(a), Ok(b)) => a.cmp(&b),
                (Ok(_), Err(_)) => Ordering::Less,
                (Err(_), Ok(_)) => Ordering::Greater,
                _ => a.cmp(b),
            },
        };
        if order != Ordering::Equal {
            return order;
        }
    }
}

/// JSON as the value of the type that its schema declares.
pub(super) fn of_json(json: &Json, schema: &Schema) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(is) => Value::Bool(*is),
        Json::Number(n) => match (n.as_i64(), schema.of) {
            (Some(n), of) if of != Some(Type::Number) => Value::Int(n),
            _ if schema.of == Some(Type::Integer) => Value::Int(n.as_f64().unwrap_or(0.0) as i64),
            _ => Value::Double(n.as_f64().unwrap_or(f64::NAN)),
        },
        Json::String(text) => of_text(text, schema),
        Json::Array(items) => {
            let any = Schema::default();
            let of = schema.items.as_deref().unwrap_or(&any);
            let items = items.iter().map(|item| of_json(item, of)).collect();
            Value::List(Arc::new(List::new(items, schema.list.clone())))
        }
        Json::Object(fields) => of_fields(fields, schema, false),
    }
}

/// The root of a custom resource. Of its metadata, rules see only the names.
pub(super) fn of_root(json: &Json, schema: &Schema) -> Value {
    (json.as_object()).map_or(Value::Null, |fields| of_fields(fields, schema, true))
}

fn of_fields(fields: &serde_json::Map<String, Json>, schema: &Schema, root: bool) -> Value {
    let resource = root || schema.embedded;
    let is_object =
        !schema.properties.is_empty() || (schema.of.is_some() && schema.additional.is_none());
    // Rules cannot access unknown fields, but equality compares them.
    let keeps_unknown =
        schema.preserve_unknown || schema.additional.is_some() || schema.of.is_none();
    let entries = fields.iter().filter_map(|(name, json)| {
        let value = match (name.as_str(), schema.field(name)) {
            ("metadata", of) if resource => of_metadata(json, of, root),
            ("apiVersion" | "kind", _) if resource => of_any(json),
            (_, Some(of)) if is_object && json.is_null() && !of.nullable => return None,
            (_, Some(of)) => of_json(json, of),
            (_, None) if keeps_unknown => of_any(json),
            (_, None) => return None,
        };
        let key = if is_object {
            escape(name)
        } else {
            name.clone()
        };
        Some((Key::String(key.into()), value))
    });
    let entries = Arc::new(entries.collect());
    if is_object {
        Value::Object(entries)
    } else {
        Value::Map(entries)
    }
}

fn of_metadata(json: &Json, schema: Option<&Schema>, root: bool) -> Value {
    let fields = json.as_object().into_iter().flatten();
    let fields =
        fields.filter(|(name, _)| !root || matches!(name.as_str(), "name" | "generateName"));
    let fields = fields.map(|(name, json)| {
        let declared = schema.and_then(|of| of.properties.get(name));
        let value = declared.map_or_else(|| of_any(json), |of| of_json(json, of));
        (Key::String(escape(name).into()), value)
    });
    Value::Object(Arc::new(fields.collect()))
}

/// Converts JSON that has no schema.
pub(super) fn of_any(json: &Json) -> Value {
    match json {
        Json::Object(fields) => {
            let map = fields
                .iter()
                .map(|(name, json)| (Key::String(name.as_str().into()), of_any(json)));
            Value::Map(Arc::new(map.collect()))
        }
        Json::Array(items) => Value::list(items.iter().map(of_any).collect()),
        scalar => of_json(scalar, &Schema::default()),
    }
}

fn of_text(text: &str, schema: &Schema) -> Value {
    let typed = match schema.values.format.as_deref() {
        _ if schema.int_or_string => None,
        Some("date-time") => schema::parse_date_time(text).map(Value::Timestamp),
        Some("date") => {
            let midnight = format!("{text}T00:00:00Z");
            schema::parse_date_time(&midnight).map(Value::Timestamp)
        }
        Some("duration") => schema::parse_duration(text)
            .map(|nanos| Value::Duration(SignedDuration::from_nanos(nanos))),
        Some("byte") => super::library::decode_base64(text).map(|b| Value::Bytes(b.into())),
        _ => None,
    };
    typed.unwrap_or_else(|| Value::text(text))
}
