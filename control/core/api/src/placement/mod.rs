//! Matches pods against the names, labels and taints of nodes. Used by the scheduler, the DaemonSet
//! controller and taint-based eviction.

mod ports;
mod rules;
mod taints;
mod terms;

pub use ports::HostPort;
pub use rules::{
    PREFERRED, REQUIRED, validate_node_affinity, validate_node_selector, validate_topology_key,
    validate_weight,
};
pub use taints::{is_tolerated, tolerates};
pub use terms::NodeTerms;
