//! The default roles and bindings, and their reconciliation at startup. Follows
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/#default-roles-and-role-bindings>.

mod bindings;
mod controllers;
mod nodes;
mod own;
mod parts;
mod users;
mod within;

use std::collections::BTreeMap;

use k8s_openapi::api::rbac::v1::{
    AggregationRule, ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef,
    Subject,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::aggregate;
use crate::rule::{covers, grains};
use controllers::{CONTROLLERS, PREFIX};

pub use within::AUTHENTICATION_FOR_OTHERS;

/// The user of the cloud controllers and the node autoscaler.
pub const CLOUD_CONTROLLER: &str = "system:euston:cloud-controller";
/// The RBAC API group.
pub const GROUP: &str = "rbac.authorization.k8s.io";
/// With the value `false`, a role or binding is left alone at start.
pub const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const BOOTSTRAPPING: (&str, &str) = ("kubernetes.io/bootstrapping", "rbac-defaults");
const AGGREGATE_TO: &str = "rbac.authorization.k8s.io/aggregate-to-";

const READ: &str = "get,list,watch";
const WRITE: &str = "create,delete,deletecollection,patch,update";
const READ_WRITE: &str = "create,delete,deletecollection,get,list,patch,update,watch";

/// A rule: verbs; then group and resources (and names), or paths. Lists are separated by commas.
enum Grants {
    /// Verbs, group, resources.
    On(&'static str, &'static str, &'static str),
    /// Verbs, group, resources, names.
    Named(&'static str, &'static str, &'static str, &'static str),
    /// Verbs, paths.
    Paths(&'static str, &'static str),
}

struct RoleRow {
    name: &'static str,
    /// The aggregated role that includes this one, such as `admin`.
    part_of: &'static str,
    /// The aggregation label whose roles this one includes, such as `admin`.
    made_of: &'static str,
    rules: &'static [Grants],
}

const fn role(name: &'static str, rules: &'static [Grants]) -> RoleRow {
    RoleRow {
        name,
        part_of: "",
        made_of: "",
        rules,
    }
}

fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::to_owned).collect()
}

impl Grants {
    fn rule(&self) -> PolicyRule {
        match *self {
            Grants::On(verbs, group, resources) => PolicyRule {
                verbs: list(verbs),
                api_groups: Some(list(group)),
                resources: Some(list(resources)),
                ..PolicyRule::default()
            },
            Grants::Named(verbs, group, resources, names) => PolicyRule {
                resource_names: Some(list(names)),
                ..Grants::On(verbs, group, resources).rule()
            },
            Grants::Paths(verbs, paths) => PolicyRule {
                verbs: list(verbs),
                non_resource_urls: Some(list(paths)),
                ..PolicyRule::default()
            },
        }
    }
}

fn meta(name: &str) -> ObjectMeta {
    let pair = |(k, v): (&str, &str)| BTreeMap::from([(k.to_owned(), v.to_owned())]);
    ObjectMeta {
        name: Some(name.to_owned()),
        labels: Some(pair(BOOTSTRAPPING)),
        annotations: Some(pair((AUTO_UPDATE, "true"))),
        ..ObjectMeta::default()
    }
}

impl RoleRow {
    fn role(&self) -> ClusterRole {
        let mut metadata = meta(self.name);
        let label = |to: &str| (format!("{AGGREGATE_TO}{to}"), "true".to_owned());
        if !self.part_of.is_empty() {
            let labels = metadata.labels.get_or_insert_default();
            labels.extend([label(self.part_of)]);
        }
        let aggregation_rule = (!self.made_of.is_empty()).then(|| AggregationRule {
            cluster_role_selectors: Some(vec![LabelSelector {
                match_labels: Some([label(self.made_of)].into()),
                ..LabelSelector::default()
            }]),
        });
        ClusterRole {
            metadata,
            aggregation_rule,
            rules: Some(self.rules.iter().map(Grants::rule).collect()),
        }
    }
}

/// The group that has the role of one of the server's controllers.
pub fn controller_group(controller: &str) -> String {
    format!("system:{}{controller}", own::PREFIX)
}

/// All default ClusterRoles, with the rules of aggregated ones filled in.
pub fn cluster_roles() -> Vec<ClusterRole> {
    let tables = [users::ROLES, parts::ROLES, nodes::ROLES];
    let mut roles: Vec<ClusterRole> = tables.into_iter().flatten().map(RoleRow::role).collect();
    // Aggregate in table order, where the parts of `admin` come before it.
    for index in 0..roles.len() {
        let role = &roles[index];
        if let Some(aggregation) = &role.aggregation_rule {
            let name = role.metadata.name.as_deref().unwrap_or_default();
            let rules = aggregate::rules(name, aggregation, &roles);
            roles[index].rules = Some(rules);
        }
    }
    for (prefix, table) in [(PREFIX, CONTROLLERS), (own::PREFIX, own::CONTROLLERS)] {
        roles.extend(table.iter().map(|(name, rules)| ClusterRole {
            metadata: meta(&format!("{prefix}{name}")),
            aggregation_rule: None,
            rules: Some(rules.iter().map(Grants::rule).collect()),
        }));
    }
    roles
}

