//! A structural schema, compiled once from a definition and applied to every object.
//!
//! Follows
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#specifying-a-structural-schema>.
//! [`crate::definition`] checks that a schema is structural; this module accepts any schema.

mod defaults;
mod formats;
mod lists;
mod prune;
mod validate;

use std::collections::BTreeMap;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use serde_json::Value;

use crate::cel::Rules;
use crate::pattern::Pattern;
pub use crate::pattern::pattern;
pub(crate) use formats::{is_of, parse_date_time, parse_duration};
pub use prune::Pruned;

/// A JSON type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    /// A map.
    Object,
    /// A list.
    Array,
    /// Text.
    String,
    /// A whole number.
    Integer,
    /// A number.
    Number,
    /// True or false.
    Boolean,
}

impl Type {
    /// The type of that name.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "object" => Type::Object,
            "array" => Type::Array,
            "string" => Type::String,
            "integer" => Type::Integer,
            "number" => Type::Number,
            "boolean" => Type::Boolean,
            _ => return None,
        })
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Type::Object => "object",
            Type::Array => "array",
            Type::String => "string",
            Type::Integer => "integer",
            Type::Number => "number",
            Type::Boolean => "boolean",
        }
    }
}

/// How the items of a list are identified (`x-kubernetes-list-type`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ListType {
    /// The list is one value.
    #[default]
    Atomic,
    /// Each item at most once.
    Set,
    /// Objects identified by these key fields.
    Map(Vec<String>),
}

/// The value of `additionalProperties`.
#[derive(Debug)]
pub enum Additional {
    /// Whether arbitrary other fields are allowed.
    Any(bool),
    /// Other fields must match this schema.
    Of(Box<Schema>),
}

/// One node of a schema.
#[derive(Debug, Default)]
pub struct Schema {
    /// The type; without one any value will do.
    pub of: Option<Type>,
    /// Whether null is allowed.
    pub nullable: bool,
    /// An integer or a string.
    pub int_or_string: bool,
    /// Whether unknown fields are preserved.
    pub preserve_unknown: bool,
    /// Whether it is an embedded resource, with `apiVersion`, `kind` and `metadata`.
    pub embedded: bool,
    /// The fields.
    pub properties: BTreeMap<String, Schema>,
    /// The other fields.
    pub additional: Option<Additional>,
    /// The items of a list.
    pub items: Option<Box<Schema>>,
    /// The default value.
    pub default: Option<Value>,
    /// The list type.
    pub list: ListType,
    /// Whether server-side apply treats the object as one value.
    pub atomic: bool,
    /// The constraints on its values.
    pub values: Values,
    /// Rules in CEL.
    pub rules: Rules,
}

/// Bounds on values (OpenAPI's value validations).
#[derive(Debug, Default)]
pub struct Values {
    pub(crate) format: Option<String>,
    pub(crate) minimum: Option<f64>,
    pub(crate) exclusive_minimum: bool,
    pub(crate) maximum: Option<f64>,
    pub(crate) exclusive_maximum: bool,
    pub(crate) multiple_of: Option<f64>,
    pub(crate) min_length: Option<usize>,
    pub(crate) max_length: Option<usize>,
    pub(crate) pattern: Option<(String, Option<Pattern>)>,
    pub(crate) min_items: Option<usize>,
    pub(crate) max_items: Option<usize>,
    pub(crate) unique_items: bool,
    pub(crate) min_properties: Option<usize>,
    pub(crate) max_properties: Option<usize>,
    pub(crate) required: Vec<String>,
    pub(crate) allowed: Option<Vec<Value>>,
    pub(crate) all_of: Vec<Schema>,
    pub(crate) any_of: Vec<Schema>,
    pub(crate) one_of: Vec<Schema>,
    pub(crate) not: Option<Box<Schema>>,
}

