//! What expressions may call: CEL's standard functions, cel-go's extensions, and Kubernetes' own
//! (<https://kubernetes.io/docs/reference/using-api/cel/#cel-options-language-features-and-libraries>).

mod authorizer;
mod collections;
mod format;
mod kubernetes;
mod numbers;
mod signatures;
mod texts;
mod times;

use std::cmp::Ordering;
use std::sync::Arc;

use super::eval::{Error, Evaluation, Result};
use super::syntax::Expr;
use super::value::{Key, Value};

pub use authorizer::{Asking, Authorizer, Question};
pub(super) use format::check as check_format;
pub(super) use signatures::overloads;
pub(super) use texts::{decode_base64, encode_base64, show};
pub(super) use times::{parse_duration, parse_timestamp};

/// The module, if `target.name(..)` calls a qualified function such as `sets.contains`. Such a function has priority
/// over a method of a variable.
pub(super) fn module<'e>(target: Option<&'e Expr>, name: &str) -> Option<&'e str> {
    match target? {
        Expr::Ident(module) if !overloads(&format!("{module}.{name}")).is_empty() => Some(module),
        _ => None,
    }
}

/// A type by its name.
pub(super) fn type_named(name: &str) -> Option<Value> {
    const TYPES: &[&str] = &[
        "bool",
        "bytes",
        "double",
        "google.protobuf.Duration",
        "google.protobuf.Timestamp",
        "int",
        "list",
        "map",
        "net.CIDR",
        "net.IP",
        "null_type",
        "optional_type",
        "string",
        "type",
        "uint",
    ];
    TYPES.contains(&name).then(|| Value::Type(name.into()))
}

/// A function without a target, operators included.
pub(super) fn function(evaluation: &mut Evaluation, name: &str, args: &[Value]) -> Result<Value> {
    match (name, args) {
        ("==", [a, b]) => Ok(Value::Bool(a.equals(b))),
        ("!=", [a, b]) => Ok(Value::Bool(!a.equals(b))),
        ("<" | "<=" | ">" | ">=", [a, b]) => {
            let order = match a.order(b) {
                Some(order) => order,
                None if [a, b]
                    .iter()
                    .any(|n| matches!(n, Value::Double(n) if n.is_nan())) =>
                {
                    return Err(Error::failed("NaN values cannot be ordered"));
                }
                None => return Err(Error::overload()),
            };
            Ok(Value::Bool(match name {
                "<" => order == Ordering::Less,
                "<=" => order != Ordering::Greater,
                ">" => order == Ordering::Greater,
                _ => order != Ordering::Less,
            }))
        }
        ("!", [Value::Bool(is)]) => Ok(Value::Bool(!is)),
        ("in", [item, Value::List(items)]) => Ok(Value::Bool(items.iter().any(|i| i.equals(item)))),
        ("in", [key, map @ (Value::Map(_) | Value::Object(_))]) => Ok(Value::Bool(
            Key::of(key).is_some_and(|key| map.get(&key).is_some()),
        )),
        ("+", [Value::String(a), Value::String(b)]) => Ok(Value::text(format!("{a}{b}"))),
        ("+", [Value::Bytes(a), Value::Bytes(b)]) => Ok(Value::Bytes([&a[..], b].concat().into())),
        ("+", [Value::List(a), Value::List(b)]) => Ok(Value::List(Arc::new(a.concatenate(b)))),
        ("type", [value]) => Ok(Value::Type(value.type_name().into())),
        ("dyn", [value]) => Ok(value.clone()),
        ("size", [value]) => size(value),
        ("matches", [target, pattern]) => {
            method(evaluation, name, target, std::slice::from_ref(pattern))
        }
        _ => numbers::function(name, args)
            .or_else(|| times::function(name, args))
            .or_else(|| texts::function(name, args))
            .or_else(|| kubernetes::function(name, args))
            .unwrap_or_else(|| Err(Error::overload())),
    }
}

/// A function of a target.
pub(super) fn method(
    evaluation: &mut Evaluation,
    name: &str,
    target: &Value,
    args: &[Value],
) -> Result<Value> {
    match (name, target, args) {
        ("size", target, []) => size(target),
        ("hasValue", Value::Optional(of), []) => Ok(Value::Bool(of.is_some())),
        ("value", Value::Optional(of), []) => match of {
            Some(of) => Ok(of.as_ref().clone()),
            None => Err(Error::failed("optional.none() dereference")),
        },
        _ => authorizer::method(evaluation, name, target, args)
            .or_else(|| texts::method(evaluation, name, target, args))
            .or_else(|| collections::method(name, target, args))
            .or_else(|| times::method(name, target, args))
            .or_else(|| kubernetes::method(name, target, args))
            .unwrap_or_else(|| Err(Error::overload())),
    }
}

/// A function of a module: `math.greatest`.
pub(super) fn in_module(
    evaluation: &mut Evaluation,
    module: &str,
    name: &str,
    args: &[Value],
) -> Result<Value> {
    let cost = args.iter().map(Value::weight).sum();
    evaluation.spend(cost)?;
    match (module, name, args) {
        ("optional", "none", []) => Ok(Value::Optional(None)),
        ("optional", "of", [value]) => Ok(Value::Optional(Some(Arc::new(value.clone())))),
        ("optional", "ofNonZeroValue", [value]) => {
            let value = (!is_zero(value)).then(|| Arc::new(value.clone()));
            Ok(Value::Optional(value))
        }
        ("optional", "unwrap", [list]) => method(evaluation, "unwrapOpt", list, &[]),
        ("math", ..) => numbers::in_math(name, args),
        ("lists" | "sets", ..) => collections::in_module(evaluation, module, name, args),
        ("strings" | "base64" | "jsonpatch", ..) => texts::in_module(name, args),
        ("format" | "ip", ..) => kubernetes::in_module(module, name, args),
        _ => Err(Error::overload()),
    }
}

fn size(value: &Value) -> Result<Value> {
    let size = match value {
        Value::String(text) => text.chars().count(),
        Value::Bytes(bytes) => bytes.len(),
        Value::List(items) => items.len(),
        Value::Map(map) | Value::Object(map) => map.len(),
        _ => return Err(Error::overload()),
    };
    Ok(Value::Int(i64::try_from(size).unwrap_or(i64::MAX)))
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Optional(None) => true,
        Value::Bool(is) => !is,
        Value::Int(n) => *n == 0,
        Value::Uint(n) => *n == 0,
        Value::Double(n) => *n == 0.0,
        Value::Duration(d) => d.is_zero(),
        Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) | Value::Object(_) => {
            matches!(size(value), Ok(Value::Int(0)))
        }
        _ => false,
    }
}

/// Converts `value` to an index from 0 to `length`, inclusive.
fn index(value: i64, length: usize) -> Result<usize> {
    let at = usize::try_from(value).ok().filter(|at| *at <= length);
    at.ok_or_else(|| Error::failed(format!("index out of range: {value}")))
}