/// Every ClusterRoleBinding.
pub fn cluster_role_bindings() -> Vec<ClusterRoleBinding> {
    let binding = |name: &str, role: &str, to: &[(&str, &str)]| ClusterRoleBinding {
        metadata: meta(name),
        role_ref: role_ref("ClusterRole", role),
        subjects: Some(subjects(to)),
    };
    let rows = bindings::BINDINGS.iter();
    let rows = rows.map(|(name, role, to)| binding(name, role, to));
    let controllers = CONTROLLERS.iter().map(|(name, _)| {
        let (role, account) = (format!("{PREFIX}{name}"), format!("kube-system/{name}"));
        binding(&role, &role, &[("ServiceAccount", &account)])
    });
    let own = own::CONTROLLERS.iter().map(|(name, _)| {
        let role = format!("{}{name}", own::PREFIX);
        binding(&role, &role, &[("Group", &controller_group(name))])
    });
    rows.chain(controllers).chain(own).collect()
}

/// All default Roles and RoleBindings, which are in the system namespaces.
pub fn roles_within() -> Vec<(Role, RoleBinding)> {
    let meta = |namespace: &str, name: &str| ObjectMeta {
        namespace: Some(namespace.to_owned()),
        ..meta(name)
    };
    let row = |row: &within::Row| {
        let role = Role {
            metadata: meta(row.namespace, row.name),
            rules: Some(row.rules.iter().map(Grants::rule).collect()),
        };
        let binding = RoleBinding {
            metadata: meta(row.namespace, row.bound_by),
            role_ref: role_ref("Role", row.name),
            subjects: Some(subjects(row.subjects)),
        };
        (role, binding)
    };
    within::ROWS.iter().map(row).collect()
}

fn role_ref(kind: &str, name: &str) -> RoleRef {
    RoleRef {
        api_group: Some(GROUP.to_owned()),
        kind: kind.to_owned(),
        name: name.to_owned(),
    }
}

fn subjects(of: &[(&str, &str)]) -> Vec<Subject> {
    of.iter().map(|(kind, name)| subject(kind, name)).collect()
}

fn subject(kind: &str, name: &str) -> Subject {
    let (group, namespace, name) = match name.split_once('/') {
        Some((namespace, name)) => (None, Some(namespace.to_owned()), name),
        None => (Some(GROUP.to_owned()), None, name),
    };
    Subject {
        api_group: group,
        kind: kind.to_owned(),
        name: name.to_owned(),
        namespace,
    }
}

/// Whether an administrator disabled automatic updates for this object.
fn left_alone(meta: &ObjectMeta) -> bool {
    let auto = meta.annotations.as_ref().and_then(|a| a.get(AUTO_UPDATE));
    auto.is_some_and(|value| value == "false")
}

/// Adds the labels and annotations of `want` that `have` lacks. Returns whether it added any.
fn add_meta(have: &mut ObjectMeta, want: &ObjectMeta) -> bool {
    let pairs = [
        (&mut have.labels, &want.labels),
        (&mut have.annotations, &want.annotations),
    ];
    let mut added = false;
    for (have, want) in pairs {
        for (key, value) in want.iter().flatten() {
            let have = have.get_or_insert_default();
            if !have.contains_key(key) {
                have.insert(key.clone(), value.clone());
                added = true;
            }
        }
    }
    added
}

/// Reconciles a stored role at startup: restores missing permissions and keeps extra ones. `None`
/// if it needs no change or has automatic updates disabled.
pub fn restored_role(stored: &ClusterRole, want: &ClusterRole) -> Option<ClusterRole> {
    if left_alone(&stored.metadata) {
        return None;
    }
    let mut role = stored.clone();
    let mut changed = add_meta(&mut role.metadata, &want.metadata);
    if want.aggregation_rule.is_some() {
        // The aggregation controller sets its rules.
        if role.aggregation_rule.is_none() {
            role.aggregation_rule = want.aggregation_rule.clone();
            changed = true;
        }
        return changed.then_some(role);
    }
    let rules = role.rules.get_or_insert_default();
    for rule in want.rules.iter().flatten() {
        let held = |grain| rules.iter().any(|have| covers(have, &grain));
        if !grains(rule).all(held) {
            rules.push(rule.clone());
            changed = true;
        }
    }
    changed.then_some(role)
}

