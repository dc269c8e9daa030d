//! Whether nodes live, and how it is made certain that a pod does not run twice.
//!
//! Agents send a heartbeat every [`EVERY`] to any server, over a [`Line`] that they keep to it or as a request of its own
//! ([`BEAT_PATH`]); the server passes it on to the leader of the servers. The
//! leader notes it in memory ([`Ledger`]) and answers with a lease ([`Tenure`]): for that long after it *sent* the
//! heartbeat, the agent may run pods that must not run twice ([`runs_once`]). Then it holds them still.
//!
//! Three rules make the fence certain:
//!
//! 1. The leader answers only after the group of servers has confirmed that it led when the heartbeat came. So no
//!    lease is given by a leader that was replaced; and a new one waits as if every node had been heard when it was
//!    elected.
//! 2. A lease counts from when the heartbeat was sent, by a clock that goes on while the machine sleeps; the leader
//!    counts from when it came, and waits for a margin on top.
//! 3. An agent that was out of touch writes to each such pod before it runs again. The control plane removes a pod
//!    of a lost node on the condition that nobody has written to it since it was found lost. So one of the two fails.
//!
//! A node that is merely slow is not lost: before its pods are replaced, the leader [knocks](knock()) at its agent's port.
//! That takes connections as long as the agent's process is there, however busy its machine is. When the process is gone
//! the machine refuses them, and the node is lost at once.
//!
//! Timeouts follow the latency of each node's heartbeats (`latency`, [`Hedger`]). The lease itself is fixed, because a new
//! leader must know how long to wait; a pod that needs more has a [`FencingDelay`].
//!
//! [`desk`] is the server's end, with its I/O; `line` and `knock` are I/O too, all else is pure.

mod delay;
pub mod desk;
mod hedge;
mod knock;
mod latency;
mod ledger;
mod line;
mod once;
#[cfg(test)]
mod sim;
mod stop;
mod tenure;

use std::time::Duration;

pub use delay::FencingDelay;
pub use desk::{Busy, Desk, Fence, Group};
pub use hedge::{Grant, Hedger};
pub use knock::{Knock, agent_address, knock, tcp_probe};
pub use ledger::{Judged, Ledger, SWEEP};
pub use line::Line;
pub use once::{HEARTBEAT_ANNOTATION, has_claims, runs_once};
pub use stop::{SHUTTING_DOWN, announced_stop};
pub use tenure::{Moment, Pass, Renewed, Tenure};

/// Between two heartbeats of a node.
pub const EVERY: Duration = Duration::from_millis(500);
/// For one heartbeat, at the agent and at each server: three round trips and two fsyncs, with a wide margin.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// What is agreed on between servers and nodes. All servers of a cluster must have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// How long after a heartbeat an agent may run pods that must not run twice.
    pub lease: Duration,
    /// The same, as given by a server that is the only one: nobody replaces pods while it restarts, so that they may well
    /// run on for so long.
    pub lone_lease: Duration,
    /// How long a node that is usually punctual may be silent before its pods are replaced.
    pub patience: Duration,
    /// The same, while its machine says that the agent's process is gone. It may be starting again.
    pub gone: Duration,
}

impl Default for Terms {
    fn default() -> Self {
        Self {
            lease: Duration::from_millis(1250),
            lone_lease: Duration::from_secs(5),
            patience: Duration::from_millis(1250),
            gone: Duration::from_millis(500),
        }
    }
}

impl Terms {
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

    /// For nodes in the process of their only server: neither can be lost without the other, and whoever is late is
    /// merely busy.
    pub fn one_process() -> Self {
        Self {
            lease: Duration::from_secs(40),
            lone_lease: Duration::from_secs(40),
            patience: Duration::from_secs(40),
            gone: Duration::from_secs(40),
        }
    }
}

/// So long after the last heartbeat that was answered with this lease, an agent has certainly stopped running what must
/// not run twice: clocks that differ by less than 2 % are allowed for, and a tick of the guests' scheduler.
pub(crate) fn fenced_after(lease: Duration) -> Duration {
    lease + lease / 50 + Duration::from_millis(100)
}

/// Where agents send heartbeats.
pub const BEAT_PATH: &str = "/euston/v1/heartbeat";
/// Where servers pass them on.
pub(crate) const RELAY_PATH: &str = "/euston/v1/heartbeats";
/// Where they say whose lines broke.
pub(crate) const BREAK_PATH: &str = "/euston/v1/heartbeats/broken";

/// The answer to a heartbeat.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Granted {
    /// For so long after it was sent.
    pub lease_millis: u64,
}
