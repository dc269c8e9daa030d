//! What machines report. Adjacent releases exchange these types, so a missing field has its default.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::report::Subject;

/// [`Local`], between servers.
pub(crate) const LOCAL_PATH: &str = "/euston/v1/status/local";

/// What a server knows without asking another.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Local {
    /// Tells it from a later server at the same address.
    pub(crate) id: u64,
    pub(crate) clock: Clock,
    pub(crate) store: View,
    pub(crate) data_log: Option<View>,
    pub(crate) is_over_quota: bool,
    /// The ID of another cluster whose servers call this one.
    pub(crate) other_cluster: Option<u64>,
    pub(crate) damage: Vec<Damage>,
    /// Why databases have no history.
    pub(crate) history_off: Option<String>,
    pub(crate) is_history_shortened: bool,
    /// `None` if it cannot read the data log.
    pub(crate) undo: Option<Undo>,
    pub(crate) images: Option<Images>,
    pub(crate) disk: Option<Disk>,
    pub(crate) certificates_expire: Option<Timestamp>,
    pub(crate) webhooks: Vec<Webhook>,
    pub(crate) waiting_events: Vec<WaitingEvents>,
    /// Those that its next start needs.
    pub(crate) missing_files: Vec<String>,
    /// Directories in which it cannot create a file.
    pub(crate) read_only: Vec<String>,
    pub(crate) backups: Option<Backups>,
}

/// The databases that keep less than their settings ask for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Undo {
    pub(crate) reduced: Vec<Reach>,
    /// Deleted ones that have recently been erased early.
    pub(crate) evicted: Vec<Subject>,
}

/// How far a database's history goes back.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reach {
    pub(crate) subject: Subject,
    pub(crate) seconds: i64,
    pub(crate) exact_seconds: i64,
    pub(crate) is_shortened: bool,
}

/// A machine's wall clock.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Clock {
    pub(crate) wall: Option<Timestamp>,
    /// A recent jump of a server's cluster time.
    pub(crate) jump: Option<jiff::SignedDuration>,
    /// From the cluster time of the server that received the report.
    #[serde(skip)]
    pub(crate) offset: Option<euston_clock::Offset>,
}

/// A Raft group as one member sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct View {
    /// The member has just completed a linearizable read. Lag cannot show this, because entries differ in size.
    pub(crate) is_current: bool,
    pub(crate) is_joining: bool,
    /// Why the member does not run.
    pub(crate) failure: Option<String>,
    /// Including those whose server is gone.
    pub(crate) voters: usize,
    pub(crate) members: Vec<Member>,
}

impl View {
    pub(crate) fn member(&self, server: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.server == server)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Member {
    pub(crate) server: u64,
    pub(crate) is_voter: bool,
    pub(crate) is_leader: bool,
    pub(crate) is_reachable: bool,
    pub(crate) is_full: bool,
    pub(crate) lag: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Damage {
    pub(crate) subject: Subject,
    /// No server has an intact copy.
    pub(crate) is_lost: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Images {
    /// The number of blobs that the server lacks.
    pub(crate) missing: usize,
    /// The first of them, in order.
    pub(crate) digests: Vec<String>,
}

impl Images {
    pub(crate) fn lacks(&self, digest: &String) -> bool {
        self.digests.binary_search(digest).is_ok()
    }
}

/// Events of SQL transactions that have not reached their Broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WaitingEvents {
    pub(crate) broker: Subject,
    pub(crate) count: u64,
    /// The age of the oldest.
    pub(crate) seconds: u64,
}

/// An admission webhook that a server cannot call.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Webhook {
    pub(crate) configuration: Subject,
    pub(crate) name: String,
    pub(crate) error: String,
    pub(crate) rejects: bool,
    pub(crate) matches_nodes: bool,
}

/// The file system of a data directory.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Disk {
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Backups {
    pub(crate) interval_seconds: u64,
    pub(crate) newest: Option<Timestamp>,
    /// Volumes and databases that the newest lacks.
    pub(crate) omissions: usize,
    /// Of the last attempt.
    pub(crate) error: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) enum Response {
    Reported(Box<Local>),
    /// Its release lacks [`LOCAL_PATH`]. Its images are known if they were queried one by one.
    Outdated(Option<Images>),
    Failed(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) url: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) response: Response,
}

impl Server {
    pub(crate) fn subject(&self) -> Subject {
        Subject::new("", "Server", &self.name)
    }

    pub(crate) fn local(&self) -> Option<&Local> {
        match &self.response {
            Response::Reported(local) => Some(local),
            _ => None,
        }
    }

    pub(crate) fn images(&self) -> Option<&Images> {
        match &self.response {
            Response::Outdated(images) => images.as_ref(),
            _ => self.local()?.images.as_ref(),
        }
    }

    pub(crate) fn damage(&self) -> &[Damage] {
        self.local().map_or(&[], |local| &local.damage)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Servers {
    /// The first is the server that gathered them.
    pub(crate) all: Vec<Server>,
    /// A phrase for the images with a blob that every server lacks.
    pub(crate) lost_images: Option<String>,
    /// The cluster of `euston dev`, which needs no advice on redundancy.
    pub(crate) is_dev: bool,
}

/// A node's `/stats/health`. The `/stats/traffic` of earlier releases is a subset.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NodeReport {
    pub(crate) clock: Clock,
    pub(crate) workloads: Vec<Traffic>,
    /// The nodes whose databases it cannot reach.
    pub(crate) unreachable_owners: Vec<String>,
    pub(crate) routes: Vec<FailingRoute>,
    pub(crate) ports: Vec<PortError>,
    pub(crate) disk: Option<Disk>,
    pub(crate) certificates_expire: Option<Timestamp>,
}

/// The latest requests of an Ingress or route. `errors` are the gateway's own.
#[derive(Debug, Deserialize)]
pub(crate) struct FailingRoute {
    pub(crate) subject: Subject,
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) cause: String,
}

/// Why a node cannot open a port of a Service. For a pod's host port, the subject has no namespace.
#[derive(Debug, Deserialize)]
pub(crate) struct PortError {
    pub(crate) subject: Subject,
    pub(crate) error: String,
}

/// A workload's or Service's latest requests.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Traffic {
    pub(crate) namespace: String,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    /// Part of `errors`.
    pub(crate) shed: u64,
    /// Counted by the sender, so they may be missing from `requests`.
    pub(crate) unanswered: u64,
    pub(crate) outlier_failures: u64,
}

pub(crate) struct Node {
    pub(crate) object: k8s_openapi::api::core::v1::Node,
    /// `None` if it was not queried.
    pub(crate) report: Option<Result<NodeReport, String>>,
}

impl Node {
    pub(crate) fn name(&self) -> &str {
        self.object.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn is(&self, condition: &str) -> bool {
        let status = self.object.status.iter();
        let mut all = status.flat_map(|status| status.conditions.iter().flatten());
        all.any(|one| one.type_ == condition && one.status == "True")
    }

    /// `None` for another kubelet.
    pub(crate) fn version(&self) -> Option<&str> {
        let info = self.object.status.as_ref()?.node_info.as_ref()?;
        Some(info.kubelet_version.split_once("+euston-")?.1)
    }

    pub(crate) fn reported(&self) -> Option<&NodeReport> {
        self.report.as_ref()?.as_ref().ok()
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.is("Ready") && !matches!(self.report, Some(Err(_)))
    }
}