/// How a stored binding is reconciled at startup.
#[derive(Debug, PartialEq)]
pub enum Restored {
    /// No change is needed.
    Right,
    /// It gets the subjects that it lacks.
    Changed(Box<ClusterRoleBinding>),
    /// It refers to another role. `roleRef` is immutable, so the binding is deleted and recreated.
    Replaced,
}

/// As [`restored_role`], for a binding.
pub fn restored_binding(stored: &ClusterRoleBinding, want: &ClusterRoleBinding) -> Restored {
    if left_alone(&stored.metadata) {
        return Restored::Right;
    }
    if stored.role_ref != want.role_ref {
        return Restored::Replaced;
    }
    let mut binding = stored.clone();
    let mut changed = add_meta(&mut binding.metadata, &want.metadata);
    let subjects = binding.subjects.get_or_insert_default();
    for subject in want.subjects.iter().flatten() {
        if !subjects.contains(subject) {
            subjects.push(subject.clone());
            changed = true;
        }
    }
    if changed {
        Restored::Changed(Box::new(binding))
    } else {
        Restored::Right
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::Scope;
    use crate::rule::tests::{asked, rule};
    use crate::user::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED};
    use crate::{Policy, User};

    fn policy() -> Policy {
        let mut policy = Policy::default();
        for role in cluster_roles() {
            let name = role.metadata.name.unwrap();
            policy.set_role(Scope::Cluster, &name, role.rules);
        }
        for binding in cluster_role_bindings() {
            let subjects = binding.subjects.unwrap();
            let name = binding.metadata.name.unwrap();
            let bound = Some((&binding.role_ref, subjects.as_slice()));
            policy.set_binding(Scope::Cluster, &name, bound);
        }
        policy
    }

    #[test]
    fn every_binding_has_its_role_and_no_name_stands_twice() {
        let roles = cluster_roles();
        let mut names: Vec<_> = roles
            .iter()
            .map(|r| r.metadata.name.clone().unwrap())
            .collect();
        for binding in cluster_role_bindings() {
            assert!(names.contains(&binding.role_ref.name), "{binding:?}");
        }
        names.sort();
        let all = names.len();
        names.dedup();
        assert_eq!(names.len(), all);
        assert!(all > 30, "{all}");
    }

    #[test]
    fn built_in_identities_may_what_they_need_and_no_more() {
        let policy = policy();
        let check = |user: &User, yes: &[&str], no: &[&str]| {
            for (expect, list) in [(true, yes), (false, no)] {
                for text in list {
                    let got = policy.allows(user, &asked(text)).is_some();
                    assert_eq!(got, expect, "{}: {text}", user.name);
                }
            }
        };
        let nobody = User::anonymous();
        assert_eq!(nobody.name, ANONYMOUS);
        assert_eq!(nobody.groups, [UNAUTHENTICATED]);
        check(
            &nobody,
            &[
                "get /healthz",
                "get /livez",
                "get /readyz",
                "get /version",
                "get /version/",
            ],
            &[
                "get /",
                "get /api",
                "get /apis",
                "get /openapi/v2",
                "get /metrics",
                "post /healthz",
                "get - pods",
            ],
        );
        let bob = User::known("bob", []);
        assert_eq!(bob.groups, [AUTHENTICATED]);
        check(
            &bob,
            &[
                "get /healthz",
                "get /api",
                "get /apis/apps/v1",
                "get /openapi/v3",
                "create authorization.k8s.io selfsubjectaccessreviews",
                "create authorization.k8s.io selfsubjectrulesreviews",
                "create authentication.k8s.io selfsubjectreviews",
            ],
            &[
                "get - pods",
                "create authorization.k8s.io subjectaccessreviews",
                "create authentication.k8s.io tokenreviews",
                "get /v2/",
                "get /openid/v1/jwks",
            ],
        );
        check(
            &User::service_account("ns", "sa", ""),
            &[
                "get /openid/v1/jwks",
                "get /.well-known/openid-configuration",
                "get /api",
            ],
            &["get - pods", "get - secrets"],
        );
        check(
            &User::known("system:kube-scheduler", []),
            &[
                "create - pods/binding",
                "patch - pods/status",
                "delete - pods",
                "watch - nodes",
                "create events.k8s.io events",
            ],
            &["get - secrets", "create - pods", "update - nodes"],
        );
        check(
            &User::known("system:kube-controller-manager", []),
            &[
                "list - pods",
                "create - serviceaccounts/token",
                "create coordination.k8s.io leases",
            ],
            &["create - pods"],
        );
        check(
            &User::known("root", ["system:masters".to_owned()]),
            &["delete - nodes", "x y z", "post /x"],
            &[],
        );
        check(
            &User::known("system:node:n", ["system:nodes".to_owned()]),
            &[
                "list - services",
                "watch discovery.k8s.io endpointslices",
                "watch networking.k8s.io networkpolicies",
                "list networking.k8s.io ingresses",
                "list - nodes",
                "get /v2/x/manifests/v1",
            ],
            &["get - secrets", "put /v2/x/manifests/v1", "list - pods"],
        );
        check(
            &User::known(
                "system:bootstrap:abcdef",
                ["system:bootstrappers".to_owned()],
            ),
            &[
                "create certificates.k8s.io certificatesigningrequests",
                "get certificates.k8s.io certificatesigningrequests",
            ],
            &[
                "update certificates.k8s.io certificatesigningrequests/approval",
                "list - nodes",
            ],
        );
    }

    #[test]
    fn aggregated_roles_hold_each_other() {
        let mut policy = policy();
        let in_a = Scope::Namespace("ns");
        for role in ["admin", "edit", "view"] {
            let text = format!("{role} ClusterRole/{role} u:{role}");
            crate::policy::tests::bind(&mut policy, in_a, &text);
        }
        let check = |text: &str, admin: bool, edit: bool, view: bool| {
            for (role, expect) in [("admin", admin), ("edit", edit), ("view", view)] {
                let user = User::known(role, []);
                assert_eq!(
                    policy.allows(&user, &asked(text)).is_some(),
                    expect,
                    "{role}: {text}"
                );
            }
        };
        check("get - pods", true, true, true);
        check("get - pods/log", true, true, true);
        check("watch apps deployments", true, true, true);
        check("get - secrets", true, true, false);
        check("create - pods", true, true, false);
        check("create - pods/exec", true, true, false);
        check("get - pods/exec", true, true, false);
        check("create - pods/eviction", true, true, false);
        check("patch apps deployments/scale", true, true, false);
        check("create - serviceaccounts/token", true, true, false);
        check("impersonate - serviceaccounts", true, true, false);
        check(
            "create rbac.authorization.k8s.io rolebindings",
            true,
            false,
            false,
        );
        check("get rbac.authorization.k8s.io roles", true, false, false);
        check(
            "create authorization.k8s.io localsubjectaccessreviews",
            true,
            false,
            false,
        );
        check(
            "create rbac.authorization.k8s.io clusterroles",
            false,
            false,
            false,
        );
        check("create - resourcequotas", false, false, false);
        check("get - resourcequotas", true, true, true);
        check("update - namespaces", false, false, false);
        check("get - nodes", false, false, false);
    }

    #[test]
    fn stored_roles_get_back_what_they_lost_and_keep_what_they_gained() {
        let want = ClusterRole {
            metadata: meta("r"),
            rules: Some(vec![rule("get,list - pods"), rule("get - nodes")]),
            ..ClusterRole::default()
        };
        let check = |stored: &[&str], auto: &str, expect: Option<&[&str]>| {
            let mut role = want.clone();
            let annotations = role.metadata.annotations.as_mut().unwrap();
            annotations.insert(AUTO_UPDATE.to_owned(), auto.to_owned());
            role.rules = Some(stored.iter().map(|t| rule(t)).collect());
            let got = restored_role(&role, &want).map(|r| r.rules.unwrap());
            let expect = expect.map(|e| e.iter().map(|t| rule(t)).collect::<Vec<_>>());
            assert_eq!(got, expect, "{stored:?}");
        };
        check(&["get,list - pods", "get - nodes"], "true", None);
        check(&["* * *"], "true", None);
        check(
            &["get,list - pods"],
            "true",
            Some(&["get,list - pods", "get - nodes"]),
        );
        check(
            &["get - nodes", "get - pods"],
            "true",
            Some(&["get - nodes", "get - pods", "get,list - pods"]),
        );
        check(&[], "true", Some(&["get,list - pods", "get - nodes"]));
        check(&[], "false", None);
        let mut role = want.clone();
        role.metadata.labels = None;
        assert_eq!(restored_role(&role, &want), Some(want.clone()));
    }

    #[test]
    fn stored_bindings_get_back_their_subjects() {
        let want = &cluster_role_bindings()[0];
        assert_eq!(restored_binding(want, want), Restored::Right);
        let mut stored = want.clone();
        stored.subjects = Some(vec![subject("User", "ann")]);
        let Restored::Changed(changed) = restored_binding(&stored, want) else {
            panic!("it lacks a subject");
        };
        assert_eq!(changed.subjects.map(|s| s.len()), Some(2));
        stored.role_ref.name = "other".to_owned();
        assert_eq!(restored_binding(&stored, want), Restored::Replaced);
        stored.metadata.annotations = Some([(AUTO_UPDATE.to_owned(), "false".to_owned())].into());
        assert_eq!(restored_binding(&stored, want), Restored::Right);
    }
}
