//! Checks the worst-case cost of a schema's rules, individually and in total. Follows
//! `apiextensions-apiserver/pkg/apis/apiextensions/validation/cel_validation.go`.

use euston_api::field::{ErrorList, Path};

use super::cost::{occurrences_max, worst};
use crate::schema::{Additional, Schema, Type};

/// The cost limit of one rule over all its evaluations on one object (Kubernetes'
/// `StaticEstimatedCostLimit`).
const RULE_COST_MAX: u64 = 10_000_000;

/// What all rules of a schema may cost together (Kubernetes' `StaticEstimatedCRDCostLimit`).
const SCHEMA_COST_MAX: u64 = 100_000_000;

/// How many of the most expensive rules are reported when the total is exceeded.
const NAMED_MAX: usize = 4;

#[derive(Default)]
struct Total {
    cost: u64,
    /// The costs and paths of the expensive rules.
    expensive: Vec<(u64, Path)>,
}

impl Schema {
    /// Reports every rule that could exceed a cost limit. `path` is the schema's.
    pub(crate) fn check_costs(&self, path: &Path, errors: &mut ErrorList) {
        let mut total = Total::default();
        node(self, path, Some(1), true, &mut total, errors);
        if total.cost <= SCHEMA_COST_MAX {
            return;
        }
        total
            .expensive
            .sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        for (_, path) in total.expensive.into_iter().take(NAMED_MAX) {
            errors.forbidden(
                path,
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema",
            );
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.forbidden(path.clone(), exceeded(what, total.cost, SCHEMA_COST_MAX));
    }
}

/// `times` is the maximum number of occurrences of this node in an object, or `None` if unbounded.
fn node(
    schema: &Schema,
    path: &Path,
    times: Option<u64>,
    root: bool,
    total: &mut Total,
    errors: &mut ErrorList,
) {
    if !schema.rules.anywhere {
        return;
    }
    let at = path.child("x-kubernetes-validations");
    let whole = root || schema.embedded;
    for (i, rule) in schema.rules.rules.iter().enumerate() {
        let at = at.index(i);
        let mut observe = |path: Path, what: &str, cost: u64| {
            if cost > RULE_COST_MAX {
                errors.forbidden(path.clone(), exceeded(what, cost, RULE_COST_MAX));
            }
            total.cost = total.cost.saturating_add(cost);
            if cost >= SCHEMA_COST_MAX / 100 {
                total.expensive.push((cost, path));
            }
        };
        if let Ok(expr) = &rule.expr {
            let times = times.unwrap_or_else(|| occurrences_max(schema));
            let cost = worst(expr, schema, whole).saturating_mul(times);
            observe(at.child("rule"), "estimated rule cost", cost);
        }
        if let Some(expr) = &rule.message_expr {
            let cost = worst(expr, schema, whole);
            observe(
                at.child("messageExpression"),
                "estimated messageExpression cost",
                cost,
            );
        }
    }
    let below = times.and_then(|times| Some(times.saturating_mul(held_max(schema)?)));
    for (name, of) in &schema.properties {
        let path = path.child("properties").key(name);
        node(of, &path, below, false, total, errors);
    }
    if let Some(Additional::Of(of)) = &schema.additional {
        let path = path.child("additionalProperties");
        node(of, &path, below, false, total, errors);
    }
    if let Some(of) = &schema.items {
        node(of, &path.child("items"), below, false, total, errors);
    }
}

/// The maximum number of items or entries in a value, or `None` if unbounded.
fn held_max(schema: &Schema) -> Option<u64> {
    let bound = match (schema.of, &schema.additional) {
        (Some(Type::Array), _) => schema.values.max_items,
        (Some(Type::Object), Some(_)) => schema.values.max_properties,
        _ => Some(1),
    };
    bound.map(|bound| bound as u64)
}

fn exceeded(what: &str, cost: u64, max: u64) -> String {
    let factor = cost as f64 / max as f64;
    let factor = match factor {
        f if f > 100.0 => "more than 100x".to_owned(),
        // With one decimal it would print as 1.0x.
        f if f < 1.5 => format!("{f:.6}x"),
        f => format!("{f:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule(s), or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::schema::schema_of;

    fn check(spec: Value, expect: &[&str]) {
        let schema = schema_of(json!({"type": "object", "properties": {"spec": spec}}));
        let mut errors = ErrorList::new();
        schema.check_costs(&Path::new("s"), &mut errors);
        let got: Vec<String> = errors.iter().map(ToString::to_string).collect();
        assert_eq!(got.len(), expect.len(), "{got:#?}");
        for (got, expect) in got.iter().zip(expect) {
            assert!(got.starts_with(expect), "{got}");
        }
    }

    fn tags(items_max: Option<u64>, length_max: Option<u64>) -> Value {
        let rule = json!({"rule": "self.all(x, x.contains('gpu'))"});
        json!({"type": "array", "maxItems": items_max, "x-kubernetes-validations": [rule],
            "items": {"type": "string", "maxLength": length_max}})
    }

    /// The largest bounds that Kubernetes 1.36 accepts, from third-party measurements.
    #[test]
    fn a_rule_fits_where_it_fits_in_kubernetes() {
        for (length, items) in [(16, 909_090), (63, 333_333), (253, 94_339), (1_024, 24_154)] {
            check(tags(Some(items), Some(length)), &[]);
            check(
                tags(Some(items + items / 50), Some(length)),
                &[
                    "s.properties[spec].x-kubernetes-validations[0].rule: Forbidden: estimated rule cost exceeds budget by factor of 1.0",
                ],
            );
        }
    }

    #[test]
    fn a_rule_without_bounds_is_named_three_times() {
        check(
            tags(None, None),
            &[
                "s.properties[spec].x-kubernetes-validations[0].rule: Forbidden: estimated rule cost exceeds budget by factor of more than 100x (try",
                "s.properties[spec].x-kubernetes-validations[0].rule: Forbidden: contributed to estimated rule cost total",
                "s: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget by factor of more than 100x",
            ],
        );
    }

    #[test]
    fn a_rule_counts_as_often_as_its_place() {
        let inner = json!({"type": "object", "properties": {"a": {"type": "integer"}, "b": {"type": "integer"}},
            "x-kubernetes-validations": [{"rule": "self.a < self.b", "messageExpression": "'a is ' + string(self.a)"}]});
        let list = |max: Option<u64>| json!({"type": "array", "maxItems": max, "items": inner});
        check(list(Some(1_000)), &[]);
        check(list(None), &[]);
        check(
            list(Some(3_000_000)),
            &["s.properties[spec].items.x-kubernetes-validations[0].rule: Forbidden"],
        );
    }
}
