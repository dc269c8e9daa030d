//! Matches requests against the rules of policies and webhooks. Follows
//! `k8s.io/apiserver/pkg/admission/plugin/policy/matching` and `webhook/predicates/rules`.

use std::collections::BTreeMap;

use euston_api::selector::LabelSelector;
use euston_custom::cel::{Expression, Facts};
use k8s_openapi::api::admissionregistration::v1::{MatchResources, NamedRuleWithOperations};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as ApiSelector;

const ALL: &str = "*";

pub(super) type Labels = BTreeMap<String, String>;

/// The attributes of a request that rules match against.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    /// `CREATE`, `UPDATE`, `DELETE` or `CONNECT`.
    pub operation: &'a str,
    /// Group, version and plural name of the resource.
    pub resource: (&'a str, &'a str, &'a str),
    /// The other versions that it is served in.
    pub others: &'a [String],
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// The object's name. Empty if the server will generate it.
    pub name: &'a str,
    /// True for an object that is in a namespace.
    pub namespaced: bool,
    /// The labels of the object's namespace, or its own if it is a Namespace. `None` for other
    /// cluster-scoped objects.
    pub namespace: Option<&'a Labels>,
    /// The labels of the old and the new object.
    pub labels: [Option<&'a Labels>; 2],
}

/// Whether the request matches `of`.
pub fn matches(of: &MatchResources, subject: &Subject<'_>) -> bool {
    let exactly = of.match_policy.as_deref() == Some("Exact");
    let named = |rule: &NamedRuleWithOperations| rule_matches(rule, subject, exactly);
    let rules = of.resource_rules.as_deref().unwrap_or_default();
    let namespace = of.namespace_selector.as_ref();
    let object = of.object_selector.as_ref();
    let excluded = of.exclude_resource_rules.iter().flatten().any(named);
    !excluded
        && (rules.is_empty() || rules.iter().any(named))
        && subject
            .namespace
            .is_none_or(|labels| selects(namespace, Some(labels)))
        && subject.labels.iter().any(|labels| selects(object, *labels))
}

/// The version to which a matching request must be converted for the rules in `of`. `None` if its
/// own version matches.
pub fn version_for<'a>(of: &MatchResources, subject: &Subject<'a>) -> Option<&'a str> {
    let rules = of.resource_rules.as_deref().unwrap_or_default();
    if rules.is_empty() || rules.iter().any(|rule| rule_matches(rule, subject, true)) {
        return None;
    }
    let (group, _, plural) = subject.resource;
    let named = |rule: &NamedRuleWithOperations| {
        let mut others = subject.others.iter().map(String::as_str);
        others.find(|version| {
            let resource = (group, *version, plural);
            rule_matches(
                rule,
                &Subject {
                    resource,
                    ..*subject
                },
                true,
            )
        })
    };
    rules.iter().find_map(named)
}

/// Here an absent selector matches everything, like an empty one.
fn selects(selector: Option<&ApiSelector>, labels: Option<&Labels>) -> bool {
    match selector {
        None => true,
        // Selectors are validated on write. An invalid one matches nothing.
        Some(selector) => LabelSelector::from_api(Some(selector))
            .is_ok_and(|selector| selector.matches_optional(labels)),
    }
}

fn rule_matches(rule: &NamedRuleWithOperations, subject: &Subject<'_>, exactly: bool) -> bool {
    let has = |list: &Option<Vec<String>>, one: &str| {
        let mut list = list.iter().flatten();
        list.any(|entry| entry == ALL || entry == one)
    };
    let (group, version, plural) = subject.resource;
    let resource = |entry: &String| {
        let (name, below) = entry.split_once('/').unwrap_or((entry, ""));
        (name == ALL || name == plural) && (below == ALL || below == subject.subresource)
    };
    let scope = match rule.scope.as_deref() {
        Some("Namespaced") => subject.namespaced,
        Some("Cluster") => !subject.namespaced,
        _ => true,
    };
    let names = rule.resource_names.as_deref().unwrap_or_default();
    scope
        && has(&rule.operations, subject.operation)
        && has(&rule.api_groups, group)
        // With the `Equivalent` policy, a rule for any served version matches.
        && (has(&rule.api_versions, version)
            || !exactly && subject.others.iter().any(|other| has(&rule.api_versions, other)))
        && rule.resources.iter().flatten().any(resource)
        && (names.is_empty() || names.iter().any(|name| name == subject.name))
}

