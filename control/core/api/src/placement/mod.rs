//! Which nodes a pod may be on, by the nodes' names, labels and taints. The scheduler asks it to place
//! pods, the DaemonSet controller to know where pods belong, and whoever evicts to know which may stay.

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
