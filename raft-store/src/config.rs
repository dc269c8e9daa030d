//! How a store is set up.

use std::path::PathBuf;
use std::time::Duration;

use crate::error::OpenError;
use crate::member::Member;

/// A store's configuration. [`Config::new`] fills in defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// The member's name, written into a new data directory and checked when it is opened again.
    pub name: String,
    /// Where log, snapshots and identity live; created if missing. One store at a time may use it.
    pub data_dir: PathBuf,
    /// The largest transaction, in bytes of its keys and values. Default 3 MiB, what Kubernetes takes as a request.
    pub request_bytes_max: usize,
    /// The most steps and conditions in a transaction. Default 1,024; an apply must not hold up the others.
    pub txn_ops_max: usize,
    /// Bytes of requests that may wait for the log or be in it unacknowledged. Default 64 MiB: some tens of
    /// milliseconds of disk writes. When it is full, requests wait up to `request_timeout`, then get
    /// [`crate::Error::Overloaded`].
    pub queue_bytes: usize,
    /// How long a request may wait for its response. Default 10 s. It grows with measured latency, up to 60 s.
    pub request_timeout: Duration,
    /// Memory that superseded versions and the change history may take before the oldest half is
    /// compacted automatically. Default 256 MiB.
    pub history_bytes_max: usize,
    /// The same bound as a number of revisions. Default 1,000,000.
    pub history_revisions_max: u64,
    /// A snapshot is taken when the log has grown by this much since the last one, or by half the size of the
    /// last snapshot if that is more; and up to half as much again, so that not all members of a group take theirs at
    /// once. Default 64 MiB.
    pub snapshot_log_bytes: u64,
    /// Log entries kept behind a snapshot, for members that lag a little. Default 1,000.
    pub log_entries_kept: u64,
    /// The length of a Raft tick, which is half the heartbeat interval. Default 25 ms.
    pub tick: Duration,
    /// The shortest time that a leader may be silent before an election. It grows with measured latency and after
    /// failed elections. At least 8 ticks, which is the default.
    pub election_timeout: Option<Duration>,
    /// How a new data directory is initialized; ignored for an existing one. Default
    /// [`Start::Alone`].
    pub start: Start,
    /// The quota for keys, values and history, including overhead. Above it, writes that need space
    /// are rejected until keys are deleted, history is compacted and the alarm is disarmed. 0 for
    /// no quota; default 8 GiB.
    pub db_bytes_max: u64,
    /// Whether the state includes files. It must be the same for all members and all starts. Default `false`.
    pub files: bool,
}

/// How a new data directory begins.
#[derive(Clone, Debug, Default)]
pub enum Start {
    /// As a new group of this one member.
    #[default]
    Alone,
    /// As one of the first members of a new group. Each is started with the same list, from which all ids follow.
    Group {
        /// Distinguishes groups that are started with the same list.
        token: String,
        /// Name and peer urls of every member, this one among them.
        members: Vec<(String, Vec<String>)>,
    },
    /// As a member that has been added to a running group ([`crate::Store::member_add`]).
    Join {
        /// The group.
        cluster_id: u64,
        /// The id that the group gave this member.
        member_id: u64,
        /// The members of the group, so that it can be reached.
        members: Vec<Member>,
    },
}

impl Config {
    /// The default configuration of a member called `name` with its data in `data_dir`.
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            name: name.into(),
            data_dir: data_dir.into(),
            request_bytes_max: 3 << 20,
            txn_ops_max: 1024,
            queue_bytes: 64 << 20,
            request_timeout: Duration::from_secs(10),
            history_bytes_max: 256 << 20,
            history_revisions_max: 1_000_000,
            snapshot_log_bytes: 64 << 20,
            log_entries_kept: 1_000,
            tick: Duration::from_millis(25),
            election_timeout: None,
            start: Start::Alone,
            db_bytes_max: 8 << 30,
            files: false,
        }
    }

    /// Whether the data directory is already initialized, so that [`Config::start`] is ignored.
    pub fn is_begun(&self) -> bool {
        self.data_dir.join(crate::node::MEMBER_FILE).exists()
    }

    /// The name of the member that the data directory belongs to. `None` if it is new or unreadable.
    pub fn stored_name(&self) -> Option<String> {
        crate::node::stored_name(&self.data_dir)
    }

    /// The configured election timeout, or its default.
    pub(crate) fn election_timeout_min(&self) -> Duration {
        self.election_timeout
            .unwrap_or(self.tick * crate::node::LEASE_TICKS as u32)
    }

    /// Refuses values with which the store could not work.
    pub(crate) fn check(&self) -> Result<(), OpenError> {
        let refuse = |what: String| Err(OpenError::Config { what });
        if self.name.is_empty() {
            return refuse("a store needs a name: set Config::name".to_owned());
        }
        // A log frame must stay well below the 2 GiB that raft-engine takes.
        if self.request_bytes_max == 0 || self.request_bytes_max > 256 << 20 {
            return refuse(format!(
                "request_bytes_max is {}, must be 1 to {}",
                self.request_bytes_max,
                256 << 20
            ));
        }
        if self.queue_bytes < 2 * self.request_bytes_max || self.queue_bytes > 1 << 30 {
            return refuse(format!(
                "queue_bytes is {}, must be at least twice request_bytes_max ({}) and at most {}",
                self.queue_bytes,
                self.request_bytes_max,
                1 << 30
            ));
        }
        if self.txn_ops_max == 0 || self.history_revisions_max < 2 || self.tick.is_zero() {
            return refuse(
                "txn_ops_max, history_revisions_max (at least 2) and tick must not be zero"
                    .to_owned(),
            );
        }
        let shortest = self.tick * crate::node::LEASE_TICKS as u32;
        let election_timeout = self.election_timeout_min();
        if election_timeout < shortest {
            return refuse(format!(
                "the election timeout is {election_timeout:?}, must be at least four heartbeat intervals ({shortest:?})"
            ));
        }
        Ok(())
    }
}
