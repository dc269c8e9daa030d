//! Well-known labels, annotations, taints, finalizers and names.

/// Label on every namespace that carries its name, so that selectors can name it.
pub const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
/// Label on every node: its host name.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// Label on every node: its processor architecture.
pub const ARCH: &str = "kubernetes.io/arch";
/// Label on every node: its operating system.
pub const OS: &str = "kubernetes.io/os";
/// Label of a node's failure domain.
pub const TOPOLOGY_ZONE: &str = "topology.kubernetes.io/zone";
/// Label of a node's region.
pub const TOPOLOGY_REGION: &str = "topology.kubernetes.io/region";
/// Prefix of the labels that name a node's roles; the role follows the slash.
pub const NODE_ROLE_PREFIX: &str = "node-role.kubernetes.io/";
/// Older label whose value is a node's role.
pub const NODE_ROLE: &str = "kubernetes.io/role";
/// Label on EndpointSlices: the Service they belong to.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label on EndpointSlices: the controller that manages them.
pub const ENDPOINT_SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Label that a Deployment gives its ReplicaSets and pods.
pub const POD_TEMPLATE_HASH: &str = "pod-template-hash";
/// Label that StatefulSets and DaemonSets give their pods: the ControllerRevision they are made from.
pub const CONTROLLER_REVISION_HASH: &str = "controller-revision-hash";
/// Label on a StatefulSet's pod: its name, so that a Service can select this one.
pub const STATEFUL_SET_POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
/// Label on a StatefulSet's pod: its ordinal.
pub const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// Annotation on a Deployment, StatefulSet or DaemonSet: `true` restarts its pods when a ConfigMap
/// or Secret that they use changes.
pub const RESTART_ON_CONFIG_CHANGE: &str = "euston.dev/restart-on-config-change";
/// Annotation on such a workload: fingerprints of the ConfigMaps and Secrets as they were last seen.
pub const CONFIG_SEEN: &str = "euston.dev/config-seen";
/// Annotation on the pods of such a workload: when they were restarted for a change.
pub const CONFIG_CHANGED_AT: &str = "euston.dev/config-changed-at";
/// Annotation with a Deployment's revision number.
pub const DEPLOYMENT_REVISION: &str = "deployment.kubernetes.io/revision";
/// Annotation on a ReplicaSet that `euston app rollback` has left. It applies while its value is the ReplicaSet's revision.
pub const ROLLED_BACK: &str = "euston.dev/rolled-back";
/// Annotation on a pod: the default container for kubectl commands.
pub const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// Annotation in which `kubectl apply` keeps what it sent.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Taint of a node whose Ready condition is False.
pub const TAINT_NOT_READY: &str = "node.kubernetes.io/not-ready";
/// Taint of a node that has stopped reporting.
pub const TAINT_UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// Taint that an operator sets on a node whose machine is off, so that its pods are removed without
/// confirmation.
pub const TAINT_OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// Label and taint of a simulated node, which runs no guests.
pub const HOLLOW: &str = "euston.dev/hollow";
/// Taint of a cordoned node.
pub const TAINT_UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// Taint of a node that is short of memory.
pub const TAINT_MEMORY_PRESSURE: &str = "node.kubernetes.io/memory-pressure";
/// Taint of a node that is short of disk space.
pub const TAINT_DISK_PRESSURE: &str = "node.kubernetes.io/disk-pressure";
/// Taint of a node that is short of process ids.
pub const TAINT_PID_PRESSURE: &str = "node.kubernetes.io/pid-pressure";
/// Taint of a node without a network.
pub const TAINT_NETWORK_UNAVAILABLE: &str = "node.kubernetes.io/network-unavailable";

/// Finalizer: orphan the dependents when the object is deleted.
pub const FINALIZER_ORPHAN: &str = "orphan";
/// Finalizer: delete the dependents before the object.
pub const FINALIZER_FOREGROUND: &str = "foregroundDeletion";
/// Finalizer of a ServiceCIDR: Services may still use its addresses.
pub const FINALIZER_SERVICE_CIDR: &str = "networking.k8s.io/service-cidr-finalizer";
/// Finalizer in a namespace's spec: delete its contents first.
pub const FINALIZER_KUBERNETES: &str = "kubernetes";

/// The namespace of objects that name none.
pub const NAMESPACE_DEFAULT: &str = "default";
/// The namespace of the cluster's own objects.
pub const NAMESPACE_SYSTEM: &str = "kube-system";
/// The namespace that everyone may read.
pub const NAMESPACE_PUBLIC: &str = "kube-public";
/// The namespace of the nodes' Leases.
pub const NAMESPACE_NODE_LEASE: &str = "kube-node-lease";

/// The scheduler of pods that name none.
pub const SCHEDULER_DEFAULT: &str = "default-scheduler";
/// The ServiceAccount of pods that name none.
pub const SERVICE_ACCOUNT_DEFAULT: &str = "default";

/// Labels of Kubernetes' own domains that an agent may set on its node.
const OWN_LABELS: &[&str] = &[
    "kubernetes.io/hostname",
    "kubernetes.io/arch",
    "kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];
/// Label prefixes that an agent may also set.
const OWN_PREFIXES: &[&str] = &["kubelet.kubernetes.io/", "node.kubernetes.io/"];

/// Whether a node may set this label on itself. Only labels in Kubernetes' domains are restricted.
pub fn node_may_set(key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else {
        return true;
    };
    let within = |of: &str| {
        domain
            .strip_suffix(of)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if !within("kubernetes.io") && !within("k8s.io") {
        return true;
    }
    !within("node-restriction.kubernetes.io")
        && (OWN_LABELS.contains(&key)
            || OWN_PREFIXES
                .iter()
                .any(|p| key.starts_with(p) || key.contains(&format!(".{p}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_draw_pods_are_not_an_agents_to_set() {
        let check = |key: &str, own: bool| assert_eq!(node_may_set(key), own, "{key}");
        for key in OWN_LABELS {
            check(key, true);
        }
        check("zone", true);
        check("example.com/x", true);
        check("mykubernetes.io/x", true);
        check("node.kubernetes.io/x", true);
        check("a.kubelet.kubernetes.io/x", true);
        check("node-role.kubernetes.io/control-plane", false);
        check("node-restriction.kubernetes.io/x", false);
        check("a.node-restriction.kubernetes.io/x", false);
        check("kubernetes.io/role", false);
        check("k8s.io/x", false);
        check("a.k8s.io/x", false);
    }
}
