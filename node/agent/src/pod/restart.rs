//! When a container that ended is started again: its pod's policy, its own, and its own rules
//! (KEP-5307, KEP-5532).

use k8s_openapi::api::core::v1 as core;

/// The policy where no rule says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restart {
    Always,
    OnFailure,
    Never,
}

impl Restart {
    /// As the API spells it; `Always` where nothing is said.
    pub(crate) fn parse(text: Option<&str>) -> Self {
        match text {
            Some("OnFailure") => Self::OnFailure,
            Some("Never") => Self::Never,
            _ => Self::Always,
        }
    }

    fn wants(self, exit_code: i32) -> bool {
        match self {
            Self::Always => true,
            Self::OnFailure => exit_code != 0,
            Self::Never => false,
        }
    }
}

/// A policy with the exceptions to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RestartRules {
    policy: Restart,
    rules: Vec<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    next: Next,
    /// The rule matches these exit codes or, with `others`, all other codes.
    codes: Vec<i32>,
    others: bool,
}

/// What happens after a container exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// It stays as it ended.
    Rest,
    /// It is started again.
    Again,
    /// All containers of the pod restart, init containers first.
    AllAgain,
}

impl RestartRules {
    pub(crate) fn new(policy: Restart, rules: Option<&Vec<core::ContainerRestartRule>>) -> Self {
        let rules = rules.into_iter().flatten().filter_map(|rule| {
            let codes = rule.exit_codes.as_ref()?;
            Some(Rule {
                next: match rule.action.as_str() {
                    "Restart" => Next::Again,
                    "RestartAllContainers" => Next::AllAgain,
                    _ => return None,
                },
                codes: codes.values.clone().unwrap_or_default(),
                others: codes.operator == "NotIn",
            })
        });
        Self {
            policy,
            rules: rules.collect(),
        }
    }

    /// The first rule that matches the exit code decides, otherwise the policy.
    pub(crate) fn after(&self, exit_code: i32) -> Next {
        let rule = self
            .rules
            .iter()
            .find(|rule| rule.codes.contains(&exit_code) != rule.others);
        match rule {
            Some(rule) => rule.next,
            None if self.policy.wants(exit_code) => Next::Again,
            None => Next::Rest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_first_rule_that_knows_the_code_decides() {
        let rules: Vec<core::ContainerRestartRule> = serde_json::from_value(json!([
            {"action": "Restart", "exitCodes": {"operator": "In", "values": [42, 43]}},
            {"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [43, 88]}},
            {"action": "Restart", "exitCodes": {"operator": "NotIn", "values": [0, 1, 2, 88]}},
            {"action": "Dance", "exitCodes": {"operator": "In", "values": [1]}},
        ]))
        .unwrap();
        for (policy, code, expect) in [
            (Restart::Never, 42, Next::Again),
            (Restart::Never, 43, Next::Again),
            (Restart::Never, 88, Next::AllAgain),
            (Restart::Never, 7, Next::Again),
            (Restart::Never, 1, Next::Rest),
            (Restart::OnFailure, 1, Next::Again),
            (Restart::OnFailure, 0, Next::Rest),
            (Restart::Always, 0, Next::Again),
        ] {
            let got = RestartRules::new(policy, Some(&rules)).after(code);
            assert_eq!(got, expect, "{policy:?} {code}");
        }
    }
}
