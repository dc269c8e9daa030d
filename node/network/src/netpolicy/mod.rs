//! NetworkPolicies, as <https://kubernetes.io/docs/concepts/services-networking/network-policies/>
//! specifies them.
//!
//! One pure function, [`PolicyIndex::decide`], checks a [`Flow`]: source, destination, port and
//! protocol. Every path into and out of a pod calls it, for any protocol. The check runs on the
//! destination pod's node: a request between nodes carries its sender's [`PodIdentity`], so no node
//! needs to know the pods of others. Traffic that leaves the cluster is checked on the node where
//! it leaves.
//!
//! - [`identity`] describes peers, and [`model`] parses policies;
//! - [`index`] decides, and caches the result for each pair of peers;
//! - [`live`] holds a node's mutable state, and notifies open connections of changes;
//! - [`guard`] aborts exchanges that a change forbids.

mod guard;
mod identity;
mod index;
mod live;
mod model;
#[cfg(test)]
mod tests;

pub(crate) use guard::{guarded, unless_revoked};
pub use identity::{NamedPort, Peer, PodIdentity};
pub use index::{Denial, Flow, PolicyIndex};
pub use live::NetPolicies;
pub use model::{BadPolicy, Policy};

/// A transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// TCP, and HTTP with it.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP. Policies may name it, but pods cannot use it.
    Sctp,
}

impl Protocol {
    /// Reads Kubernetes' name; none means TCP.
    pub fn from_api(name: Option<&str>) -> Option<Self> {
        match name.unwrap_or("TCP") {
            "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }
}
