//! A member of the group, as its table of members has it.

use std::time::Duration;

/// The feature level of this program. It rises with every release that adds data or behaviour which older members cannot
/// handle; such a feature waits for [`crate::Store::feature_level`].
pub const FEATURE_LEVEL: u32 = 8;
/// The level of the first release, which does not report one.
pub(crate) const FEATURE_LEVEL_FIRST: u32 = 1;

/// A member, as the group knows it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Member {
    /// Given once, never used again, not even after the member was removed.
    pub id: u64,
    /// Its name; empty until the member has published it.
    pub name: String,
    /// Where other members reach it; any of them will do.
    pub peer_urls: Vec<String>,
    /// Where clients reach it; empty until the member has published them.
    pub client_urls: Vec<String>,
    /// Whether it receives the log but does not vote.
    pub learner: bool,
}

/// A fault of one member that affects the whole group until it is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alarm {
    /// Its data outgrew the quota. Writes that need room are refused by all members.
    NoSpace,
    /// Its data contradicts that of other members.
    Corrupt,
}

/// Whether a transaction's puts are subject to the quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quota {
    /// They fail while the `NOSPACE` alarm is active.
    #[default]
    Enforced,
    /// They succeed, also on a full disk, because they are a step towards deleting data. The caller bounds how much they add.
    Exempt,
}

/// The state of the disk that holds a member's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskSpace {
    /// It has free space.
    #[default]
    Available,
    /// It is full. The member continues on its reserve.
    Full,
    /// It is full and the reserve is nearly used up. The member votes, but accepts no more entries.
    Exhausted,
}

/// The health of a member, as seen from the local one. Refreshed four times a second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member.
    pub id: u64,
    /// Whether it responds to probes.
    pub reachable: bool,
    /// The version of its program. `None` if it has not responded yet, or is too old to report it.
    pub version: Option<String>,
    /// Its [`FEATURE_LEVEL`]; 1 if it has not reported one.
    pub feature_level: u32,
    /// Entries that it had yet to apply at its last report, compared with the most up-to-date member.
    pub lag: Option<u64>,
    /// The measured round-trip time to it. `None` for the local member.
    pub round_trip: Option<Duration>,
    /// The state of its disk, as last reported.
    pub space: DiskSpace,
}
