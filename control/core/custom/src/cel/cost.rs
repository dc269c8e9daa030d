//! Estimates an expression's worst-case cost from the bounds in a schema.
//!
//! A definition with rules that could take too long is rejected when it is written, not when an
//! object is validated. The costs are Kubernetes', so that everything it accepts is accepted here:
//! the model of cel-go's `checker/cost.go`, the sizes of
//! `k8s.io/apiserver/pkg/cel/common/schemas.go` and the functions of `pkg/cel/library/cost.go`.
//! Where Kubernetes has no bound for a string that a function returns, the input's size is used,
//! which rejects fewer rules.

use super::library;
use super::syntax::{Comprehension, ComprehensionKind, Expr};
use super::types::property;
use super::value::Value;
use crate::schema::{Additional, Schema, Type};

/// The maximum request size in bytes, which bounds every value that has no other limit.
const REQUEST: u64 = 3 << 20;

/// Costs from cel-go's `common/cost.go`. Text costs one unit per ten characters, and a pattern one
/// per four.
const LIST: u64 = 10;
const MAP: u64 = 30;
const TEXT: f64 = 0.1;
const PATTERN: f64 = 0.25;

/// The minimum and maximum number of characters, items or entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Size {
    min: u64,
    max: u64,
}

impl Size {
    const ONE: Size = Size::exactly(1);

    const fn exactly(size: u64) -> Self {
        Size {
            min: size,
            max: size,
        }
    }

    const fn up_to(max: u64) -> Self {
        Size { min: 0, max }
    }

    fn plus(self, other: Size) -> Self {
        Size {
            min: self.min.saturating_add(other.min),
            max: self.max.saturating_add(other.max),
        }
    }

    fn times(self, other: Size) -> Self {
        Size {
            min: self.min.saturating_mul(other.min),
            max: self.max.saturating_mul(other.max),
        }
    }

    fn either(self, other: Size) -> Self {
        Size {
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        }
    }
}

/// `size` units at `each`, rounded up.
fn at(each: f64, size: u64) -> u64 {
    // The float loses precision for large values, and the cast saturates.
    (size as f64 * each).ceil() as u64
}

