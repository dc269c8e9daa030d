//! The `audit.k8s.io/v1` Policy: <https://kubernetes.io/docs/reference/config-api/apiserver-audit.v1/>.

use euston_access::{Action, RequestAttributes, User};
use euston_api::field::{ErrorList, Path};
use euston_api::{keyvalue, names};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

const API_VERSION: &str = "audit.k8s.io/v1";

/// Resources whose bodies contain credentials: group, resource and subresource.
const CREDENTIALS: [(&str, &str, &str); 3] = [
    ("", "secrets", ""),
    ("", "serviceaccounts", "token"),
    ("authentication.k8s.io", "tokenreviews", ""),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(super) enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
pub(super) enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    Panic,
}

/// Which requests are recorded, and in how much detail.
#[derive(Debug)]
pub struct Policy(Document);

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    #[serde(deserialize_with = "or_default")]
    api_version: String,
    #[serde(deserialize_with = "or_default")]
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: IgnoredAny,
    #[serde(deserialize_with = "list")]
    rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default")]
    omit_stages: Vec<Stage>,
    #[serde(deserialize_with = "or_default")]
    omit_managed_fields: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Option<Level>,
    #[serde(deserialize_with = "list")]
    users: Vec<String>,
    #[serde(deserialize_with = "list")]
    user_groups: Vec<String>,
    #[serde(deserialize_with = "list")]
    verbs: Vec<String>,
    #[serde(deserialize_with = "list")]
    resources: Vec<GroupResources>,
    #[serde(deserialize_with = "list")]
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs", deserialize_with = "list")]
    non_resource_urls: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct GroupResources {
    #[serde(deserialize_with = "or_default")]
    group: String,
    #[serde(deserialize_with = "list")]
    resources: Vec<String>,
    #[serde(deserialize_with = "list")]
    resource_names: Vec<String>,
}

/// Kubernetes reads a key without a value, which is null, as the zero value.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// [`or_default`] for a list and its items.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    let items: Vec<Option<T>> = or_default(from)?;
    Ok(items.into_iter().map(Option::unwrap_or_default).collect())
}

/// What is recorded of one request.
#[derive(Debug, PartialEq)]
pub(crate) struct Decision {
    pub(super) level: Level,
    pub(super) omit_stages: Vec<Stage>,
    pub(super) omit_managed_fields: bool,
    /// The request carries credentials or data, which must not reach the log.
    pub(super) confidential: bool,
}

impl Policy {
    /// The text of the policy that applies if none is configured.
    pub const DEFAULT: &str = include_str!("default_policy.yaml");

    /// Reads a policy in YAML or JSON.
    ///
    /// # Errors
    /// A message that names the invalid fields.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let json = euston_types::yaml::to_json(text)?;
        let (document, _) = euston_types::decode::decode::<Document>(&json, None)
            // The position refers to the converted text, not to the file.
            .map_err(|why| match why.rsplit_once(" at line ") {
                Some((why, _)) => why.to_owned(),
                None => why,
            })?;
        let errors = document.validate();
        match errors.is_empty() {
            true => Ok(Policy(document)),
            false => Err(errors.to_string()),
        }
    }

    /// Whether the first matching rule selects the request's resource by name.
    pub(super) fn names(&self, user: &User, asked: &RequestAttributes<'_>) -> bool {
        let RequestAttributes::Resource(action) = asked else {
            return false;
        };
        let rule = self.0.rules.iter().find(|rule| rule.matches(user, asked));
        rule.is_some_and(|rule| rule.names(action))
    }

    /// Applies the first matching rule. `None` if the request is not recorded.
    pub(crate) fn decide(&self, user: &User, asked: &RequestAttributes<'_>) -> Option<Decision> {
        let policy = &self.0;
        let rule = policy.rules.iter().find(|rule| rule.matches(user, asked))?;
        let level = rule.level.filter(|level| *level != Level::None)?;
        let confidential = matches!(asked, RequestAttributes::Resource(action)
            if CREDENTIALS.contains(&(action.group, action.resource, action.subresource))
                && (level == Level::Metadata || !rule.names(action)));
        Some(Decision {
            level: if confidential { Level::Metadata } else { level },
            omit_stages: [&policy.omit_stages[..], &rule.omit_stages].concat(),
            omit_managed_fields: rule
                .omit_managed_fields
                .unwrap_or(policy.omit_managed_fields),
            confidential: confidential || is_bucket_data(asked),
        })
    }
}

/// Whether the request's query and error messages can quote the keys and values of a bucket.
pub(super) fn is_bucket_data(asked: &RequestAttributes<'_>) -> bool {
    let data = (keyvalue::GROUP, keyvalue::BUCKETS, keyvalue::DATA);
    matches!(asked, RequestAttributes::Resource(action)
        if (action.group, action.resource, action.subresource) == data)
}

