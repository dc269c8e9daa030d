//! Backups of a cluster: objects, replicated data, images, volumes and the CA in one archive.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | [`service`], `schedule` | The routes that serve snapshots and archives; scheduled backups |
//! | `restore`, `recovery` | A data directory from an archive; its pods and volumes once the server runs |
//! | `source`, `volume_source` | An archive of the running cluster |
//! | [`transfer`], [`catalog`], [`selection`], [`names`] | Storing, verifying, listing and choosing archives |
//! | [`location`], `s3`, `s3_options` | Directories and S3 |
//! | [`archive`], [`volume_entries`], `encryption` | The format |
//! | [`volume_transfer`] | Volumes' files between nodes, also for `euston volume` |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

pub mod archive;
pub mod catalog;
mod encryption;
mod files;
pub mod location;
pub mod names;
mod recovery;
mod restore;
mod s3;
mod s3_options;
mod schedule;
pub mod selection;
pub mod service;
mod source;
pub mod transfer;
pub mod volume_entries;
mod volume_source;
pub mod volume_transfer;

pub use encryption::{Identities, Recipient};
pub use recovery::Recovery;
pub use restore::Restore;
pub use s3_options::S3Options;
pub use schedule::{Schedule, ScheduleOptions, ScheduleStatus};
pub use source::Source;
pub use volume_source::VolumeSource;