/// Whether all match conditions hold. A false condition takes precedence over errors in others.
///
/// # Errors
/// The first evaluation error.
pub fn are_met(facts: &mut Facts, conditions: &[Expression]) -> Result<bool, String> {
    let mut failed = None;
    for condition in conditions {
        match facts.is_so(condition) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(why) => failed = failed.or(Some(failure(condition, &why))),
        }
    }
    failed.map_or(Ok(true), Err)
}

/// The message for an expression that failed to evaluate.
pub fn failure(expression: &Expression, why: &str) -> String {
    format!(
        "expression '{}' resulted in error: {why}",
        expression.source()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_policy_is_about_what_its_rules_and_selectors_say() {
        let prod = Labels::from([("env".to_owned(), "prod".to_owned())]);
        let none = Labels::new();
        let check = |patch: Value, expect: bool| {
            let mut of = json!({"resourceRules": [{
                "operations": ["CREATE", "UPDATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"],
            }]});
            json_patch::merge(&mut of, &patch);
            let of: MatchResources = serde_json::from_value(of).unwrap();
            let subject = Subject {
                operation: "CREATE",
                resource: ("apps", "v1", "deployments"),
                others: &["v2".to_owned()],
                subresource: "",
                name: "web",
                namespaced: true,
                namespace: Some(&prod),
                labels: [None, Some(&none)],
            };
            assert_eq!(matches(&of, &subject), expect, "{patch}");
        };
        let rule = |patch: Value| {
            let mut rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]});
            json_patch::merge(&mut rule, &patch);
            json!({ "resourceRules": [rule] })
        };
        check(json!({}), true);
        check(rule(json!({})), true);
        check(rule(json!({"operations": ["DELETE"]})), false);
        check(rule(json!({"apiGroups": [""]})), false);
        check(rule(json!({"resources": ["deployments/*"]})), true);
        check(rule(json!({"resources": ["deployments/scale"]})), false);
        check(rule(json!({"scope": "Cluster"})), false);
        check(rule(json!({"resourceNames": ["web"]})), true);
        check(rule(json!({"resourceNames": ["api"]})), false);
        check(rule(json!({"apiVersions": ["v2"]})), true);
        let mut exactly = rule(json!({"apiVersions": ["v2"]}));
        exactly["matchPolicy"] = json!("Exact");
        check(exactly, false);
        check(rule(json!({"apiVersions": ["v3"]})), false);
        check(
            json!({"excludeResourceRules": [rule(json!({}))["resourceRules"][0]]}),
            false,
        );
        check(
            json!({"namespaceSelector": {"matchLabels": {"env": "prod"}}}),
            true,
        );
        check(
            json!({"namespaceSelector": {"matchLabels": {"env": "test"}}}),
            false,
        );
        check(
            json!({"objectSelector": {"matchLabels": {"env": "prod"}}}),
            false,
        );
        check(
            json!({"objectSelector": {"matchExpressions": [{"key": "skip", "operator": "DoesNotExist"}]}}),
            true,
        );
    }

    #[test]
    fn a_request_is_shown_in_its_own_version_if_a_rule_names_that() {
        let others = ["v1".to_owned(), "v1beta1".to_owned()];
        let subject = Subject {
            operation: "CREATE",
            resource: ("a.b", "v2", "things"),
            others: &others,
            subresource: "",
            name: "a",
            namespaced: true,
            namespace: None,
            labels: [None, None],
        };
        for (versions, expect) in [
            (json!([["v1"]]), Some("v1")),
            (json!([["v1beta1", "v1"]]), Some("v1")),
            (json!([["v1beta1"], ["v1"]]), Some("v1beta1")),
            (json!([["v1beta1"], ["v2"]]), None),
            (json!([["*"]]), None),
            (json!([]), None),
        ] {
            let rules = versions.as_array().unwrap().iter().map(|versions| {
                json!({ "operations": ["*"], "apiGroups": ["a.b"], "apiVersions": versions, "resources": ["things"] })
            });
            let of = json!({ "resourceRules": rules.collect::<Vec<_>>() });
            let of: MatchResources = serde_json::from_value(of).unwrap();
            assert_eq!(version_for(&of, &subject), expect, "{versions}");
        }
    }
}
