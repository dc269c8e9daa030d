//! The group of servers, as this crate needs it. The owner of the store implements it.

use std::fmt;
use std::str::FromStr;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::wire::{AlarmList, MemberList};

/// The id of a member, or of a group. Shown in hexadecimal, as etcd's tools do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupId(pub u64);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl FromStr for GroupId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // `from_str_radix` would take a sign.
        if text.is_empty() || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(format!("{text:?} is not an id: hexadecimal digits"));
        }
        u64::from_str_radix(text, 16)
            .map(Self)
            .map_err(|e| format!("{text:?} is not an id: {e}"))
    }
}

impl Serialize for GroupId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GroupId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A member of the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Never reused.
    pub id: GroupId,
    /// The server's name; empty until it has started for the first time.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where the API is reached on it (`https://HOST:PORT`); empty until it has started for the first time.
    pub client_urls: Vec<String>,
    /// Whether it is a learner, without a vote.
    pub learner: bool,
    /// Whether it has ever run. Only its data directory then holds its Raft state, so no other
    /// machine may take its ID.
    pub started: bool,
    /// Whether it can be reached now, where that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reachable: Option<bool>,
    /// Its health, where that is known.
    #[serde(flatten)]
    pub status: MemberStatus,
}

/// The health of a member, as seen from the server that responds. Servers of the first release report none of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// `healthy`, `unreachable` or `disk-full`. Later versions may add values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    /// Log entries that it had yet to apply at its last report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The version of its program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The round-trip time to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_micros: Option<u64>,
}

/// Why a request to the group failed. Each variant holds a human-readable message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// There is no such member.
    #[error("{0}")]
    NotFound(String),
    /// The group rejects it: it would lose its quorum, a learner is not ready, or the member
    /// already exists.
    #[error("{0}")]
    Refused(String),
    /// There is no leader, or no quorum. Nothing has changed; it may work later or at another server.
    #[error("{0}")]
    Unavailable(String),
    /// The outcome is unknown; list the members to find out.
    #[error("{0}")]
    Unknown(String),
}

/// What joining and membership need of the replicated store. All calls end within the store's own time limit.
#[async_trait]
pub trait Group: Send + Sync + 'static {
    /// The group's id.
    fn cluster_id(&self) -> GroupId;

    /// All members, from a linearizable read.
    ///
    /// # Errors
    /// [`GroupError::Unavailable`] where the group cannot confirm it.
    async fn members(&self) -> Result<Vec<Member>, GroupError>;

    /// The members, for an operator. An implementation should respond without quorum too.
    ///
    /// # Errors
    /// By default, as [`Group::members`].
    async fn overview(&self) -> Result<MemberList, GroupError> {
        Ok(MemberList {
            members: self.members().await?,
            cluster_id: self.cluster_id(),
            leader: self.leader(),
            quorum: Some(true),
        })
    }

    /// The active alarms.
    ///
    /// # Errors
    /// [`GroupError::NotFound`] for a group without alarms, which is the default.
    async fn alarms(&self) -> Result<AlarmList, GroupError> {
        Err(GroupError::NotFound("this store has no alarms".to_owned()))
    }

    /// Clears all alarms.
    ///
    /// # Errors
    /// As [`Group::alarms`], and [`GroupError::Refused`] while the store exceeds its quota.
    async fn disarm(&self) -> Result<(), GroupError> {
        self.alarms().await.map(drop)
    }

    /// The leader, as far as this member knows.
    fn leader(&self) -> Option<GroupId>;

    /// Checks that a server whose encryption provider has the keys with these fingerprints can read the store.
    ///
    /// # Errors
    /// [`GroupError::Refused`] if it cannot. By default, every server can.
    async fn check_provider_keys(&self, _fingerprints: &[String]) -> Result<(), GroupError> {
        Ok(())
    }

    /// Adds a learner with a new ID.
    ///
    /// # Errors
    /// See [`GroupError`]; `Refused` where a member with this URL exists.
    async fn add_learner(&self, peer_url: &str) -> Result<Member, GroupError>;

    /// Gives a learner a vote.
    ///
    /// # Errors
    /// See [`GroupError`].
    async fn promote(&self, id: GroupId) -> Result<(), GroupError>;

    /// Removes a member permanently.
    ///
    /// # Errors
    /// See [`GroupError`].
    async fn remove(&self, id: GroupId) -> Result<(), GroupError>;

    /// Puts a new member, with a new id, into the place of another in one step.
    ///
    /// # Errors
    /// See [`GroupError`].
    async fn replace(&self, gone: GroupId, peer_url: &str) -> Result<Member, GroupError>;

    /// Hands leadership to a member, and returns when it leads.
    ///
    /// # Errors
    /// See [`GroupError`].
    async fn move_leader(&self, to: GroupId) -> Result<(), GroupError>;
}