impl Document {
    fn validate(&self) -> ErrorList {
        let mut errors = ErrorList::new();
        if self.api_version != API_VERSION {
            errors.not_supported(Path::new("apiVersion"), &self.api_version, &[API_VERSION]);
        }
        if self.kind != "Policy" {
            errors.not_supported(Path::new("kind"), &self.kind, &["Policy"]);
        }
        if self.rules.is_empty() {
            errors.required(Path::new("rules"), "a policy needs at least one rule");
        }
        for (index, rule) in self.rules.iter().enumerate() {
            rule.validate(&Path::new("rules").index(index), &mut errors);
        }
        errors
    }
}

impl Rule {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        if self.level.is_none() {
            errors.required(path.child("level"), "");
        }
        let urls = path.child("nonResourceURLs");
        for (index, url) in self.non_resource_urls.iter().enumerate() {
            let literal = url.strip_suffix('*').unwrap_or(url);
            if url != "*" && (!literal.starts_with('/') || literal.contains('*')) {
                let rule = "must start with '/', and may have '*' only at its end";
                errors.invalid(urls.index(index), url, rule);
            }
        }
        if !self.non_resource_urls.is_empty() && self.selects_resources() {
            errors.forbidden(urls, "cannot be combined with resources or namespaces");
        }
        for (index, selected) in self.resources.iter().enumerate() {
            let (path, group) = (path.child("resources").index(index), &selected.group);
            if !group.is_empty() && group != "*" {
                errors.invalid_each(&path.child("group"), group, names::dns1123_subdomain(group));
            }
            if !selected.resource_names.is_empty() && selected.resources.is_empty() {
                errors.forbidden(path.child("resourceNames"), "requires resources");
            }
        }
    }

    fn selects_resources(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    fn matches(&self, user: &User, asked: &RequestAttributes<'_>) -> bool {
        let (groups, urls) = (&self.user_groups, &self.non_resource_urls);
        let by_user = selects(&self.users, &user.name)
            && (groups.is_empty() || groups.iter().any(|group| user.is_in(group)));
        by_user
            && match asked {
                RequestAttributes::Resource(action) => {
                    selects(&self.verbs, action.verb)
                        && urls.is_empty()
                        && selects(&self.namespaces, action.namespace)
                        && (self.resources.is_empty()
                            || self.resources.iter().any(|r| r.matches(action, true)))
                }
                RequestAttributes::Path { verb, path } => {
                    let covers = |url: &String| match url.strip_suffix('*') {
                        Some(prefix) => path.starts_with(prefix),
                        None => url == path,
                    };
                    selects(&self.verbs, verb)
                        && !self.selects_resources()
                        && (urls.is_empty() || urls.iter().any(covers))
                }
            }
    }

    /// True if the rule selects the resource by its name, not through a wildcard.
    fn names(&self, action: &Action<'_>) -> bool {
        self.resources.iter().any(|r| r.matches(action, false))
    }
}

impl GroupResources {
    fn matches(&self, action: &Action<'_>, wildcards: bool) -> bool {
        let is = |pattern: &str, name: &str| pattern == name || (wildcards && pattern == "*");
        let covers = |pattern: &String| match pattern.split_once('/') {
            Some(("*", subresource)) => wildcards && subresource == action.subresource,
            Some((resource, subresource)) => {
                resource == action.resource && is(subresource, action.subresource)
            }
            None if pattern == "*" => wildcards,
            None => pattern == action.resource && action.subresource.is_empty(),
        };
        is(&self.group, action.group)
            && selects(&self.resource_names, action.name)
            && ((wildcards && self.resources.is_empty()) || self.resources.iter().any(covers))
    }
}

