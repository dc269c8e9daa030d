//! The messages of these routes. Below a database's path are `restore`, `restore-point`, `undelete` and `deleted`.

use euston_data::Kind;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// `GET` returns the [`Overview`] of all namespaces, and below it that of one.
pub const OVERVIEW: &str = "/euston/v1/database-history";

#[derive(Default, Serialize, Deserialize)]
pub struct Overview {
    /// The servers' clocks.
    pub now: Timestamp,
    /// Why the cluster keeps no history.
    pub disabled: Option<String>,
    pub histories: Vec<History>,
    /// Those that the user may recover, by name and then the newest first.
    pub deleted: Vec<Deleted>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    pub namespace: String,
    pub name: String,
    pub since: Timestamp,
    /// From this time on, every second can be restored. Earlier releases do not know it.
    pub exact_since: Option<Timestamp>,
    pub bytes: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deleted {
    pub namespace: String,
    pub name: String,
    pub id: String,
    #[serde(rename = "type")]
    pub kind: Kind,
    pub bytes: u64,
    pub deleted_at: Timestamp,
    pub expires_at: Timestamp,
    /// Its namespace was deleted, and one of that name may now belong to another team.
    pub earlier_namespace: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Restored {
    pub requested: Timestamp,
    /// Before `requested` where the history is coarser.
    pub time: Timestamp,
    /// In that case, the first time after `requested` that can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Timestamp>,
    pub bytes: u64,
    /// The time that restores the replaced content.
    pub undo: Option<Timestamp>,
    /// Why the content may be that of another time. Such a restore needs `allowUncertain`, unless it creates a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncertainty: Option<String>,
    /// The servers' clocks during the request, if the result depends on them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now: Option<Timestamp>,
}
