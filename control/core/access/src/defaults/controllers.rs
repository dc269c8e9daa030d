//! Roles for the controllers of a cluster, a service account of `kube-system` each. Follows
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/#controller-roles>.

use super::Grants::{self, Named, On};
use super::{READ, READ_WRITE};

/// The prefix of a controller's role name.
pub(super) const PREFIX: &str = "system:controller:";

const LOOK: &str = "list,watch";
const CHANGE: &str = "patch,update";
const KEEP: &str = "create,delete,get,list,patch,update,watch";
const UPDATE: &str = "get,list,update,watch";
const EVENTS: Grants = On("create,patch,update", ",events.k8s.io", "events");
const WORKLOADS: &str = "apps,extensions";

/// A controller and its permissions.
pub(super) type Row = (&'static str, &'static [Grants]);

pub(super) const CONTROLLERS: &[Row] = &[
    (
        "attachdetach-controller",
        &[
            On(LOOK, "", "persistentvolumeclaims,persistentvolumes,pods"),
            On(READ, "", "nodes"),
            On(CHANGE, "", "nodes/status"),
            On(
                "create,delete,get,list,watch",
                "storage.k8s.io",
                "volumeattachments",
            ),
            On(READ, "storage.k8s.io", "csidrivers,csinodes"),
            EVENTS,
        ],
    ),
    (
        "certificate-controller",
        &[
            On(
                "delete,get,list,watch",
                "certificates.k8s.io",
                "certificatesigningrequests",
            ),
            On(
                "update",
                "certificates.k8s.io",
                "certificatesigningrequests/approval,certificatesigningrequests/status",
            ),
            Named(
                "approve",
                "certificates.k8s.io",
                "signers",
                "kubernetes.io/kube-apiserver-client-kubelet",
            ),
            Named(
                "sign",
                "certificates.k8s.io",
                "signers",
                "kubernetes.io/kube-apiserver-client,kubernetes.io/kube-apiserver-client-kubelet,kubernetes.io/kubelet-serving,kubernetes.io/legacy-unknown",
            ),
            On("create", "authorization.k8s.io", "subjectaccessreviews"),
            EVENTS,
        ],
    ),
    (
        "clusterrole-aggregation-controller",
        &[On(
            "escalate,get,list,patch,update,watch",
            super::GROUP,
            "clusterroles",
        )],
    ),
    (
        "cronjob-controller",
        &[
            On(UPDATE, "batch", "cronjobs"),
            On(KEEP, "batch", "jobs"),
            On("update", "batch", "cronjobs/finalizers,cronjobs/status"),
            On("delete,list,watch", "", "pods"),
            EVENTS,
        ],
    ),
    (
        "daemon-set-controller",
        &[
            On(READ, WORKLOADS, "daemonsets"),
            On(
                "update",
                WORKLOADS,
                "daemonsets/finalizers,daemonsets/status",
            ),
            On(LOOK, "", "nodes"),
            On("create,delete,list,patch,watch", "", "pods"),
            On("create", "", "pods/binding"),
            On(KEEP, "apps", "controllerrevisions"),
            EVENTS,
        ],
    ),
    (
        "deployment-controller",
        &[
            On(UPDATE, WORKLOADS, "deployments"),
            On(
                "update",
                WORKLOADS,
                "deployments/finalizers,deployments/status",
            ),
            On(KEEP, WORKLOADS, "replicasets"),
            On(UPDATE, "", "pods"),
            EVENTS,
        ],
    ),
    (
        "disruption-controller",
        &[
            On(READ, WORKLOADS, "deployments,replicasets"),
            On(READ, "", "replicationcontrollers"),
            On(READ, "policy", "poddisruptionbudgets"),
            On(READ, "apps", "statefulsets"),
            On("update", "policy", "poddisruptionbudgets/status"),
            On(CHANGE, "", "pods/status"),
            On("get", "*", "*/scale"),
            EVENTS,
        ],
    ),
    (
        "endpoint-controller",
        &[
            On(READ, "", "pods,services"),
            On("create,delete,get,list,update,watch", "", "endpoints"),
            On("create", "", "endpoints/restricted"),
            EVENTS,
        ],
    ),
    (
        "endpointslice-controller",
        &[
            On(READ, "", "nodes,pods,services"),
            On("update", "", "services/finalizers"),
            On(
                "create,delete,get,list,update,watch",
                "discovery.k8s.io",
                "endpointslices",
            ),
            EVENTS,
        ],
    ),
    (
        "endpointslicemirroring-controller",
        &[
            On(READ, "", "endpoints,services"),
            On("update", "", "endpoints/finalizers,services/finalizers"),
            On(
                "create,delete,get,list,update,watch",
                "discovery.k8s.io",
                "endpointslices",
            ),
            EVENTS,
        ],
    ),
    (
        "ephemeral-volume-controller",
        &[
            On(READ, "", "pods"),
            On("update", "", "pods/finalizers"),
            On("create,get,list,watch", "", "persistentvolumeclaims"),
            EVENTS,
        ],
    ),
    (
        "expand-controller",
        &[
            On("get,list,patch,update,watch", "", "persistentvolumes"),
            On(CHANGE, "", "persistentvolumeclaims/status"),
            On(READ, "", "persistentvolumeclaims"),
            EVENTS,
        ],
    ),
    (
        "generic-garbage-collector",
        &[On("delete,get,list,patch,update,watch", "*", "*"), EVENTS],
    ),
    (
        "horizontal-pod-autoscaler",
        &[
            On(READ, "autoscaling", "horizontalpodautoscalers"),
            On("update", "autoscaling", "horizontalpodautoscalers/status"),
            On("get,update", "*", "*/scale"),
            On(LOOK, "", "pods"),
            On(LOOK, "metrics.k8s.io", "pods"),
            On(READ, "custom.metrics.k8s.io,external.metrics.k8s.io", "*"),
            EVENTS,
        ],
    ),
    (
        "job-controller",
        &[
            On("get,list,patch,update,watch", "batch", "jobs"),
            On("update", "batch", "jobs/finalizers,jobs/status"),
            On("create,delete,list,patch,watch", "", "pods"),
            EVENTS,
        ],
    ),
    (
        "legacy-service-account-token-cleaner",
        &[
            Named(
                "get",
                "",
                "configmaps",
                "kube-apiserver-legacy-service-account-token-tracking",
            ),
            On("delete,patch", "", "secrets"),
        ],
    ),
    (
        "namespace-controller",
        &[
            On("delete,get,list,watch", "", "namespaces"),
            On("update", "", "namespaces/finalize,namespaces/status"),
            On("delete,deletecollection,get,list,watch", "*", "*"),
        ],
    ),
    (
        "node-controller",
        &[
            On("delete,get,list,patch,update,watch", "", "nodes"),
            On(CHANGE, "", "nodes/status,pods/status"),
            On("delete,get,list,watch", "", "pods"),
            EVENTS,
        ],
    ),
    (
        "persistent-volume-binder",
        &[
            On(
                "create,delete,get,list,update,watch",
                "",
                "persistentvolumes",
            ),
            On(
                "update",
                "",
                "persistentvolumeclaims/status,persistentvolumes/status",
            ),
            On(UPDATE, "", "persistentvolumeclaims"),
            On("create,delete,get,list,watch", "", "pods"),
            On(READ, "storage.k8s.io", "storageclasses"),
            On(LOOK, "", "nodes"),
            On("watch", "", "events"),
            EVENTS,
        ],
    ),
    (
        "pod-garbage-collector",
        &[
            On("delete,list,watch", "", "pods"),
            On(READ, "", "nodes"),
            On("patch", "", "pods/status"),
        ],
    ),
    (
        "pv-protection-controller",
        &[On(UPDATE, "", "persistentvolumes"), EVENTS],
    ),
    (
        "pvc-protection-controller",
        &[
            On(UPDATE, "", "persistentvolumeclaims"),
            On(READ, "", "pods"),
            EVENTS,
        ],
    ),
    (
        "replicaset-controller",
        &[
            On(UPDATE, WORKLOADS, "replicasets"),
            On(
                "update",
                WORKLOADS,
                "replicasets/finalizers,replicasets/status",
            ),
            On("create,delete,list,patch,watch", "", "pods"),
            EVENTS,
        ],
    ),
    (
        "replication-controller",
        &[
            On(UPDATE, "", "replicationcontrollers"),
            On(
                "update",
                "",
                "replicationcontrollers/finalizers,replicationcontrollers/status",
            ),
            On("create,delete,list,patch,watch", "", "pods"),
            EVENTS,
        ],
    ),
    (
        "resource-claim-controller",
        &[
            On(READ, "", "pods"),
            On("update", "", "pods/finalizers"),
            On(KEEP, "resource.k8s.io", "resourceclaims"),
            On(CHANGE, "resource.k8s.io", "resourceclaims/status"),
            On(CHANGE, "", "pods/status"),
            EVENTS,
        ],
    ),
    (
        "resourcequota-controller",
        &[
            On(LOOK, "*", "*"),
            On("update", "", "resourcequotas/status"),
            EVENTS,
        ],
    ),
    (
        "root-ca-cert-publisher",
        &[On("create,update", "", "configmaps"), EVENTS],
    ),
    (
        "route-controller",
        &[
            On(LOOK, "", "nodes"),
            On("patch", "", "nodes/status"),
            EVENTS,
        ],
    ),
    (
        "selinux-warning-controller",
        &[
            On(READ, "", "persistentvolumeclaims,persistentvolumes,pods"),
            On(READ, "storage.k8s.io", "csidrivers"),
            EVENTS,
        ],
    ),
    (
        "service-account-controller",
        &[On("create", "", "serviceaccounts"), EVENTS],
    ),
    (
        "service-cidrs-controller",
        &[
            On(
                "get,list,patch,update,watch",
                "networking.k8s.io",
                "servicecidrs",
            ),
            On(
                CHANGE,
                "networking.k8s.io",
                "servicecidrs/finalizers,servicecidrs/status",
            ),
            On(READ, "networking.k8s.io", "ipaddresses"),
            EVENTS,
        ],
    ),
    (
        "service-controller",
        &[
            On(READ, "", "services"),
            On(CHANGE, "", "services/status"),
            On(LOOK, "", "nodes"),
            EVENTS,
        ],
    ),
    (
        "statefulset-controller",
        &[
            On(KEEP, "", "pods"),
            On(READ, "apps", "statefulsets"),
            On(
                "update",
                "apps",
                "statefulsets/finalizers,statefulsets/status",
            ),
            On(KEEP, "apps", "controllerrevisions"),
            On(
                "create,delete,get,list,update,watch",
                "",
                "persistentvolumeclaims",
            ),
            On("update", "", "pods/finalizers"),
            EVENTS,
        ],
    ),
    (
        "storage-version-migrator-controller",
        &[
            On(
                READ_WRITE,
                "storagemigration.k8s.io",
                "storageversionmigrations",
            ),
            On(
                "update",
                "storagemigration.k8s.io",
                "storageversionmigrations/status",
            ),
            On("get,list,patch", "*", "*"),
            On(
                "update",
                "apiextensions.k8s.io",
                "customresourcedefinitions/status",
            ),
            EVENTS,
        ],
    ),
    (
        "ttl-after-finished-controller",
        &[On("delete,get,list,watch", "batch", "jobs"), EVENTS],
    ),
    (
        "ttl-controller",
        &[On("list,patch,update,watch", "", "nodes"), EVENTS],
    ),
    (
        "validatingadmissionpolicy-status-controller",
        &[
            On(
                READ,
                "admissionregistration.k8s.io",
                "validatingadmissionpolicies",
            ),
            On(
                "get,patch,update",
                "admissionregistration.k8s.io",
                "validatingadmissionpolicies/status",
            ),
            EVENTS,
        ],
    ),
    (
        "volumeattributesclass-protection-controller",
        &[
            On(READ, "", "persistentvolumeclaims,persistentvolumes"),
            On(UPDATE, "storage.k8s.io", "volumeattributesclasses"),
            EVENTS,
        ],
    ),
];
