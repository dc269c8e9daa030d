//! The static types of expressions, and the type of a schema. Follows cel-go's `checker` and `SchemaDeclType` of
//! `k8s.io/apiserver/pkg/cel/common`.

use std::fmt;

use super::facts::{self, Fact};
use super::{RESERVED, escape};
use crate::schema::{self, Additional, Schema};

/// A static type.
#[derive(Clone)]
pub(super) enum Type<'s> {
    /// Checked at run time.
    Dyn,
    /// Not determined yet, like the items of `[]`.
    Free,
    /// A type parameter of a signature.
    Parameter(usize),
    /// A type without parameters, by its name.
    Named(&'static str),
    List(Box<Type<'s>>),
    Map(Box<Type<'s>>, Box<Type<'s>>),
    Optional(Box<Type<'s>>),
    /// Every object schema is a type of its own. True for the root of a resource.
    Object(&'s Schema, bool),
    /// An object with built-in fields.
    Fields(&'static [facts::Field]),
}

pub(super) const BOOL: Type = Type::Named("bool");
pub(super) const INT: Type = Type::Named("int");
pub(super) const STRING: Type = Type::Named("string");

/// The types that are not nullable, besides lists and maps.
const PRIMITIVES: &[&str] = &["bool", "bytes", "double", "int", "string", "type", "uint"];

impl<'s> Type<'s> {
    pub(super) fn list(item: Self) -> Self {
        Type::List(Box::new(item))
    }

    pub(super) fn map(key: Self, value: Self) -> Self {
        Type::Map(Box::new(key), Box::new(value))
    }

    pub(super) fn optional(value: Self) -> Self {
        Type::Optional(Box::new(value))
    }

    /// The type of a schema's values. `None` if the schema has no type: rules cannot access such values.
    pub(super) fn of(schema: &'s Schema, root: bool) -> Option<Self> {
        if schema.int_or_string {
            return Some(Type::Dyn);
        }
        Some(match (schema.of?, &schema.additional) {
            (schema::Type::Boolean, _) => BOOL,
            (schema::Type::Integer, _) => INT,
            (schema::Type::Number, _) => Type::Named("double"),
            (schema::Type::String, _) => Type::Named(match schema.values.format.as_deref() {
                Some("date" | "date-time") => "timestamp",
                Some("duration") => "duration",
                Some("byte") => "bytes",
                _ => "string",
            }),
            (schema::Type::Array, _) => Type::list(Type::of(schema.items.as_ref()?, false)?),
            (schema::Type::Object, Some(Additional::Of(value))) => {
                Type::map(STRING, Type::of(value, false)?)
            }
            (schema::Type::Object, _) => Type::Object(schema, root || schema.embedded),
        })
    }

    pub(super) fn of_fact(fact: Fact) -> Self {
        match fact {
            Fact::Any => Type::Dyn,
            Fact::Bool => BOOL,
            Fact::Text => STRING,
            Fact::Fields(fields) => Type::Fields(fields),
        }
    }

    /// The type of `value.name`.
    pub(super) fn field(&self, name: &str) -> Result<Self, String> {
        let found = match self {
            Type::Dyn | Type::Free => Some(self.clone()),
            Type::Map(_, value) => Some(value.as_ref().clone()),
            Type::Optional(value) => Some(Type::optional(value.field(name)?)),
            Type::Object(_, true) if matches!(name, "apiVersion" | "kind") => Some(STRING),
            Type::Object(schema, true) if name == "metadata" && !declares_metadata(schema) => {
                Some(Type::of_fact(facts::METADATA))
            }
            Type::Object(schema, _) => property(schema, name).and_then(|of| Type::of(of, false)),
            Type::Fields(fields) => {
                let found = fields.iter().find(|(field, _)| *field == name);
                found.map(|(_, fact)| Type::of_fact(*fact))
            }
            _ => return Err(format!("type '{self}' does not support field selection")),
        };
        found.ok_or_else(|| format!("undefined field '{name}'"))
    }

    pub(super) fn is_unknown(&self) -> bool {
        matches!(self, Type::Dyn | Type::Free)
    }

    fn is_nullable(&self) -> bool {
        match self {
            Type::Named(name) => !PRIMITIVES.contains(name),
            Type::List(_) | Type::Map(..) => false,
            _ => true,
        }
    }

    /// The type that holds values of both, if one can be used in place of the other.
    pub(super) fn join(&self, other: &Self) -> Option<Self> {
        Some(match (self, other) {
            (Type::Free, of) | (of, Type::Free) => of.clone(),
            (Type::Dyn, _) | (_, Type::Dyn) => Type::Dyn,
            (Type::Named("null"), of) | (of, Type::Named("null")) if of.is_nullable() => of.clone(),
            (Type::List(a), Type::List(b)) => Type::list(a.join(b)?),
            (Type::Optional(a), Type::Optional(b)) => Type::optional(a.join(b)?),
            (Type::Map(k, v), Type::Map(l, w)) => Type::map(k.join(l)?, v.join(w)?),
            _ if self.is_same(other) => self.clone(),
            _ => return None,
        })
    }

    /// Whether the two are one type, or can become one.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Type::Free, _) | (_, Type::Free) | (Type::Dyn, Type::Dyn) => true,
            (Type::Named(a), Type::Named(b)) => a == b,
            (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => a.is_same(b),
            (Type::Map(k, v), Type::Map(l, w)) => k.is_same(l) && v.is_same(w),
            (Type::Object(a, _), Type::Object(b, _)) => std::ptr::eq(*a, *b),
            (Type::Fields(a), Type::Fields(b)) => a.iter().map(|f| f.0).eq(b.iter().map(|f| f.0)),
            _ => false,
        }
    }

    /// Whether this parameter of a signature accepts `argument`. Records what the type parameters stand for.
    pub(super) fn accepts(&self, argument: &Self, bound: &mut [Self]) -> bool {
        match (self, argument) {
            (Type::Parameter(index), _) => {
                let joined = bound[*index].join(argument);
                joined.map(|joined| bound[*index] = joined).is_some()
            }
            (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => {
                a.accepts(b, bound)
            }
            (Type::Map(k, v), Type::Map(l, w)) => k.accepts(l, bound) && v.accepts(w, bound),
            _ => self.join(argument).is_some(),
        }
    }

    /// The type with its parameters replaced.
    pub(super) fn substitute(&self, bound: &[Self]) -> Self {
        match self {
            Type::Parameter(index) => bound[*index].clone(),
            Type::List(item) => Type::list(item.substitute(bound)),
            Type::Optional(value) => Type::optional(value.substitute(bound)),
            Type::Map(key, value) => Type::map(key.substitute(bound), value.substitute(bound)),
            _ => self.clone(),
        }
    }

    /// The number of types that it is composed of.
    pub(super) fn size(&self) -> usize {
        match self {
            Type::List(inner) | Type::Optional(inner) => 1 + inner.size(),
            Type::Map(key, value) => 1 + key.size() + value.size(),
            _ => 1,
        }
    }
}

/// The property that a rule accesses as `name`. A reserved word may be written with or without its escape.
pub(super) fn property<'s>(schema: &'s Schema, name: &str) -> Option<&'s Schema> {
    if RESERVED.contains(&name) {
        return schema.properties.get(name);
    }
    let field = super::unescape(name);
    (schema.properties.get(&field)).filter(|_| escape(&field) == name)
}

/// Kubernetes uses a resource's own schema of `metadata` only if the schema declares all the implicit fields.
fn declares_metadata(schema: &Schema) -> bool {
    let has = |of: &Schema, names: [&str; 2]| names.iter().all(|n| of.properties.contains_key(*n));
    let metadata = schema.properties.get("metadata");
    has(schema, ["apiVersion", "kind"])
        && metadata.is_some_and(|of| has(of, ["name", "generateName"]))
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Dyn | Type::Free | Type::Parameter(_) => f.write_str("dyn"),
            Type::Named(name) => f.write_str(name),
            Type::List(item) => write!(f, "list({item})"),
            Type::Map(key, value) => write!(f, "map({key}, {value})"),
            Type::Optional(value) => write!(f, "optional_type({value})"),
            Type::Object(..) | Type::Fields(_) => f.write_str("object"),
        }
    }
}
