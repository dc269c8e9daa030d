//! The data log: a second Raft group on the servers, which stores applications' SQLite databases, blobs and events.
//!
//! Its keys hold a small record per database and object, and its files their content. Every change is one transaction that
//! compares the records that it has read, so any server can serve any call. Servers never run a tenant's SQL.
//!
//! A module imports only those in lower rows.
//!
//! | Modules | Responsibility |
//! | --- | --- |
//! | `restored` | One database from a backup |
//! | `service`, `transfer` | Calls from nodes and administration; export and import |
//! | `supervisor`, `inbox`, `usage`, `events` | Runs this server's member of the group; the bytes of each namespace; the event dispatcher's records and files |
//! | `clock` | Log time, and its relation to ages and dates |
//! | `history` | Records history, reads past contents, and bounds both it and deleted databases |
//! | `scrub`, `damage` | Checks and repairs in the background; what damaged files hold |
//! | `log`, `space`, `metrics` | Runs decisions against the store; free disk space; metrics |
//! | `decide`, `membership` | Pure decisions about databases, and about the group's members |
//! | `content`, `undo`, `blob_archive` | Handles of objects' content; the formats of history and of exported blobs |
//! | `records`, `catalog`, `directory`, `health` | The stored records; what is needed from the API; the files on a server; the state of its copy |

mod blob_archive;
mod catalog;
mod clock;
mod content;
mod damage;
mod decide;
mod directory;
mod events;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod health;
mod history;
mod inbox;
mod log;
mod membership;
mod metrics;
mod records;
mod restored;
mod scrub;
mod service;
mod space;
mod supervisor;
mod transfer;
mod undo;
mod usage;

pub use blob_archive::check_blob_archive;
pub use catalog::{Catalog, Limits, Origin, Retention};
pub use damage::check;
pub use directory::{DIRECTORY, force_new, restore, set_aside};
pub use events::{EventChanges, EventFiles, EventLog};
pub use health::{Damage, Health, MemberHealth, MemberState, ScrubProgress, Subject};
pub use membership::departure::Departure;
pub use membership::offline::exists_in_cluster;
pub use raft_store::{FileId, FileOp};
pub use restored::export_restored;
pub use service::{DeletedSummary, EvictionSummary, HistorySummary, Restored, Service, Summary};
pub use supervisor::{Config, Supervisor};

/// For this workspace only.
#[doc(hidden)]
pub mod internal {
    pub use crate::events::{OutboxReader, SideRecord, SideWrites};
    pub use crate::service::outbox::Waiting;
    pub use crate::service::time::{LogTime, log_time};
}
