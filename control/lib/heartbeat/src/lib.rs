//! Node failure detection, and fencing, which ensures that a pod does not run twice.
//!
//! Agents send a heartbeat every [`EVERY`] to any server, over a persistent [`HeartbeatStream`] or as a single
//! request ([`BEAT_PATH`]). The server forwards it to the leader. The leader records it in memory
//! ([`FailureDetector`]) and responds with a lease ([`FencingLease`]): for that long after it *sent* the
//! heartbeat, the agent may run fenced pods, which must not run twice ([`requires_fencing`]). When the
//! lease expires, it suspends them.
//!
//! Three rules make fencing safe:
//!
//! 1. The leader responds only after a quorum has confirmed that it was the leader when the
//!    heartbeat arrived. So a deposed leader grants no lease, and a new one waits as if every node
//!    had sent a heartbeat at its election.
//! 2. The agent counts a lease from when it sent the heartbeat, on a clock that includes suspend.
//!    The leader counts from when it arrived, and adds a margin.
//! 3. An agent whose lease has expired writes to each fenced pod before it resumes it. The control
//!    plane removes a lost node's pod only if the pod has not changed since the node was found
//!    lost. So one of the two writes fails.
//!
//! A node that is merely slow is not lost: before its pods are replaced, the leader
//! [probes](probe_agent()) its agent's port. The port accepts connections as long as the agent's process
//! exists, however busy the machine is. Once the process is gone, the machine refuses them, and the
//! node is lost immediately.
//!
//! Timeouts follow the latency of each node's heartbeats (`latency`, [`Hedger`]). The lease itself
//! is fixed, because a new leader must know how long to wait; a pod that needs more has a
//! [`FencingDelay`].
//!
//! [`service`] is the server's side, with its I/O. `stream` and `probe` also do I/O; the rest is pure.

mod compat;
mod delay;
mod detector;
mod fencing;
mod hedge;
mod latency;
mod lease;
mod probe;
pub mod service;
#[cfg(test)]
mod sim;
mod stop;
mod stream;

use std::time::Duration;

pub use compat::*;
pub use delay::FencingDelay;
pub use detector::{FailureDetector, SWEEP, SweepResult};
pub use fencing::{HEARTBEAT_ANNOTATION, has_claims, requires_fencing};
pub use hedge::{Grant, Hedger};
pub use lease::{BootInstant, FencingLease, Renewed, RunPermit};
pub use probe::{ProbeResult, agent_address, probe_agent, tcp_probe};
pub use service::{Busy, Fence, Group, HeartbeatService};
pub use stop::{SHUTTING_DOWN, announced_stop};
pub use stream::HeartbeatStream;

/// The interval between a node's heartbeats.
pub const EVERY: Duration = Duration::from_millis(500);
/// For one heartbeat, at the agent and at each server: three round trips and two fsyncs, with a wide margin.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Timing that servers and nodes share. It must be the same on all servers of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatConfig {
    /// How long after a heartbeat an agent may run fenced pods.
    pub lease: Duration,
    /// The lease in a cluster with one server. It is longer, because no pods are replaced while
    /// that server restarts.
    pub lone_lease: Duration,
    /// How long a node that is usually punctual may be silent before its pods are replaced.
    pub patience: Duration,
    /// The same if its machine refuses connections to the agent, which may be restarting.
    pub gone: Duration,
}

impl Default for HeartbeatConfig {
    fn default() -> Self {
        Self {
            lease: Duration::from_millis(1250),
            lone_lease: Duration::from_secs(5),
            patience: Duration::from_millis(1250),
            gone: Duration::from_millis(500),
        }
    }
}

impl HeartbeatConfig {
    /// The defaults, with another time after which a silent node is lost. A timeout below the default is raised to it.
    pub fn with_node_loss_timeout(timeout: Duration) -> Self {
        let default = Self::default();
        let extra = timeout.saturating_sub(default.patience);
        Self {
            patience: default.patience + extra,
            gone: default.gone + extra,
            ..default
        }
    }

    /// For nodes that run in the process of their only server. They cannot fail separately, so a
    /// late node is merely busy.
    pub fn one_process() -> Self {
        Self {
            lease: Duration::from_secs(40),
            lone_lease: Duration::from_secs(40),
            patience: Duration::from_secs(40),
            gone: Duration::from_secs(40),
        }
    }
}

/// How long after a heartbeat with this lease an agent has certainly suspended its fenced pods. The
/// margin covers clock drift below 2 % and one tick of the guests' scheduler.
pub(crate) fn fenced_after(lease: Duration) -> Duration {
    lease + lease / 50 + Duration::from_millis(100)
}

/// Where agents send heartbeats.
pub const BEAT_PATH: &str = "/euston/v1/heartbeat";
/// Where servers relay them.
pub(crate) const RELAY_PATH: &str = "/euston/v1/heartbeats";
/// Where servers report broken heartbeat streams.
pub(crate) const BREAK_PATH: &str = "/euston/v1/heartbeats/broken";

/// The response to a heartbeat.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeartbeatResponse {
    /// The lease, counted from when the heartbeat was sent.
    pub lease_millis: u64,
}