/// An empty list selects everything.
fn selects(list: &[String], value: &str) -> bool {
    list.is_empty() || list.iter().any(|item| item == value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{asked, user};

    fn parse(rules: &str) -> Result<Policy, String> {
        let text = format!("{{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{rules}]}}");
        Policy::parse(text.as_bytes())
    }

    fn level(policy: &Policy, by: &str, request: &str) -> Level {
        let decision = policy.decide(&user(by), &asked(request));
        decision.map_or(Level::None, |decision| decision.level)
    }

    #[test]
    fn a_rule_matches_as_in_kubernetes() {
        let check = |selector: &str, request: &str, expect: bool| {
            let policy = parse(&format!("{{level: Request, {selector}}}")).unwrap();
            let matched = level(&policy, "ann dev", request) == Level::Request;
            assert_eq!(matched, expect, "{selector}: {request}");
        };
        check("users: [ann]", "get /version", true);
        check("users: [bob]", "get /version", false);
        check("userGroups: [ops, dev]", "get pods", true);
        check("userGroups: [ops]", "get pods", false);
        check("verbs: [list]", "get pods", false);
        check(
            "verbs: null, users: null, omitStages: null",
            "get pods",
            true,
        );
        check(
            "resources: [{group: null, resources: null}]",
            "get pods",
            true,
        );
        check("resources: [{group: null}]", "get deployments.apps", false);
        check("namespaces: [null]", "get pods a", false);
        check("namespaces: [a]", "get pods a", true);
        check("namespaces: [a]", "get pods b", false);
        check("namespaces: ['']", "get nodes", true);
        check("namespaces: ['']", "get /version", false);
        check("nonResourceURLs: [/v2/*]", "put /v2/a/manifests/b", true);
        check("nonResourceURLs: [/v2]", "put /v2/a/manifests/b", false);
        check("nonResourceURLs: ['*']", "get pods", false);
        for (resources, request, expect) in [
            ("{group: apps}", "get deployments.apps", true),
            ("{group: apps}", "get pods", false),
            ("{group: '*'}", "get deployments.apps", true),
            ("{resources: [pods]}", "get pods/log", false),
            ("{resources: [pods/log]}", "get pods/log", true),
            ("{resources: [pods/log]}", "get pods", false),
            ("{resources: [pods/*]}", "get pods/log", true),
            ("{resources: ['*/log']}", "get pods/log", true),
            ("{resources: ['*/log']}", "get pods", false),
            ("{resources: ['*']}", "get pods/log", true),
            (
                "{resources: [pods], resourceNames: [p]}",
                "get pods a p",
                true,
            ),
            (
                "{resources: [pods], resourceNames: [p]}",
                "get pods a q",
                false,
            ),
        ] {
            check(&format!("resources: [{resources}]"), request, expect);
        }
    }

    #[test]
    fn credentials_are_recorded_only_by_a_rule_that_names_them() {
        let check = |selector: &str, request: &str, expect: Level| {
            let policy = parse(&format!("{{level: RequestResponse, {selector}}}")).unwrap();
            assert_eq!(level(&policy, "ann", request), expect, "{selector}");
        };
        for selector in ["", "resources: [{}]", "resources: [{resources: ['*']}]"] {
            check(selector, "get configmaps", Level::RequestResponse);
            check(selector, "get secrets", Level::Metadata);
            check(selector, "create serviceaccounts/token", Level::Metadata);
        }
        check(
            "",
            "create tokenreviews.authentication.k8s.io",
            Level::Metadata,
        );
        let named = "resources: [{resources: [secrets]}]";
        check(named, "get secrets", Level::RequestResponse);
    }

    #[test]
    fn the_default_policy_omits_only_routine_requests() {
        let policy = Policy::parse(Policy::DEFAULT.as_bytes()).unwrap();
        let (node, scheduler) = ("system:node:a system:nodes", "system:kube-scheduler");
        for (by, request, expect) in [
            ("ann", "get pods", Level::Metadata),
            ("ann", "put /v2/a/manifests/b", Level::Metadata),
            ("ann", "update leases.coordination.k8s.io", Level::Metadata),
            ("ann", "get /apis/apps/v1", Level::None),
            (node, "update leases.coordination.k8s.io", Level::None),
            (node, "watch pods", Level::None),
            (node, "get secrets", Level::Metadata),
            (node, "delete pods", Level::Metadata),
            (scheduler, "list pods", Level::None),
            (scheduler, "create pods/binding", Level::Metadata),
        ] {
            assert_eq!(level(&policy, by, request), expect, "{by}: {request}");
        }
    }

    #[test]
    fn an_invalid_policy_is_rejected_with_its_field() {
        for (rules, field) in [
            ("", "rules: Required value"),
            ("{users: [a]}", "rules[0].level: Required value"),
            ("{level: None}, {level: All}", "rules[1].level"),
            ("{level: None, user: [a]}", "unknown field `user`"),
            ("{level: null}", "rules[0].level: Required value"),
            ("{level: None, verb: null}", "unknown field `verb`"),
            ("{level: None, users: a}", "rules[0].users"),
            ("{level: None, omitStages: [End]}", "rules[0].omitStages[0]"),
            (
                "{level: None, nonResourceURLs: [/a*b]}",
                "rules[0].nonResourceURLs[0]",
            ),
            (
                "{level: None, nonResourceURLs: [/a], namespaces: [a]}",
                "rules[0].nonResourceURLs",
            ),
            (
                "{level: None, resources: [{group: apps/v1}]}",
                "rules[0].resources[0].group",
            ),
            (
                "{level: None, resources: [{resourceNames: [a]}]}",
                "rules[0].resources[0].resourceNames",
            ),
        ] {
            let error = parse(rules).unwrap_err();
            assert!(error.contains(field), "{rules}: {error}");
        }
        let error = Policy::parse(b"kind: Policy\nrules: [{level: None}]").unwrap_err();
        assert!(error.contains("apiVersion"), "{error}");
    }
}
