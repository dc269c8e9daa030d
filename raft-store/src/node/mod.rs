//! A member: the thread that owns Raft, and what it shares with the handles.
//!
//! ```text
//! Store, Inbox -> Request -> driver -> core -> log, state
//!                               `---- outlet -> Transport -> other members
//! ```

mod audit;
mod background;
mod change;
mod core;
mod dir;
mod driver;
mod exchange;
mod files;
mod floor;
mod frame;
mod fs;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
mod inbox;
mod intake;
mod log;
mod logger;
mod offline;
mod outlet;
mod proposals;
mod reads;
mod reserve;
#[cfg(test)]
mod sim;
mod snapshot;
mod stage;
mod start;
#[cfg(test)]
mod tests;
mod verify;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

use crate::error::{Error, StopCause};
use crate::kv::Revision;
use crate::member::MemberStatus;
use crate::metrics::Metrics;
use crate::mvcc::{Outcome, State};
use crate::watch::Hub;

pub(crate) use self::core::LEASE_TICKS;
pub(crate) use change::MemberChange;
pub(crate) use dir::{MEMBER_FILE, stored_name};
pub use files::{CHUNK_BYTES, Damaged, FileReader, FileView, Files};
pub(crate) use frame::{LeaderQuery, LeaderResponse};
pub(crate) use fs::DiskHealth;
pub(crate) use inbox::CoreInbox;
pub(crate) use intake::{Requests, intake};
pub use offline::{
    NewGroup, SKIPPED_REVISIONS, SnapshotStatus, check_member, force_new_group,
    force_new_group_with, restore, restore_with_files, revisions_to_skip, snapshot_status,
};
pub(crate) use outlet::NoTransport;
pub use snapshot::{Backup, SnapshotFormat};
pub(crate) use start::{Opened, open};
pub use verify::verify_snapshot_and_log;

/// A slot in a bounded queue, released when its request is done.
pub(crate) type QueuePermit = OwnedSemaphorePermit;

/// A request to the Raft thread.
pub(crate) enum Request {
    /// Append a command to the log, apply it, and reply.
    Propose {
        entry: Vec<u8>,
        reply: Reply,
        room: QueuePermit,
    },
    /// Change the membership, and reply when that is done.
    Change {
        change: MemberChange,
        reply: Reply,
        room: QueuePermit,
    },
    /// Find the revision that a linearizable read must reach, and reply when it is applied.
    ReadIndex {
        reply: oneshot::Sender<Result<Revision, Error>>,
        room: QueuePermit,
    },
    /// Ask the leader.
    Ask {
        question: LeaderQuery,
        reply: oneshot::Sender<Result<LeaderResponse, Error>>,
        room: QueuePermit,
    },
    /// Remove compacted history from this member's files.
    Scrub(Scrub),
    /// Frames have arrived from a member.
    Frames {
        from: u64,
        frames: Vec<frame::Frame>,
        _room: QueuePermit,
    },
    /// A snapshot has arrived whole, and is durable under a name of its own.
    Snapshot {
        arrived: Box<core::Arrived>,
        done: std::sync::mpsc::SyncSender<()>,
    },
    /// A snapshot that was sent has been taken, or not.
    SnapshotSent { to: u64, taken: bool },
    /// Frames to a member are being lost.
    Unreachable(u64),
    /// A member says that this one was removed.
    ToldRemoved { by: u64 },
    /// The log has written something, or could not.
    Written,
    /// Reply to pending requests and stop.
    Shutdown,
}

/// See [`crate::Store::scrub`].
pub(crate) struct Scrub {
    pub(crate) reply: oneshot::Sender<Result<(), Error>>,
    pub(crate) _room: QueuePermit,
}

impl Request {
    /// How many proposals it brings, if it brings nothing else.
    fn proposals(&self) -> usize {
        let is_one = |frame: &frame::Frame| matches!(frame, frame::Frame::Forward { .. });
        match self {
            Self::Propose { .. } | Self::Change { .. } => 1,
            Self::Frames { frames, .. } if frames.iter().all(is_one) => frames.len(),
            _ => 0,
        }
    }
}

/// Receives the outcome of a command. The command is applied even if the receiver was dropped.
pub(crate) struct Reply(pub(crate) oneshot::Sender<Result<Outcome, Error>>);

impl Reply {
    fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    fn answer(self, outcome: Result<Outcome, Error>) {
        drop(self.0.send(outcome));
    }

    fn fail(self, error: Error) {
        self.answer(Err(error));
    }
}

