//! The rollout check: one new pod, the canary, gets a share of a Deployment's requests before the rollout continues.
//!
//! The Deployment controller records a [`State`] on the new ReplicaSet. The EndpointSlice controller publishes the canary as
//! serving but not ready, so only nodes that understand [`SLICE`] send it requests. Those nodes count the outcomes, and send them
//! to the Deployment controller as [`ServiceReport`]s.

use serde::{Deserialize, Serialize};

/// Annotation on a Deployment: `true` checks its rollouts. Its newest ReplicaSet has a copy.
pub const ROLLOUT_CHECK: &str = "euston.dev/rollout-check";
/// Annotation on a ReplicaSet: its [`State`], in JSON.
pub const STATE: &str = "euston.dev/canary";
/// Annotation on an EndpointSlice: nodes report the Service's activity. The value is the [ID](State::id) of the running check,
/// or empty.
pub const SLICE: &str = STATE;

/// The type of the Deployment's condition.
pub const CONDITION: &str = "RolloutCheck";
/// Its reason while a check runs.
pub const CHECKING: &str = Reason::Checking.as_str();
/// Its reason after a check has failed, until the next rollout.
pub const ROLLED_BACK: &str = Reason::RolledBack.as_str();
/// Its reason if the Deployment's rollouts cannot be checked.
pub const UNSUPPORTED: &str = "Unsupported";

/// The phase or result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The canary starts, or gets requests.
    Checking,
    /// The canary did not fail more often than the old pods.
    Passed,
    /// The canary got no request.
    NoTraffic,
    /// The canary failed more often than the old pods.
    RolledBack,
    /// The template changed during the check.
    Superseded,
}

impl Reason {
    /// The reason of the Deployment's condition.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Checking => "Checking",
            Self::Passed => "Passed",
            Self::NoTraffic => "NoTraffic",
            Self::RolledBack => "RolledBack",
            Self::Superseded => "Superseded",
        }
    }

    /// Whether the ReplicaSet's pods may get their full share of the requests.
    pub fn is_accepted(self) -> bool {
        matches!(self, Self::Passed | Self::NoTraffic)
    }
}

/// The latest check of a ReplicaSet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    /// The revision that was checked. A ReplicaSet that is rolled out again gets a new one, and a new check.
    pub revision: i64,
    /// The ReplicaSet to return to.
    pub stable: String,
    /// The phase or result.
    pub reason: Reason,
    /// The message of the Deployment's condition.
    pub message: String,
    /// When the canary became ready, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_millis: Option<i64>,
}

impl State {
    /// Reads the annotation; `None` if it is invalid.
    pub fn parse(annotation: &str) -> Option<Self> {
        serde_json::from_str(annotation).ok()
    }

    /// Identifies this check of the named ReplicaSet within its namespace.
    pub fn id(&self, replica_set: &str) -> String {
        format!("{replica_set}/{}", self.revision)
    }
}

/// Whether a value of [`STATE`] records a failed check.
pub fn has_failed(annotation: &str) -> bool {
    State::parse(annotation).is_some_and(|state| state.reason == Reason::RolledBack)
}

/// Finished requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// All of them.
    pub requests: u64,
    /// Those that got a 5xx response, which includes traps, or none.
    pub failures: u64,
}

/// What one node has counted since a check began.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckReport {
    /// See [`State::id`].
    pub id: String,
    /// Requests that were sent to either side, including unfinished ones.
    pub routed: u64,
    /// Requests to the old pods.
    pub old: Counts,
    /// Requests to the canary.
    pub new: Counts,
    /// Whether the canary has an unfinished request.
    pub pending: bool,
    /// The canary's first trap or timeout. Only its own node knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// A node's report on a Service that has the annotation [`SLICE`], and either requests or a running check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceReport {
    /// The Service's namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Requests since the previous report, plus those in flight.
    pub requests: u64,
    /// It had requests before the first report, at an unknown time.
    pub has_earlier_requests: bool,
    /// The running check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<CheckReport>,
}
