//! Whether a rule of a FlowSchema matches a request.

use euston_access::user::{NODES, service_account_of};
use euston_access::{RequestAttributes, User};
use k8s_openapi::api::flowcontrol::v1::{PolicyRulesWithSubjects, Subject};

pub(super) fn matches(
    rule: &PolicyRulesWithSubjects,
    user: &User,
    asked: &RequestAttributes<'_>,
) -> bool {
    rule.subjects.iter().any(|subject| includes(subject, user))
        && match asked {
            RequestAttributes::Resource(action) => {
                rule.resource_rules.iter().flatten().any(|rule| {
                    let covers = |pattern: &String| {
                        let named = pattern.split_once('/').unwrap_or((pattern, ""));
                        pattern == "*" || named == (action.resource, action.subresource)
                    };
                    has(&rule.verbs, action.verb)
                        && has(&rule.api_groups, action.group)
                        && rule.resources.iter().any(covers)
                        && match action.namespace {
                            "" => rule.cluster_scope == Some(true),
                            namespace => {
                                has(rule.namespaces.as_deref().unwrap_or_default(), namespace)
                            }
                        }
                })
            }
            RequestAttributes::Path { verb, path } => {
                rule.non_resource_rules.iter().flatten().any(|rule| {
                    // A pattern also covers the paths below it.
                    let covers = |pattern: &String| {
                        let below = path.strip_prefix(pattern.trim_end_matches(['*', '/']));
                        pattern == path || below.is_some_and(|below| below.starts_with('/'))
                    };
                    has(&rule.verbs, verb) && rule.non_resource_urls.iter().any(covers)
                })
            }
        }
}

/// A node matches only subjects that name it or the group of nodes, so that a schema for all users cannot starve nodes.
fn includes(subject: &Subject, user: &User) -> bool {
    let wildcard = |name: &str| name == "*" && user.node().is_none();
    match (&subject.user, &subject.group, &subject.service_account) {
        (Some(one), ..) => one.name == user.name || wildcard(&one.name),
        (_, Some(group), _) => {
            (user.is_in(&group.name) && (group.name == NODES || user.node().is_none()))
                || wildcard(&group.name)
        }
        (_, _, Some(account)) => service_account_of(&user.name).is_some_and(|(namespace, name)| {
            account.namespace == namespace && (account.name == "*" || account.name == name)
        }),
        _ => false,
    }
}

fn has(list: &[String], value: &str) -> bool {
    list.iter().any(|item| item == value || item == "*")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fairness::defaults::{everything, paths, resources};
    use crate::testing::{asked, user};

    #[test]
    fn subjects_select_users_but_nodes_only_by_name() {
        let node = "system:node:n system:nodes";
        for (subject, by, expect) in [
            ("User=ann", "ann", true),
            ("User=ann", "bob", false),
            ("User=*", "bob", true),
            ("Group=dev", "bob dev", true),
            ("Group=dev", "dev", false),
            ("ServiceAccount=a", "system:serviceaccount:a:x", true),
            ("ServiceAccount=a", "system:serviceaccount:ab:x", false),
            ("User=*", node, false),
            ("Group=*", node, false),
            ("Group=system:authenticated", node, false),
            ("Group=system:nodes", node, true),
            ("User=system:node:n", node, true),
        ] {
            let found = matches(&everything(subject), &user(by), &asked("get pods"));
            assert_eq!(found, expect, "{subject} {by}");
        }
    }

    #[test]
    fn rules_select_requests() {
        let mut pods = resources("get", "", "pods nodes/status", None);
        pods.namespaces = Some(vec!["a".to_owned()]);
        let rule = PolicyRulesWithSubjects {
            resource_rules: Some(vec![pods]),
            non_resource_rules: Some(paths("get", "/healthz /openapi/*")),
            ..everything("User=*")
        };
        for (request, expect) in [
            ("get pods a", true),
            ("get pods b", false),
            ("get pods", false),
            ("list pods a", false),
            ("get pods.apps a", false),
            ("get pods/status a", false),
            ("get nodes/status a", true),
            ("get /healthz", true),
            ("get /healthz/etcd", true),
            ("get /healthzz", false),
            ("get /openapi/v3", true),
            ("get /openapi", false),
            ("put /healthz", false),
        ] {
            let found = matches(&rule, &user("ann"), &asked(request));
            assert_eq!(found, expect, "{request}");
        }
    }
}
