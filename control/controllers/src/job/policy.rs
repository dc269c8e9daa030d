//! Evaluates a Job's pod failure policy and success policy. See
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#pod-failure-policy> and
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#success-policy>.

use k8s_openapi::api::batch::v1::{
    PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule, SuccessPolicy,
    SuccessPolicyRule,
};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use super::indexes::Indexes;

/// The action of the first rule that matches a failed pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The failure counts towards the back-off limit. This is the default.
    Count,
    /// The failure is not counted.
    Ignore,
    /// The index fails immediately, regardless of its limit.
    FailIndex,
    /// The Job has failed, for this reason.
    FailJob(String),
}

pub(super) fn judge(policy: Option<&PodFailurePolicy>, pod: &Pod) -> Verdict {
    let rules = policy.into_iter().flat_map(|policy| &policy.rules);
    let mut matching = rules.enumerate().filter_map(|(place, rule)| {
        let why = matches(rule, pod)?;
        Some((place, rule, why))
    });
    let Some((place, rule, why)) = matching.next() else {
        return Verdict::Count;
    };
    match rule.action.as_str() {
        "Ignore" => Verdict::Ignore,
        "FailIndex" => Verdict::FailIndex,
        "FailJob" => Verdict::FailJob(format!("{why} matching FailJob rule at index {place}")),
        _ => Verdict::Count,
    }
}

/// If the rule matches the pod, the start of a message that describes the match.
fn matches(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let meta = &pod.metadata;
    let (namespace, name) = (
        meta.namespace.as_deref().unwrap_or_default(),
        meta.name.as_deref().unwrap_or_default(),
    );
    if let Some(wanted) = &rule.on_exit_codes {
        let main = status.container_statuses.iter().flatten();
        let init = status.init_container_statuses.iter().flatten();
        let (container, code) = main.chain(init).find_map(|container| {
            let code = exit_code(container).filter(|&code| wants(wanted, container, code))?;
            Some((&container.name, code))
        })?;
        return Some(format!(
            "Container {container} for pod {namespace}/{name} failed with exit code {code}"
        ));
    }
    let patterns = rule.on_pod_conditions.as_deref().unwrap_or_default();
    let mut conditions = status.conditions.iter().flatten();
    let found = conditions.find(|condition| {
        patterns.iter().any(|pattern| {
            let wanted = pattern.status.as_deref().unwrap_or("True");
            pattern.type_ == condition.type_ && wanted == condition.status
        })
    })?;
    Some(format!(
        "Pod {namespace}/{name} has condition {}",
        found.type_
    ))
}

fn exit_code(container: &ContainerStatus) -> Option<i32> {
    let ended = container.state.as_ref()?.terminated.as_ref()?;
    Some(ended.exit_code)
}

fn wants(
    wanted: &PodFailurePolicyOnExitCodesRequirement,
    container: &ContainerStatus,
    code: i32,
) -> bool {
    let named = wanted.container_name.as_ref();
    // Exit code 0 never matches, even with `NotIn`.
    code != 0
        && named.is_none_or(|name| *name == container.name)
        && wanted.values.contains(&code) == (wanted.operator == "In")
}

/// Kubernetes' message for the first success rule that is met, if any.
pub(super) fn fulfilled(
    policy: Option<&SuccessPolicy>,
    succeeded: &Indexes,
    completions: i32,
) -> Option<String> {
    let mut rules = policy?.rules.iter();
    let place = rules.position(|rule| is_fulfilled(rule, succeeded, completions))?;
    Some(format!("Matched rules at index {place}"))
}

