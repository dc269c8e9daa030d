//! The state of one server's copy of the data log.

use std::fmt;
use std::time::SystemTime;

use euston_data::Name;

/// What a server knows about the data log without asking another.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Health {
    /// The state of its member.
    pub state: MemberState,
    /// Why the member does not vote, and the remedy; empty if it does.
    pub reason: String,
    /// Whether the member knows a leader.
    pub has_leader: bool,
    /// The group's voters, including those whose server has left.
    pub voters: usize,
    /// The member's revision.
    pub revision: u64,
    /// The last log entry that the member has applied.
    pub applied_index: u64,
    /// The members of all servers that have one; empty while this server's does not run.
    pub members: Vec<MemberHealth>,
    /// The known damage of this server's copy.
    pub damage: Vec<Damage>,
    /// The background check of this server's copy.
    pub scrub: ScrubProgress,
    /// Why the cluster keeps no history.
    pub history_off: Option<String>,
    /// Within the last hour, this server has removed history or deleted databases for lack of space.
    pub is_history_shortened: bool,
}

/// The state of a server's member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberState {
    /// It is opening its copy.
    #[default]
    Starting,
    /// It is receiving a copy, and does not vote yet.
    Joining,
    /// It votes.
    Voter,
    /// Its copy is unusable or missing. It gets a new one once the other members have a quorum.
    Damaged,
    /// It has stopped for another reason, and is started again.
    Failed,
}

/// A member, as another one sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberHealth {
    /// Its server's ID in the control plane's store.
    pub server: u64,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it responds to probes.
    pub is_reachable: bool,
    /// Whether its disk keeps the data from growing.
    pub is_full: bool,
    /// The log entries that it has yet to apply.
    pub lag: Option<u64>,
}

/// Data with damaged blocks. It is displayed with its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The data.
    pub subject: Subject,
    /// Every server has responded, and none has an intact copy. Otherwise the repair is in progress or waits for a server.
    pub is_lost: bool,
}

/// What a file of the data log belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Subject {
    /// A SQLite database or a blob store.
    Database(Name),
    /// The undelivered events of a Trigger.
    Events,
}

/// The progress of the scrub.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ScrubProgress {
    /// What the current or last pass has checked.
    pub checked_bytes: u64,
    /// What it checks in all.
    pub total_bytes: u64,
    /// The end of the last complete pass.
    pub completed_at: Option<SystemTime>,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Database(name) => write!(f, "the database {name}"),
            Self::Events => f.write_str("the backlog of a Trigger"),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = &self.subject;
        let remedy = match subject {
            Subject::Database(_) => {
                "replace its content (`euston db import --replace`), or delete it"
            }
            Subject::Events => "delete that Trigger and create it again",
        };
        match self.is_lost {
            true => write!(
                f,
                "{subject} is damaged, and no server has an intact copy; {remedy}"
            ),
            false => write!(
                f,
                "{subject} is damaged on this server, and not repaired yet; if that lasts, start or upgrade the other servers"
            ),
        }
    }
}