/// The type of a value.
#[derive(Debug, Clone)]
enum ValueType<'s> {
    /// A value described by a schema node. The flag is true for a whole resource.
    FieldPath(&'s Schema, bool),
    /// The metadata of a whole object.
    Metadata,
    Text,
    List(Box<ValueEstimate<'s>>),
    Map(Box<ValueEstimate<'s>>),
    /// A number, time, boolean or opaque value.
    Single,
}

/// The estimated type, size and cost of a value.
#[derive(Debug, Clone)]
struct ValueEstimate<'s> {
    /// The cost of computing it.
    cost: u64,
    size: Size,
    of: ValueType<'s>,
}

impl<'s> ValueEstimate<'s> {
    fn single(cost: u64) -> Self {
        ValueEstimate {
            cost,
            size: Size::ONE,
            of: ValueType::Single,
        }
    }

    fn text(cost: u64, size: Size) -> Self {
        ValueEstimate {
            cost,
            size,
            of: ValueType::Text,
        }
    }

    fn list(cost: u64, size: Size, item: ValueEstimate<'s>) -> Self {
        ValueEstimate {
            cost,
            size,
            of: ValueType::List(Box::new(item)),
        }
    }

    fn place(schema: &'s Schema, whole: bool) -> Self {
        ValueEstimate {
            cost: 0,
            size: Size::up_to(elements_max(schema)),
            of: ValueType::FieldPath(schema, whole),
        }
    }

    fn costing(mut self, cost: u64) -> Self {
        self.cost = cost;
        self
    }

    fn is_text(&self) -> bool {
        match &self.of {
            ValueType::Text => true,
            ValueType::FieldPath(schema, _) => {
                schema.of == Some(Type::String)
                    && !matches!(
                        schema.values.format.as_deref(),
                        Some("date" | "date-time" | "duration")
                    )
            }
            _ => false,
        }
    }

    fn is_list(&self) -> bool {
        match &self.of {
            ValueType::List(_) => true,
            ValueType::FieldPath(schema, _) => schema.of == Some(Type::Array),
            _ => false,
        }
    }

    /// The key of a map; for a list the index.
    fn key(&self) -> Self {
        match self.is_list() {
            true => ValueEstimate::single(0),
            // Kubernetes gives keys no length.
            false => ValueEstimate::text(0, Size::up_to(0)),
        }
    }

    /// The estimate for an item of a list or a value of a map.
    fn item(&self) -> Self {
        match &self.of {
            ValueType::List(item) | ValueType::Map(item) => item.as_ref().clone().costing(0),
            ValueType::FieldPath(schema, _) => match (&schema.items, &schema.additional) {
                (Some(of), _) | (None, Some(Additional::Of(of))) => {
                    ValueEstimate::place(of, of.embedded)
                }
                _ => ValueEstimate::single(0),
            },
            _ => ValueEstimate::single(0),
        }
    }

    fn field(&self, name: &str) -> Self {
        let unbounded = || ValueEstimate::text(0, Size::up_to(REQUEST - 2));
        match &self.of {
            ValueType::Metadata => unbounded(),
            ValueType::FieldPath(_, true) if name == "metadata" => ValueEstimate {
                cost: 0,
                size: Size::up_to(0),
                of: ValueType::Metadata,
            },
            ValueType::FieldPath(_, true) if matches!(name, "apiVersion" | "kind") => unbounded(),
            ValueType::FieldPath(schema, _) => {
                match property(schema, name) {
                    Some(of) => ValueEstimate::place(of, of.embedded),
                    // Kubernetes does not resolve a map key as a field. A number or boolean then
                    // has a size, and comparing it has a cost.
                    None => {
                        let mut item = self.item();
                        if item.size.max == 0 {
                            item.size = Size::ONE;
                        }
                        item
                    }
                }
            }
            _ => self.item(),
        }
    }
}

/// The maximum number of characters, items or entries in a value. 0 for types without a size.
fn elements_max(schema: &Schema) -> u64 {
    let bound = |bound: Option<usize>| bound.map(|b| b as u64);
    let values = &schema.values;
    if schema.int_or_string {
        return bound(values.max_length).map_or(REQUEST - 2, |length| length.saturating_mul(4));
    }
    match schema.of {
        Some(Type::Array) => bound(values.max_items).unwrap_or_else(|| {
            let item = schema.items.as_deref().map_or(1, least_bytes);
            (REQUEST - 2) / (item + 1)
        }),
        Some(Type::Object) => match &schema.additional {
            Some(Additional::Of(of)) => bound(values.max_properties)
                .unwrap_or_else(|| (REQUEST - 2) / (least_bytes(of) + 6)),
            _ => 0,
        },
        Some(Type::String) => match values.format.as_deref() {
            Some("duration" | "date-time") => 32,
            Some("date") => 12,
            Some("byte") => bound(values.max_length).unwrap_or(REQUEST - 2),
            // Lengths are in characters, and sizes in bytes: up to four each.
            _ => match (values.max_length, &values.allowed) {
                (Some(length), _) => (length as u64).saturating_mul(4),
                (None, Some(allowed)) => {
                    let lengths = allowed.iter().filter_map(|v| v.as_str()).map(str::len);
                    lengths.max().unwrap_or(0) as u64
                }
                (None, None) => REQUEST - 2,
            },
        },
        _ => 0,
    }
}

/// The fewest bytes that a value takes in a request.
fn least_bytes(schema: &Schema) -> u64 {
    if schema.int_or_string {
        return 1;
    }
    match schema.of {
        Some(Type::Boolean) => 4,
        Some(Type::Integer | Type::Number) | None => 1,
        Some(Type::Array) => 2,
        Some(Type::String) => match schema.values.format.as_deref() {
            Some("duration") => 3,
            Some("date") => 12,
            Some("date-time") => 21,
            _ => 2,
        },
        Some(Type::Object) => {
            let required = schema.values.required.iter().filter_map(|name| {
                // A field with a default can be omitted.
                let field = schema.properties.get(name)?;
                (field.default.is_none()).then(|| name.len() as u64 + least_bytes(field) + 4)
            });
            2 + required.sum::<u64>()
        }
    }
}

/// The maximum number of occurrences of a node in one request, if no parent bounds it.
pub(super) fn occurrences_max(schema: &Schema) -> u64 {
    REQUEST / (least_bytes(schema) + 1)
}

/// The worst-case cost of an expression over `self` and `oldSelf` of a schema.
pub(super) fn worst(expr: &Expr, schema: &Schema, whole: bool) -> u64 {
    let this = ValueEstimate::place(schema, whole);
    let variables = ["self", "oldSelf"].map(|name| (name.to_owned(), this.clone()));
    let mut costs = Costs {
        variables: variables.into(),
    };
    costs.of(expr).cost
}

struct Costs<'s> {
    variables: Vec<(String, ValueEstimate<'s>)>,
}

impl<'s> Costs<'s> {
    fn with(&mut self, bound: Vec<(String, ValueEstimate<'s>)>, expr: &Expr) -> ValueEstimate<'s> {
        let depth = self.variables.len();
        self.variables.extend(bound);
        let guess = self.of(expr);
        self.variables.truncate(depth);
        guess
    }

    fn of(&mut self, expr: &Expr) -> ValueEstimate<'s> {
        match expr {
            Expr::Literal(value) => match value {
                Value::String(text) => {
                    ValueEstimate::text(0, Size::exactly(text.chars().count() as u64))
                }
                Value::Pattern(literal) => {
                    ValueEstimate::text(0, Size::exactly(literal.source.chars().count() as u64))
                }
                Value::Bytes(bytes) => ValueEstimate::text(0, Size::exactly(bytes.len() as u64)),
                _ => ValueEstimate::single(0),
            },
            Expr::Ident(name) => match self.variables.iter().rev().find(|(n, _)| n == name) {
                Some((_, guess)) => guess.clone().costing(1),
                None => ValueEstimate::single(1),
            },
            Expr::Select(of, field, _) => {
                let of = self.of(of);
                of.field(field).costing(of.cost.saturating_add(1))
            }
            Expr::Has(of, _) => ValueEstimate::single(self.of(of).cost),
            Expr::Index(of, index, _) => {
                let (of, index) = (self.of(of), self.of(index));
                let cost = of.cost.saturating_add(index.cost).saturating_add(1);
                of.item().costing(cost)
            }
            Expr::And(a, b) | Expr::Or(a, b) => {
                ValueEstimate::single(self.of(a).cost.saturating_add(self.of(b).cost))
            }
            Expr::Conditional(of) => {
                let [condition, then, otherwise] = of.as_ref();
                let condition = self.of(condition).cost;
                let (then, otherwise) = (self.of(then), self.of(otherwise));
                let cost = condition.saturating_add(then.cost.max(otherwise.cost));
                let size = then.size.either(otherwise.size);
                let larger = if then.size.max < otherwise.size.max {
                    otherwise
                } else {
                    then
                };
                ValueEstimate {
                    cost,
                    size,
                    of: larger.of,
                }
            }
            Expr::List(items) => {
                let items: Vec<ValueEstimate> =
                    items.iter().map(|(_, item)| self.of(item)).collect();
                let size = Size::exactly(items.len() as u64);
                let cost = (items.iter()).fold(LIST, |sum, item| sum.saturating_add(item.cost));
                let largest = items.into_iter().max_by_key(|item| item.size.max);
                ValueEstimate::list(
                    cost,
                    size,
                    largest.unwrap_or_else(|| ValueEstimate::single(0)),
                )
            }
            Expr::Map(entries) | Expr::Object(_, entries) => {
                let mut cost = MAP;
                let mut largest = ValueEstimate::single(0);
                for (_, key, value) in entries {
                    let value = self.of(value);
                    cost = (cost.saturating_add(self.of(key).cost)).saturating_add(value.cost);
                    if value.size.max > largest.size.max {
                        largest = value;
                    }
                }
                ValueEstimate {
                    cost,
                    size: Size::exactly(entries.len() as u64),
                    of: ValueType::Map(Box::new(largest)),
                }
            }
            Expr::Bind(name, value, body) => {
                let value = self.of(value);
                let spent = value.cost.saturating_add(LIST);
                let body = self.with(vec![(name.clone(), value)], body);
                let cost = body.cost.saturating_add(spent);
                body.costing(cost)
            }
            Expr::OptMap(of, name, body, _) => {
                let of = self.of(of);
                let spent = of.cost.saturating_mul(2).saturating_add(LIST + 3);
                let body = self.with(vec![(name.clone(), of)], body);
                let cost = body.cost.saturating_add(spent);
                body.costing(cost)
            }
            Expr::Comprehension(each) => self.each(each),
            Expr::Call(name, target, args) => self.call(name, target.as_deref(), args),
        }
    }

    /// The cost of a macro, which cel-go expands to a loop with an accumulator.
    fn each(&mut self, each: &Comprehension) -> ValueEstimate<'s> {
        let over = self.of(&each.over);
        let (key, item) = (over.key(), over.item());
        let bound = match each.names.as_slice() {
            [one] if over.is_list() => vec![(one.clone(), item.clone())],
            [one] => vec![(one.clone(), key.clone())],
            names => names
                .iter()
                .cloned()
                .zip([key.clone(), item.clone()])
                .collect(),
        };
        let filter = (each.filter.as_ref()).map(|filter| self.with(bound.clone(), filter).cost);
        let body = self.with(bound, &each.body);
        let gather = match each.what {
            ComprehensionKind::All => 3,
            ComprehensionKind::Exists => 4,
            ComprehensionKind::ExistsOne => 2,
            ComprehensionKind::Filter => 13,
            ComprehensionKind::Map | ComprehensionKind::SortBy => 12,
            ComprehensionKind::TransformMap | ComprehensionKind::TransformMapEntry => 3,
        };
        let step = (body.cost.saturating_add(gather)).saturating_add(filter.unwrap_or(0));
        let around = match each.what {
            ComprehensionKind::All | ComprehensionKind::Exists => 1,
            ComprehensionKind::ExistsOne => 2,
            ComprehensionKind::TransformMap | ComprehensionKind::TransformMapEntry => MAP + 1,
            ComprehensionKind::Map | ComprehensionKind::Filter | ComprehensionKind::SortBy => {
                LIST + 1
            }
        };
        let rounds = over.size.max.saturating_mul(step);
        let cost = (over.cost.saturating_add(around)).saturating_add(rounds);
        let size = Size::up_to(over.size.max);
        match each.what {
            ComprehensionKind::All | ComprehensionKind::Exists | ComprehensionKind::ExistsOne => {
                ValueEstimate::single(cost)
            }
            ComprehensionKind::Filter if !over.is_list() => ValueEstimate::list(cost, size, key),
            ComprehensionKind::Filter | ComprehensionKind::SortBy => {
                ValueEstimate::list(cost, size, item)
            }
            ComprehensionKind::Map => ValueEstimate::list(cost, size, body),
            ComprehensionKind::TransformMapEntry => ValueEstimate {
                cost,
                size,
                of: body.of,
            },
            ComprehensionKind::TransformMap => ValueEstimate {
                cost,
                size,
                of: ValueType::Map(Box::new(body)),
            },
        }
    }

    fn call(&mut self, name: &str, target: Option<&Expr>, args: &[Expr]) -> ValueEstimate<'s> {
        let module = library::module(target, name);
        let target = target.filter(|_| module.is_none()).map(|of| self.of(of));
        let args: Vec<ValueEstimate> = args.iter().map(|arg| self.of(arg)).collect();
        let own = function(module, name, target.as_ref(), &args);
        let cost = (target.iter().chain(&args)).fold(own.cost, |sum, g| sum.saturating_add(g.cost));
        own.costing(cost)
    }
}

