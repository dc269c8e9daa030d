//! RBAC roles and bindings. Follows `k8s.io/kubernetes/pkg/apis/rbac` (defaults, validation).

mod binding;
mod role;

pub use binding::{ClusterRoleBindingStrategy, RoleBindingStrategy};
pub use role::{ClusterRoleStrategy, RoleStrategy};

use euston_model::kind::Kind;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(ClusterRoleStrategy, "clusterrole", false).decides(),
        Kind::new(ClusterRoleBindingStrategy, "clusterrolebinding", false).decides(),
        Kind::new(RoleStrategy, "role", true).decides(),
        Kind::new(RoleBindingStrategy, "rolebinding", true).decides(),
    ]
}
