//! Roles of the controllers that run in the server.
//!
//! Each controller is the user `system:kube-controller-manager`, whose role lets it list and watch everything and record events,
//! and is also in a group of its own, which has the role below. The cloud controller has only its own role.

use super::Grants::{self, Named, On, Paths};
use super::READ;

/// The prefix of each role's and binding's name.
pub(super) const PREFIX: &str = "euston:controller:";

const CHANGE: &str = "get,patch,update";
const MANAGE: &str = "create,delete,get,patch,update";
const PODS: Grants = On(MANAGE, "", "pods");
const REVISIONS: Grants = On(MANAGE, "apps", "controllerrevisions");
const DEFINITIONS: &str = "customresourcedefinitions";
/// Creation cannot be limited by name.
const DEFINE: Grants = On("create,get", "apiextensions.k8s.io", DEFINITIONS);
const CREATE_ROLES: Grants = On("create", super::GROUP, "clusterroles");

pub(super) const CONTROLLERS: &[(&str, &[Grants])] = &[
    (
        "acme",
        &[
            On("create,delete", "networking.k8s.io", "ingresses"),
            On("create,delete,get,patch", "", "secrets"),
        ],
    ),
    (
        "certificate",
        &[
            On(
                "delete",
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
            Named("sign", "certificates.k8s.io", "signers", "kubernetes.io/*"),
        ],
    ),
    (
        "cloud",
        &[
            DEFINE,
            Named(
                "update",
                "apiextensions.k8s.io",
                DEFINITIONS,
                "nodepools.cloud.euston.dev",
            ),
            On(
                "get,list,patch,update,watch",
                "cloud.euston.dev",
                "nodepools,nodepools/status",
            ),
            On("delete,get,list,patch,watch", "", "nodes"),
            On("patch", "", "nodes/status,services,services/status"),
            On("get", "", "nodes/proxy"),
            On("create", "", "pods/eviction"),
            On("delete", "coordination.k8s.io", "leases"),
            On(
                READ,
                "",
                "namespaces,persistentvolumeclaims,persistentvolumes,pods,services",
            ),
            On(READ, "apps", "daemonsets"),
            On(READ, "policy", "poddisruptionbudgets"),
            On(READ, "storage.k8s.io", "storageclasses"),
            On("create,patch,update", "", "events"),
        ],
    ),
    (
        "clusterrole-aggregation",
        &[On("escalate,patch", super::GROUP, "clusterroles")],
    ),
    (
        "config-reload",
        &[On("patch", "apps", "daemonsets,deployments,statefulsets")],
    ),
    (
        "cronjob",
        &[
            On(CHANGE, "batch", "cronjobs/status"),
            On("create,delete,get", "batch", "jobs"),
        ],
    ),
    (
        "daemonset",
        &[
            On("get", "apps", "daemonsets"),
            On(CHANGE, "apps", "daemonsets/status"),
            PODS,
            REVISIONS,
        ],
    ),
    (
        "database",
        &[
            On("create,get,patch", "data.euston.dev", "databases"),
            On("update", "data.euston.dev", "databases/status"),
        ],
    ),
    (
        "deployment",
        &[
            // `update` restores the template after a failed rollout check. Named workers are Deployments too.
            On("create,delete,get,update", "apps", "deployments"),
            On(CHANGE, "apps", "deployments/status"),
            On(MANAGE, "apps", "replicasets"),
            // Those of a release.
            On("create,delete,get,patch", "", "services"),
            On("create,delete,get,patch", "networking.k8s.io", "ingresses"),
        ],
    ),
    (
        "disruption",
        &[
            On(CHANGE, "policy", "poddisruptionbudgets/status"),
            On("patch", "", "pods/status"),
            On("get", "*", "*/scale"),
        ],
    ),
    (
        "endpoints",
        &[
            On(MANAGE, "", "endpoints"),
            On(MANAGE, "discovery.k8s.io", "endpointslices"),
        ],
    ),
    (
        "eventing",
        &[
            DEFINE,
            Named(
                "update",
                "apiextensions.k8s.io",
                DEFINITIONS,
                "brokers.eventing.knative.dev,pingsources.sources.knative.dev,triggers.eventing.knative.dev",
            ),
            On("get", "eventing.knative.dev", "brokers,triggers"),
            On(
                "patch",
                "eventing.knative.dev",
                "brokers/status,triggers/status",
            ),
            On("get", "", "services"),
            On("create,delete,update", "eventing.knative.dev", "triggers"),
            On(
                "create,delete,get,update",
                "sources.knative.dev",
                "pingsources",
            ),
            On("patch", "sources.knative.dev", "pingsources/status"),
            On("create,update", "coordination.k8s.io", "leases"),
        ],
    ),
    ("garbage-collector", &[On("delete,get,patch", "*", "*")]),
    (
        "gateway",
        &[
            DEFINE,
            Named(
                "patch,update",
                "apiextensions.k8s.io",
                DEFINITIONS,
                "gatewayclasses.gateway.networking.k8s.io,gateways.gateway.networking.k8s.io,grpcroutes.gateway.networking.k8s.io,httproutes.gateway.networking.k8s.io,referencegrants.gateway.networking.k8s.io",
            ),
            On("create", "gateway.networking.k8s.io", "gatewayclasses"),
            On(
                "patch",
                "gateway.networking.k8s.io",
                "gatewayclasses/status,gateways/status,grpcroutes/status,httproutes/status",
            ),
            On("get", "", "secrets"),
        ],
    ),
    (
        "horizontal-pod-autoscaler",
        &[
            On(CHANGE, "autoscaling", "horizontalpodautoscalers/status"),
            On("get,update", "*", "*/scale"),
            On("get", "custom.metrics.k8s.io,external.metrics.k8s.io", "*"),
        ],
    ),
    (
        "job",
        &[
            On("delete,get", "batch", "jobs"),
            On(CHANGE, "batch", "jobs/status"),
            PODS,
        ],
    ),
    (
        "knative",
        &[
            DEFINE,
            Named(
                "update",
                "apiextensions.k8s.io",
                DEFINITIONS,
                "clusterdomainclaims.networking.internal.knative.dev,configurations.serving.knative.dev,domainmappings.serving.knative.dev,revisions.serving.knative.dev,routes.serving.knative.dev,services.serving.knative.dev",
            ),
            // It creates the roles for this group, which requires having their rights.
            CREATE_ROLES,
            On("*", "serving.knative.dev", "*"),
            // To resolve tags to digests.
            Paths("get,head", "/v2/*"),
            On(MANAGE, "", "pods,services"),
            On(MANAGE, "apps", "deployments"),
            On(MANAGE, "autoscaling", "horizontalpodautoscalers"),
            On(MANAGE, "networking.k8s.io", "ingresses"),
        ],
    ),
    (
        "load-balancer",
        &[
            On("patch", "", "services/status"),
            On("patch", "networking.k8s.io", "ingresses/status"),
            On("get", "", "secrets"),
        ],
    ),
    (
        "namespace",
        &[
            On("update", "", "namespaces/finalize,namespaces/status"),
            On("delete,deletecollection,get", "*", "*"),
        ],
    ),
    (
        "node",
        &[
            On(CHANGE, "", "nodes,nodes/status,pods/status"),
            On("delete,get", "", "pods"),
        ],
    ),
    (
        "replicaset",
        &[
            On("get", "apps", "replicasets"),
            On(CHANGE, "apps", "replicasets/status"),
            On("get", "", "replicationcontrollers"),
            On(CHANGE, "", "replicationcontrollers/status"),
            PODS,
        ],
    ),
    (
        "request-autoscaler",
        &[
            On("get,patch", "apps", "deployments"),
            On("get,patch", "", "services"),
            On("get", "", "nodes/proxy"),
        ],
    ),
    (
        "schedule",
        &[
            On("create,delete,update", "coordination.k8s.io", "leases"),
            On("create", "", "nodes/proxy"),
        ],
    ),
    ("service-account", &[On("create,patch", "", "configmaps")]),
    (
        "service-cidr",
        &[On(
            "patch",
            "networking.k8s.io",
            "servicecidrs,servicecidrs/status",
        )],
    ),
    (
        "spinapp",
        &[
            DEFINE,
            Named(
                "update",
                "apiextensions.k8s.io",
                DEFINITIONS,
                "spinappexecutors.core.spinkube.dev,spinapps.core.spinkube.dev",
            ),
            CREATE_ROLES,
            On("*", "core.spinkube.dev", "*"),
            On(MANAGE, "", "secrets,services"),
            On(MANAGE, "apps", "deployments"),
        ],
    ),
    (
        "statefulset",
        &[
            On("get", "apps", "statefulsets"),
            On(CHANGE, "apps", "statefulsets/status"),
            On("create,get,patch", "", "persistentvolumeclaims"),
            PODS,
            REVISIONS,
        ],
    ),
    ("storage-version-migrator", &[On("get,patch", "*", "*")]),
    (
        "volume",
        &[
            On(MANAGE, "", "persistentvolumes,persistentvolumes/status"),
            On(
                "create,get,patch,update",
                "",
                "persistentvolumeclaims,persistentvolumeclaims/status",
            ),
        ],
    ),
];
