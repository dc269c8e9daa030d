//! The response of [`PATH`], which `euston status -o json` prints.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Its parameters are `namespace` with an optional `application=KIND/NAME`, or `canStop=NAME`.
pub const PATH: &str = "/euston/v1/status";
/// Returns only [`Cluster::servers`], and queries no node.
pub const SERVERS_PATH: &str = "/euston/v1/status/servers";

/// The [`Problem::reason`] that quotes a failed probe.
pub const PROBE_FAILING: &str = "ProbeFailing";

/// Guests choose the text of some messages.
const MESSAGE_BYTES_MAX: usize = 500;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// Whether no problem is a failure.
    pub healthy: bool,
    /// The name of the server that responded.
    pub server: String,
    /// Failures first, and among them those of the cluster.
    pub problems: Vec<Problem>,
    /// The number of further problems.
    pub omitted: usize,
    pub counts: Counts,
    /// Absent for one namespace, and for users who may not list ComponentStatuses.
    pub cluster: Option<Cluster>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub can_stop: Option<Verdict>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Failure,
    Warning,
}

impl Severity {
    pub(crate) fn failure_if(is_broken: bool) -> Self {
        if is_broken {
            Self::Failure
        } else {
            Self::Warning
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failure => "failure",
            Self::Warning => "warning",
        }
    }
}

/// What a problem is about. The namespace is empty for the cluster and its machines.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub namespace: String,
    pub kind: String,
    pub name: String,
}

impl Subject {
    pub(crate) fn new(namespace: &str, kind: &str, name: &str) -> Self {
        let [namespace, kind, name] = [namespace, kind, name].map(str::to_owned);
        Self {
            namespace,
            kind,
            name,
        }
    }

    pub fn cluster() -> Self {
        Self::new("", "Cluster", "")
    }

    /// As kubectl and `euston app` take it.
    pub(crate) fn arguments(&self) -> String {
        format!(
            "-n {} {}/{}",
            self.namespace,
            self.kind.to_lowercase(),
            self.name
        )
    }

    pub fn problem(
        &self,
        severity: Severity,
        reason: &str,
        message: &str,
        remedy: &str,
    ) -> Problem {
        Problem {
            severity,
            reason: reason.to_owned(),
            subject: self.clone(),
            message: message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]
                .trim_end()
                .to_owned(),
            remedy: remedy.to_owned(),
            applications: Vec::new(),
            host: None,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.namespace.as_str(), self.name.as_str()) {
            (_, "") => f.write_str(&self.kind),
            ("", name) => write!(f, "{} {name}", self.kind),
            (namespace, name) => write!(f, "{} {namespace}/{name}", self.kind),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub severity: Severity,
    /// One of the words that `docs/operations/status.md` lists.
    pub reason: String,
    #[serde(flatten)]
    pub subject: Subject,
    pub message: String,
    pub remedy: String,
    /// `KIND/NAME` of the workloads in its namespace that it affects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub applications: Vec<String>,
    /// The host that an Ingress names but does not serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

impl Problem {
    pub fn is_failure(&self) -> bool {
        self.severity == Severity::Failure
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub applications: Count,
    pub databases: Count,
    pub triggers: Count,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Count {
    pub total: usize,
    pub failing: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Cluster {
    pub store: Group,
    /// Absent before the first database or Broker.
    pub data_log: Option<Group>,
    pub servers: Vec<Server>,
    pub nodes: Count,
    /// The earliest expiry among the machines' certificates and the CA.
    pub certificates_expire: Option<Timestamp>,
    /// The newest scheduled backup.
    pub last_backup: Option<Timestamp>,
    /// Of servers and nodes.
    pub versions: Vec<String>,
}

/// A Raft group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Group {
    pub voters: usize,
    /// Voters that are known to have every acknowledged write.
    pub current: usize,
    /// How many of those may fail.
    pub tolerates: usize,
    pub quorum: bool,
    pub leader: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Server {
    /// As `euston member list` prints it.
    pub id: String,
    pub name: String,
    /// `healthy`, or a word for its worst problem.
    pub health: String,
    pub version: Option<String>,
    pub store: Replica,
    pub data_log: Option<Replica>,
    /// Blobs that it lacks, if that is known.
    pub images_missing: Option<usize>,
    pub disk_free_bytes: Option<u64>,
}

/// A server's member of a group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Replica {
    pub state: State,
    /// In log entries.
    pub lag: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Current,
    Lagging,
    /// It has no vote yet.
    Joining,
    /// It runs, but its group has no quorum.
    Waiting,
    Down,
    #[serde(other)]
    Unknown,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// Whether a machine may be stopped now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Verdict {
    pub name: String,
    /// Whether no reason is a failure.
    pub allowed: bool,
    pub reasons: Vec<Problem>,
}
