//! Roles and bindings in the system namespaces.

use super::Grants::{self, Named, On};
use super::READ;

/// The name of the `kube-system` ConfigMap with which aggregated API servers authenticate this one.
/// With the suffix `-reader`, it names the role that may read it.
pub const AUTHENTICATION_FOR_OTHERS: &str = "extension-apiserver-authentication";

const EVENTS: Grants = On("create,patch,update", ",events.k8s.io", "events");
const MANAGER: (&str, &str) = ("User", "system:kube-controller-manager");
const SCHEDULER: (&str, &str) = ("User", "system:kube-scheduler");

/// A namespaced role with its binding. `bound_by` is the binding's name.
pub(super) struct Row {
    pub(super) namespace: &'static str,
    pub(super) name: &'static str,
    pub(super) rules: &'static [Grants],
    pub(super) bound_by: &'static str,
    pub(super) subjects: &'static [(&'static str, &'static str)],
}

pub(super) const ROWS: &[Row] = &[
    // Join tokens, and the names that nodes have taken.
    Row {
        namespace: "kube-system",
        name: "euston:controller:cloud",
        rules: &[On("create,delete,deletecollection", "", "secrets")],
        bound_by: "euston:controller:cloud",
        subjects: &[("Group", "system:euston:controller:cloud")],
    },
    Row {
        namespace: "kube-public",
        name: "system:controller:bootstrap-signer",
        rules: &[
            On(READ, "", "configmaps"),
            Named("update", "", "configmaps", "cluster-info"),
            EVENTS,
        ],
        bound_by: "system:controller:bootstrap-signer",
        subjects: &[("ServiceAccount", "kube-system/bootstrap-signer")],
    },
    Row {
        namespace: "kube-system",
        name: "extension-apiserver-authentication-reader",
        rules: &[Named(READ, "", "configmaps", AUTHENTICATION_FOR_OTHERS)],
        bound_by: "system::extension-apiserver-authentication-reader",
        subjects: &[MANAGER, SCHEDULER],
    },
    Row {
        namespace: "kube-system",
        name: "system::leader-locking-kube-controller-manager",
        rules: &[
            On("watch", "", "configmaps"),
            Named("get,update", "", "configmaps", "kube-controller-manager"),
        ],
        bound_by: "system::leader-locking-kube-controller-manager",
        subjects: &[
            MANAGER,
            ("ServiceAccount", "kube-system/kube-controller-manager"),
        ],
    },
    Row {
        namespace: "kube-system",
        name: "system::leader-locking-kube-scheduler",
        rules: &[
            On("watch", "", "configmaps"),
            Named("get,update", "", "configmaps", "kube-scheduler"),
        ],
        bound_by: "system::leader-locking-kube-scheduler",
        subjects: &[SCHEDULER, ("ServiceAccount", "kube-system/kube-scheduler")],
    },
    Row {
        namespace: "kube-system",
        name: "system:controller:bootstrap-signer",
        rules: &[On(READ, "", "secrets")],
        bound_by: "system:controller:bootstrap-signer",
        subjects: &[("ServiceAccount", "kube-system/bootstrap-signer")],
    },
    Row {
        namespace: "kube-system",
        name: "system:controller:cloud-provider",
        rules: &[On("create,get,list,watch", "", "configmaps")],
        bound_by: "system:controller:cloud-provider",
        subjects: &[("ServiceAccount", "kube-system/cloud-provider")],
    },
    Row {
        namespace: "kube-system",
        name: "system:controller:token-cleaner",
        rules: &[On("delete,get,list,watch", "", "secrets"), EVENTS],
        bound_by: "system:controller:token-cleaner",
        subjects: &[("ServiceAccount", "kube-system/token-cleaner")],
    },
];