fn is_fulfilled(rule: &SuccessPolicyRule, succeeded: &Indexes, completions: i32) -> bool {
    if succeeded.len() == 0 {
        return false;
    }
    let enough = rule
        .succeeded_count
        .and_then(|count| usize::try_from(count).ok());
    let Some(named) = &rule.succeeded_indexes else {
        return enough.is_some_and(|enough| succeeded.len() >= enough);
    };
    let named = Indexes::parse(named, completions);
    let done = named.common(succeeded);
    named.len() > 0 && done >= enough.unwrap_or(usize::MAX).min(named.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::pod;
    use serde_json::{Value, json};

    fn failed(containers: &[(&str, i32)], condition: Option<(&str, &str)>) -> Pod {
        let mut pod = pod("p", false);
        let containers: Vec<Value> = containers
            .iter()
            .map(|(name, code)| {
                json!({ "name": name, "image": "i", "imageID": "", "ready": false, "restartCount": 0,
                    "state": { "terminated": { "exitCode": code } } })
            })
            .collect();
        let mut status = json!({ "phase": "Failed", "containerStatuses": containers });
        if let Some((type_, value)) = condition {
            status["conditions"] = json!([{ "type": type_, "status": value }]);
        }
        pod.status = serde_json::from_value(status).unwrap();
        pod
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        let on = |operator: &str, values: &[i32], container: Option<&str>| json!({ "onExitCodes": { "operator": operator, "values": values, "containerName": container } });
        let disrupted = json!({ "onPodConditions": [{ "type": "DisruptionTarget" }] });
        let check = |rules: &[(&str, &Value)], pod: &Pod, expect: &Verdict| {
            let rules: Vec<Value> = rules
                .iter()
                .map(|(action, rule)| {
                    let mut rule = (*rule).clone();
                    rule["action"] = json!(action);
                    rule
                })
                .collect();
            let policy = serde_json::from_value(json!({ "rules": rules })).unwrap();
            assert_eq!(judge(Some(&policy), pod), *expect, "{rules:?}");
        };
        let fail = |why: &str| Verdict::FailJob(why.to_owned());
        let one = failed(&[("main", 42)], None);
        check(&[], &one, &Verdict::Count);
        check(
            &[("Ignore", &on("In", &[42], None))],
            &one,
            &Verdict::Ignore,
        );
        check(&[("Ignore", &on("In", &[41], None))], &one, &Verdict::Count);
        check(
            &[("Ignore", &on("NotIn", &[41], None))],
            &one,
            &Verdict::Ignore,
        );
        check(
            &[("Ignore", &on("NotIn", &[42], None))],
            &one,
            &Verdict::Count,
        );
        check(
            &[
                ("Count", &on("In", &[42], None)),
                ("Ignore", &on("In", &[42], None)),
            ],
            &one,
            &Verdict::Count,
        );
        check(
            &[("FailIndex", &on("In", &[42], Some("main")))],
            &one,
            &Verdict::FailIndex,
        );
        check(
            &[("FailIndex", &on("In", &[42], Some("other")))],
            &one,
            &Verdict::Count,
        );
        check(
            &[("Ignore", &disrupted), ("FailJob", &on("In", &[42], None))],
            &one,
            &fail(
                "Container main for pod ns/p failed with exit code 42 matching FailJob rule at index 1",
            ),
        );
        let two = failed(&[("main", 0), ("side", 3)], None);
        check(
            &[("Ignore", &on("NotIn", &[3], None))],
            &two,
            &Verdict::Count,
        );
        check(&[("Ignore", &on("In", &[3], None))], &two, &Verdict::Ignore);
        let moved = failed(&[], Some(("DisruptionTarget", "True")));
        check(&[("Ignore", &disrupted)], &moved, &Verdict::Ignore);
        check(
            &[("FailJob", &disrupted)],
            &moved,
            &fail("Pod ns/p has condition DisruptionTarget matching FailJob rule at index 0"),
        );
        let not_moved = failed(&[], Some(("DisruptionTarget", "False")));
        check(&[("Ignore", &disrupted)], &not_moved, &Verdict::Count);
        assert_eq!(judge(None, &one), Verdict::Count);
    }

    #[test]
    fn enough_of_the_right_indexes_are_a_success() {
        for (indexes, count, succeeded, expect) in [
            (None, Some(2), "0", false),
            (None, Some(2), "0,7", true),
            (None, Some(0), "", false),
            (Some("0-2"), None, "0,1", false),
            (Some("0-2"), None, "0-5", true),
            (Some("0-2"), Some(1), "3-9", false),
            (Some("0-2"), Some(1), "2-9", true),
            (Some(""), None, "0-9", false),
            (Some("50-60"), None, "0-9", false),
            (None, Some(-1), "0", false),
        ] {
            let rule = SuccessPolicyRule {
                succeeded_count: count,
                succeeded_indexes: indexes.map(str::to_owned),
            };
            let policy = SuccessPolicy {
                rules: vec![
                    SuccessPolicyRule {
                        succeeded_count: Some(11),
                        succeeded_indexes: None,
                    },
                    rule,
                ],
            };
            let told = fulfilled(Some(&policy), &Indexes::parse(succeeded, 10), 10);
            let expect = expect.then(|| "Matched rules at index 1".to_owned());
            assert_eq!(told, expect, "{indexes:?} {count:?} {succeeded}");
        }
        assert_eq!(fulfilled(None, &Indexes::parse("0", 1), 1), None);
    }
}