impl Schema {
    /// Compiles a schema.
    pub fn new(props: &JSONSchemaProps) -> Self {
        let all = |schemas: &Option<Vec<JSONSchemaProps>>| {
            schemas.iter().flatten().map(Schema::new).collect()
        };
        let size = |bound: Option<i64>| bound.map(|b| usize::try_from(b).unwrap_or(0));
        let list = match props.x_kubernetes_list_type.as_deref() {
            Some("set") => ListType::Set,
            Some("map") => {
                ListType::Map(props.x_kubernetes_list_map_keys.clone().unwrap_or_default())
            }
            _ => ListType::Atomic,
        };
        let mut schema = Schema {
            of: props.type_.as_deref().and_then(Type::named),
            nullable: props.nullable == Some(true),
            int_or_string: props.x_kubernetes_int_or_string == Some(true),
            preserve_unknown: props.x_kubernetes_preserve_unknown_fields == Some(true),
            embedded: props.x_kubernetes_embedded_resource == Some(true),
            properties: (props.properties.iter().flatten())
                .map(|(name, of)| (name.clone(), Schema::new(of)))
                .collect(),
            additional: match &props.additional_properties {
                None => None,
                Some(JSONSchemaPropsOrBool::Bool(any)) => Some(Additional::Any(*any)),
                Some(JSONSchemaPropsOrBool::Schema(of)) => {
                    Some(Additional::Of(Box::new(Schema::new(of))))
                }
            },
            items: match &props.items {
                Some(JSONSchemaPropsOrArray::Schema(of)) => Some(Box::new(Schema::new(of))),
                _ => None,
            },
            default: props.default.as_ref().map(|d| d.0.clone()),
            list,
            atomic: props.x_kubernetes_map_type.as_deref() == Some("atomic"),
            values: Values {
                format: props.format.clone().filter(|f| !f.is_empty()),
                minimum: props.minimum,
                exclusive_minimum: props.exclusive_minimum == Some(true),
                maximum: props.maximum,
                exclusive_maximum: props.exclusive_maximum == Some(true),
                multiple_of: props.multiple_of,
                min_length: size(props.min_length),
                max_length: size(props.max_length),
                pattern: (props.pattern.clone().filter(|p| !p.is_empty()))
                    .map(|text| (text.clone(), Pattern::stored(&text).ok())),
                min_items: size(props.min_items),
                max_items: size(props.max_items),
                unique_items: props.unique_items == Some(true),
                min_properties: size(props.min_properties),
                max_properties: size(props.max_properties),
                required: props.required.clone().unwrap_or_default(),
                allowed: (props.enum_.as_ref())
                    .filter(|e| !e.is_empty())
                    .map(|e| e.iter().map(|v| v.0.clone()).collect()),
                all_of: all(&props.all_of),
                any_of: all(&props.any_of),
                one_of: all(&props.one_of),
                not: props.not.as_ref().map(|of| Box::new(Schema::new(of))),
            },
            rules: Rules::default(),
        };
        schema.rules = Rules::new(props, &schema);
        schema
    }

    /// The schema of a field, specified or additional.
    pub fn field(&self, name: &str) -> Option<&Schema> {
        self.properties.get(name).or(match &self.additional {
            Some(Additional::Of(of)) => Some(of),
            _ => None,
        })
    }
}

/// Whether the value is a null that the schema does not allow.
fn is_unwanted_null(value: &Value, schema: &Schema) -> bool {
    value.is_null() && !schema.nullable
}

/// A path in an object, in Kubernetes' notation: `spec.list[0].name`.
#[derive(Default)]
pub(crate) struct FieldPath(String);

impl FieldPath {
    /// Calls `work` with a field appended to this path.
    pub(crate) fn at_field<T>(&mut self, name: &str, work: impl FnOnce(&mut Self) -> T) -> T {
        let length = self.0.len();
        if length > 0 {
            self.0.push('.');
        }
        self.0.push_str(name);
        let done = work(self);
        self.0.truncate(length);
        done
    }

    /// Calls `work` with an index appended to this path.
    pub(crate) fn at_index<T>(&mut self, index: usize, work: impl FnOnce(&mut Self) -> T) -> T {
        let length = self.0.len();
        self.0.push_str(&format!("[{index}]"));
        let done = work(self);
        self.0.truncate(length);
        done
    }

    pub(crate) fn text(&self) -> &str {
        &self.0
    }

    pub(crate) fn path(&self) -> euston_api::field::Path {
        euston_api::field::Path::new(&self.0)
    }
}

/// A traversal of a value that tracks its current path.
trait Walker: Sized {
    fn place(&mut self) -> &mut FieldPath;

    /// Runs `work` at a field.
    fn at_field(&mut self, name: &str, work: impl FnOnce(&mut Self)) {
        let mut place = std::mem::take(self.place());
        place.at_field(name, |place| self.at(place, work));
        *self.place() = place;
    }

    /// Runs `work` at an item.
    fn at_index(&mut self, index: usize, work: impl FnOnce(&mut Self)) {
        let mut place = std::mem::take(self.place());
        place.at_index(index, |place| self.at(place, work));
        *self.place() = place;
    }

    fn at(&mut self, place: &mut FieldPath, work: impl FnOnce(&mut Self)) {
        std::mem::swap(self.place(), place);
        work(self);
        std::mem::swap(self.place(), place);
    }
}

#[cfg(test)]
pub(crate) fn schema_of(json: Value) -> Schema {
    Schema::new(&serde_json::from_value(json).unwrap())
}