/// The cost of a function itself, and the estimate for its result.
fn function<'s>(
    module: Option<&str>,
    name: &str,
    target: Option<&ValueEstimate<'s>>,
    args: &[ValueEstimate<'s>],
) -> ValueEstimate<'s> {
    // A comparison scans the shorter operand.
    let compare = |a: &ValueEstimate, b: &ValueEstimate| at(TEXT, a.size.max.min(b.size.max));
    // Add one, because matching an empty string also has a cost.
    let search = |text: &ValueEstimate, pattern: &ValueEstimate| {
        let text = at(TEXT, text.size.max.saturating_add(1));
        text.saturating_mul(at(PATTERN, pattern.size.max))
    };
    let pairs = |a: &ValueEstimate, b: &ValueEstimate| {
        a.size.max.saturating_mul(b.size.max).saturating_add(1)
    };
    match (name, target, args) {
        ("contains" | "intersects", None, [a, b]) if module == Some("sets") => {
            ValueEstimate::single(pairs(a, b))
        }
        ("equivalent", None, [a, b]) if module == Some("sets") => {
            ValueEstimate::single(pairs(a, b).saturating_mul(2))
        }
        ("==" | "!=", None, [a, b]) => ValueEstimate::single(compare(a, b)),
        ("<" | "<=" | ">" | ">=", None, [a, b]) if a.is_text() || b.is_text() => {
            ValueEstimate::single(compare(a, b))
        }
        ("+", None, [a, b]) if a.is_list() || b.is_list() => {
            ValueEstimate::list(1, a.size.plus(b.size), a.item())
        }
        ("+", None, [a, b]) if a.is_text() || b.is_text() => {
            let size = a.size.plus(b.size);
            ValueEstimate::text(at(TEXT, size.max), size)
        }
        ("in", None, [_, list]) if list.is_list() => ValueEstimate::single(list.size.max),
        ("dyn", None, [of]) => of.clone().costing(1),
        ("startsWith" | "endsWith", Some(_), [part]) => {
            ValueEstimate::single(at(TEXT, part.size.max))
        }
        ("contains", Some(text), [part]) => {
            let cost = at(TEXT, text.size.max).saturating_mul(at(TEXT, part.size.max));
            ValueEstimate::single(cost)
        }
        ("matches", Some(text), [pattern]) | ("matches", None, [text, pattern]) => {
            ValueEstimate::single(search(text, pattern))
        }
        ("find", Some(text), [pattern, ..]) => {
            ValueEstimate::text(search(text, pattern), Size::up_to(text.size.max))
        }
        ("findAll", Some(text), [pattern, ..]) => {
            let size = Size::up_to(text.size.max);
            ValueEstimate::list(search(text, pattern), size, ValueEstimate::text(0, size))
        }
        ("isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf", Some(of), _) => {
            let cost = if of.is_list() {
                let item = of.item();
                let each = if item.is_text() {
                    at(TEXT, item.size.max).saturating_add(1)
                } else {
                    1
                };
                of.size.max.saturating_mul(each)
            } else {
                at(TEXT, of.size.max)
            };
            match name {
                "max" | "min" => of.item().costing(cost),
                _ => ValueEstimate::single(cost),
            }
        }
        ("lowerAscii" | "upperAscii" | "substring" | "trim", Some(text), _) => {
            ValueEstimate::text(at(TEXT, text.size.max), text.size)
        }
        ("replace", Some(text), [before, after, ..]) => {
            let size = replaced(text.size, before.size, after.size);
            ValueEstimate::text(at(2.0 * TEXT, text.size.max), size)
        }
        ("split", Some(text), _) => {
            let size = Size::up_to(text.size.max);
            ValueEstimate::list(
                at(2.0 * TEXT, text.size.max),
                size,
                ValueEstimate::text(0, size),
            )
        }
        ("join", Some(list), between) => {
            let mut size = list.size.times(list.item().size);
            if let [between] = between {
                let gaps = Size {
                    min: list.size.min.saturating_sub(1),
                    max: list.size.max.saturating_sub(1),
                };
                size = size.plus(gaps.times(between.size));
            }
            ValueEstimate::text(at(TEXT, size.max), size)
        }
        ("string", None, [of]) if of.is_text() => ValueEstimate::text(1, of.size),
        // The longest string form of a number, time or quantity.
        ("string", None, [_]) => ValueEstimate::text(1, Size::up_to(32)),
        ("format", Some(text), [args]) => {
            let size = args.size.times(args.item().size).plus(text.size);
            ValueEstimate::text(at(TEXT, text.size.max), size)
        }
        ("url" | "quantity" | "isQuantity" | "cidr" | "isIP" | "isCIDR" | "ip", None, [text]) => {
            ValueEstimate::single(at(TEXT, text.size.max))
        }
        // Parses a string argument, then compares two addresses of at most 16 bytes.
        ("containsIP" | "containsCIDR", Some(_), [other]) => {
            let read = if other.is_text() {
                at(TEXT, other.size.max)
            } else {
                0
            };
            ValueEstimate::single(read.saturating_add(7))
        }
        ("orValue" | "value", Some(of), _) => of.clone().costing(1),
        ("of" | "ofNonZeroValue", None, [of]) if module == Some("optional") => {
            of.clone().costing(1)
        }
        (
            "charAt" | "getHost" | "getHostname" | "getScheme" | "getPort" | "getEscapedPath",
            Some(of),
            _,
        ) => ValueEstimate::text(1, Size::up_to(of.size.max)),
        ("slice" | "reverse" | "distinct" | "sort" | "flatten", Some(of), _) if of.is_list() => {
            ValueEstimate::list(1, Size::up_to(of.size.max), of.item())
        }
        _ => ValueEstimate::single(1),
    }
}