/// Where a member stands, as Raft sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    pub(crate) last_index: u64,
    pub(crate) committed_index: u64,
    pub(crate) applied_index: u64,
    /// How long a leader may be silent at present.
    pub(crate) leader_timeout: Duration,
    /// How long an election may take at present.
    pub(crate) election_timeout: Duration,
    /// How long requests need at the measured latency.
    pub(crate) request_timeout: Duration,
}

/// The group's leader, as a member knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's id; `None` while there is none, or this member has stopped.
    pub leader: Option<u64>,
    /// The Raft term that this is of.
    pub term: u64,
    /// Whether this member is the leader. It may not know yet that another was elected, so callers
    /// must not rely on being the only leader.
    pub here: bool,
}

/// A member's whole state at one moment.
pub(crate) struct Frozen {
    state: State,
    files: Option<Arc<files::View>>,
}

/// What the thread shares with handles, watchers and the hub.
pub(crate) struct Shared {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    /// Written by the thread alone, for the time of one command; read for the time of a clone.
    pub(crate) state: RwLock<State>,
    /// Locked before `state` where both are needed.
    pub(crate) files: Option<Arc<Files>>,
    /// The applied revision. Also notified when the member stops, to wake its waiters.
    pub(crate) applied: watch::Sender<Revision>,
    pub(crate) hub: Hub,
    pub(crate) metrics: Arc<Metrics>,
    status: Mutex<RaftStatus>,
    member_statuses: Mutex<Vec<MemberStatus>>,
    leadership: watch::Sender<Leadership>,
    stopped: OnceLock<StopCause>,
    sole_voter: AtomicBool,
}

impl Shared {
    fn new(cluster_id: u64, member_id: u64, state: State, metrics: Arc<Metrics>) -> Self {
        Self {
            cluster_id,
            member_id,
            applied: watch::Sender::new(state.revision()),
            hub: Hub::new(state.revision()),
            state: RwLock::new(state),
            files: None,
            metrics,
            status: Mutex::default(),
            member_statuses: Mutex::default(),
            leadership: watch::Sender::new(Leadership::default()),
            stopped: OnceLock::new(),
            sole_voter: AtomicBool::new(false),
        }
    }

    /// The keys and the files, as of one moment.
    fn freeze(&self) -> Frozen {
        let mut files = self.files.as_deref().map(Files::lock);
        Frozen {
            state: self.state.read().clone(),
            files: files
                .as_mut()
                .zip(self.files.as_ref())
                .map(|(locked, files)| locked.view(files, None)),
        }
    }

    /// Why the member stopped, once it has.
    pub(crate) fn stop_cause(&self) -> Option<StopCause> {
        self.stopped.get().cloned()
    }

    /// Whether this member is a group of its own, so that nothing can be acknowledged without it.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.sole_voter.load(Ordering::Acquire)
    }

    pub(crate) fn status(&self) -> RaftStatus {
        *self.status.lock()
    }

    pub(crate) fn member_statuses(&self) -> Vec<MemberStatus> {
        self.member_statuses.lock().clone()
    }

    fn set_member_statuses(&self, statuses: Vec<MemberStatus>) {
        *self.member_statuses.lock() = statuses;
    }

    fn set_sole_voter(&self, sole: bool) {
        self.sole_voter.store(sole, Ordering::Release);
    }

    /// Subscribes to leadership changes.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn set_status(&self, status: RaftStatus) {
        *self.status.lock() = status;
        let now = Leadership {
            leader: status.leader,
            term: status.term,
            here: status.leader == Some(self.member_id),
        };
        // Called after every iteration of the thread, and rarely changed.
        self.leadership.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
    }

    fn stop(&self, cause: StopCause) {
        // The first cause is the one that matters.
        let _ = self.stopped.set(cause);
        if let Some(files) = &self.files {
            files.close();
        }
        self.leadership.send_modify(|leadership| {
            leadership.leader = None;
            leadership.here = false;
        });
        self.applied.send_modify(|_| {});
    }
}

/// The state as of now, as the bytes of a snapshot file.
pub(crate) fn backup(shared: &Shared) -> Backup {
    // A backup has no log position: a restore starts a new group.
    let meta = snapshot::Meta::of_no_log(shared.cluster_id);
    Backup::new(meta, shared.freeze())
}

/// The same as etcd writes it.
pub(crate) fn backup_for_etcd(shared: &Shared) -> Backup {
    Backup::for_etcd(shared.state.read().clone())
}

/// A command, encoded, as it is proposed.
fn command(entry: Vec<u8>) -> frame::Proposal {
    frame::Proposal::Command(Bytes::from(entry))
}
