//! The recent output of a workload, which nodes keep after its pods are gone. See docs/guides/apps.md.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The API server's route, followed by `/NAMESPACE/KIND/NAME`. It returns [`Logs`].
pub const PATH: &str = "/euston/v1/logs";
/// A node's route, followed by the same. It returns [`NodeLogs`].
pub const NODE_PATH: &str = "/workloadLogs";
/// The number of traps that a node keeps for a workload, and that the API server returns.
pub const TRAPS_MAX: usize = 10;

/// A line of output, without its line feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// When it was written.
    pub time: Timestamp,
    /// The pod, or the ReplicaSet of a warm standby.
    pub pod: String,
    /// The container.
    pub container: String,
    /// Whether a warm standby wrote it.
    pub standby: bool,
    /// `stdout` or `stderr`.
    pub stream: String,
    /// Invalid UTF-8 is replaced. Control characters are not.
    pub text: String,
}

/// A guest trapped or ran out of memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trap {
    /// When it happened.
    pub time: Timestamp,
    /// The pod, or the ReplicaSet of a warm standby.
    pub pod: String,
    /// Whether it happened in a warm standby.
    pub standby: bool,
    /// The cause, and the innermost functions.
    pub message: String,
    /// The container's last lines on stderr before it, such as a panic message.
    pub output: Vec<String>,
}

/// What one node has of a workload, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLogs {
    /// The lines.
    pub lines: Vec<Line>,
    /// The traps.
    pub traps: Vec<Trap>,
    /// The parameter `after` for the next request. `None` if the node has no record of the workload.
    pub position: Option<i64>,
    /// Whether lines after the requested position were already dropped.
    pub gap: bool,
}

/// What all nodes have of a workload, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logs {
    /// The lines.
    pub lines: Vec<Line>,
    /// The traps.
    pub traps: Vec<Trap>,
    /// A request with this parameter `cursor` returns only later lines and traps.
    pub cursor: String,
    /// Whether requested lines are missing.
    pub gap: bool,
    /// The nodes that did not respond.
    pub unavailable: Vec<String>,
}