/// The size of a string after replacing `before` with `after`.
fn replaced(text: Size, before: Size, after: Size) -> Size {
    let of = |text: u64, before: u64, after: u64, grows: bool| {
        if before == 0 {
            // An empty `before` matches between all characters.
            text.saturating_add(1)
                .saturating_mul(after)
                .saturating_add(text)
        } else if grows {
            text.div_ceil(before).saturating_mul(after)
        } else {
            text
        }
    };
    Size {
        min: of(text.min, before.max, after.min, after.min < before.max),
        max: of(text.max, before.min, after.max, after.max > before.min),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::cel::syntax::parse;
    use crate::schema::schema_of;

    fn check(rule: &str, schema: Json, expect: u64) {
        let shown = schema.to_string();
        let got = worst(&parse(rule).unwrap(), &schema_of(schema), false);
        assert_eq!(got, expect, "{rule} over {shown}");
    }

    fn list(item: Json) -> Json {
        json!({"type": "array", "items": item})
    }

    fn map(value: Json) -> Json {
        json!({"type": "object", "additionalProperties": value})
    }

    fn text() -> Json {
        json!({"type": "string"})
    }

    fn with(mut schema: Json, bound: &str, value: u64) -> Json {
        schema[bound] = value.into();
        schema
    }

    /// Kubernetes' estimates, taken from its `schema/cel` tests.
    #[test]
    fn without_bounds_a_request_is_the_bound() {
        let number = || json!({"type": "number"});
        let either = || json!({"x-kubernetes-int-or-string": true});
        let format = |format: &str| json!({"type": "string", "format": format});
        let object = || {
            json!({"type": "object", "required": ["required"], "properties": {
                "required": {"type": "string"}, "optional": {"type": "string"},
            }})
        };
        let all = "self.all(x, true)";
        check(all, list(number()), 4_718_591);
        check(all, list(text()), 3_145_727);
        check(all, list(json!({"type": "boolean"})), 1_887_437);
        check(all, list(list(number())), 3_145_727);
        check(all, list(either()), 4_718_591);
        check(all, list(format("duration")), 2_359_295);
        check(all, list(format("date")), 725_936);
        check(all, list(format("date-time")), 428_963);
        check(all, map(number()), 1_348_169);
        check(all, map(text()), 1_179_647);
        check(all, map(object()), 428_963);
        check(all, map(format("date-time")), 349_526);
        check("self.contains('test')", text(), 314_574);
        check("self.startsWith('test')", text(), 2);
        check(r#"size(self + "hello") > size("hello")"#, text(), 314_578);
        check("self[1] == 0.0", list(number()), 2);
        check("self[1] == self[1]", list(text()), 314_577);
        check("self[0] == 5", list(either()), 3);
        check("self[0] == null", list(object()), 2);
        check("self[0][0] == -1.0", list(list(number())), 3);
        check("self.all(x, x.y == 25.2)", list(map(number())), 6_291_452);
        check("self[0].getHours() == 2", list(format("duration")), 4);
        check(r#"self["a"] == self["b"]"#, map(format("date-time")), 8);
        check("oldSelf.size() == self.size()", map(number()), 5);
        check(r#"self.matches("x")"#, text(), 314_574);
        check(r#"self.matches("")"#, text(), 1);
        check("self.find('[0-9]+') == ''", text(), 629_147);
        check("self.lowerAscii() == 'lower!'", text(), 314_575);
        check("self.join(' ') == 'aa bb'", list(text()), 329_853_068_905);
        check("self.isSorted() == true", list(text()), 329_854_432_052);
    }

    #[test]
    fn bounds_of_the_schema_bound_the_cost() {
        let numbers = |max| with(list(json!({"type": "number"})), "maxItems", max);
        let texts =
            |length, items| with(list(with(text(), "maxLength", length)), "maxItems", items);
        check("self.all(x, true)", numbers(10), 32);
        check("self.all(x, self.all(y, true))", numbers(10), 352);
        check(
            "self.all(x, self.all(y, self.all(z, true)))",
            numbers(10),
            3_552,
        );
        check("self.contains('test')", with(text(), "maxLength", 10), 5);
        check(r#"self.matches("x")"#, with(text(), "maxLength", 50), 22);
        check(
            "self.find('[0-9]+') == ''",
            with(text(), "maxLength", 10),
            11,
        );
        check("self.join(' ') == 'aa bb'", texts(10, 10), 43);
        check("self.isSorted() == true", texts(10, 10), 52);
        check(r#"self == "x""#, with(text(), "maxLength", 0), 1);
        let names = json!({"type": "string", "enum": ["A", "B", "LongValue"]});
        check("self.contains('A')", names.clone(), 2);
        check("self.contains('A')", with(names, "maxLength", 1_000), 401);
        let three = |length: u64| {
            json!({"type": "object", "properties": {
                "str": {"type": "string", "maxLength": length}, "separator": {"type": "string", "maxLength": length},
                "before": {"type": "string", "maxLength": 2}, "after": {"type": "string", "maxLength": 4},
            }})
        };
        check(
            "self.str.replace(self.before, self.after) == 'does not matter'",
            three(4),
            12,
        );
        check("self.str.split(self.separator) == []", three(10), 22);
        let nested = with(map(with(text(), "maxLength", 10)), "maxProperties", 10);
        check("self.all(x, x.contains(self[x]))", nested, 72);
    }
}
