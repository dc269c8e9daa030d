//! Compares the checker and the evaluator with the recorded results of kube-apiserver.

use euston_api::field::{ErrorList, Path};
use serde_json::{Value, json};

use crate::schema::{Schema, schema_of};

fn outcome(rule: &str) -> &'static str {
    let mut spec: Value = serde_json::from_str(include_str!("schema.json")).unwrap();
    spec["x-kubernetes-validations"] = json!([{"rule": rule, "message": "is false"}]);
    let props = json!({"type": "object", "properties": {"spec": spec}});
    let props = serde_json::from_value(props).unwrap();
    let schema = Schema::new(&props);
    let mut errors = ErrorList::new();
    schema.check_rules(&props, &Path::default(), &mut errors);
    schema.check_costs(&Path::default(), &mut errors);
    if !errors.is_empty() {
        return "refused";
    }
    let spec: Value = serde_json::from_str(include_str!("object.json")).unwrap();
    let object = json!({"spec": spec});
    assert_eq!(schema.validate(&object, None).iter().next(), None);
    match schema.evaluate(&object, None).iter().next() {
        None => "true",
        Some(error) if error.detail == "is false" => "false",
        Some(_) => "error",
    }
}

#[test]
fn rules_have_the_outcomes_that_they_have_in_kubernetes() {
    let lines = include_str!("rules.txt").lines();
    let cases = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let differences: Vec<String> = cases
        .filter_map(|line| {
            let (expect, rule) = line.split_once(' ').unwrap();
            let got = outcome(rule.trim());
            (got != expect).then(|| format!("{line}: {got}"))
        })
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn extensions_that_kubernetes_lacks_pass_the_checker() {
    for rule in [
        "math.greatest(1, 2, 3) + math.least([1]) + math.abs(-1) == 5",
        "base64.decode(base64.encode(self.data)) == self.data",
        "cel.bind(x, self.ints, x.sort().reverse().distinct().slice(0, 1) == [3])",
        "[lists.range(2)].flatten() == self.ints.sortBy(x, x).map(x, x < 3, x - 1)",
        "quantity('-1').sign() == -1",
    ] {
        assert_eq!(outcome(rule), "true", "{rule}");
    }
}

#[test]
fn a_literal_pattern_is_not_charged_for_compilation_at_every_item() {
    let item =
        json!({"type": "string", "x-kubernetes-validations": [{"rule": "self.matches('^a+$')"}]});
    let schema = schema_of(
        json!({"type": "object", "properties": {"list": {"type": "array", "items": item}}}),
    );
    let errors = schema.evaluate(&json!({"list": vec!["a"; 2_000]}), None);
    assert_eq!(errors.iter().next(), None);
}
