//! Cron triggers between nodes and the control plane.
//!
//! A node lists the [`Schedule`]s of a pod in a condition of its status. The schedule controller decides when each is due
//! and which pod runs it, and sends a [`RunRequest`] to that pod's node.

mod expression;

use serde::{Deserialize, Serialize};

pub use expression::CronExpression;

/// The type of the pod condition whose message is a JSON list of [`Schedule`]s.
pub const CONDITION: &str = "euston.dev/schedules";
/// The path in a node's API that takes a [`RunRequest`] and responds with a [`RunState`].
pub const RUN_PATH: &str = "/schedules/run";

/// A cron trigger of a running container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schedule {
    /// The container's name.
    pub container: String,
    /// Unique in the container, and the same in other versions of the application.
    pub name: String,
    /// A [`CronExpression`].
    pub expression: String,
    /// The node ends a run after this time.
    pub timeout_seconds: u32,
}

/// Starts a run, or asks for its state. A run that was asked about before it started never starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRequest {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// [`Schedule::container`].
    pub container: String,
    /// [`Schedule::name`].
    pub schedule: String,
    /// Identifies the run: the Unix time at which it was assigned. 0 only asks whether any run is in progress.
    pub run: i64,
    /// Whether to start it.
    pub start: bool,
}

impl RunRequest {
    /// The response of a node on which the container does not run.
    pub fn without_container(&self) -> RunState {
        match self.start {
            true => RunState::NotStarted,
            false => RunState::Unknown,
        }
    }
}

/// The state of a run. All but `Running` are final.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunState {
    /// It, or another run of the schedule, is in progress.
    Running,
    /// The handler returned without an error.
    Succeeded,
    /// The handler returned an error, trapped or timed out.
    Failed,
    /// It has not started and never will.
    NotStarted,
    /// It is not in progress, but may have run in a container that has since ended.
    Unknown,
}
