//! What the agent knows about the node.

use euston_interfaces::policy::Capabilities;

/// The state of the node. It is read for each event.
pub trait Node: Send + Sync + 'static {
    /// Whether the pod network has the cluster's Services, endpoints and NetworkPolicies.
    fn is_synced(&self) -> bool;

    /// What the capability policy of a namespace denies; `None` if the namespace is not known yet.
    fn denied(&self, namespace: &str) -> Option<Capabilities>;
}
