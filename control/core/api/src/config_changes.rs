//! The stream that tells a node which of its ConfigMaps and Secrets have changed. It carries names only.
//!
//! It replaces a watch per object, and keeps no state on the server: any server continues it from a revision.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A GET returns one [`ConfigChanges`] per line, in JSON.
pub const PATH: &str = "/euston/v1/config-changes";
/// The query parameter with the last revision that the client has received.
pub const AFTER: &str = "after";
/// The longest time between two lines.
pub const KEEPALIVE: Duration = Duration::from_secs(20);

/// The objects that were created, changed or deleted since the previous line, and that the client may watch.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigChanges {
    /// All changes up to this revision have been reported.
    pub revision: u64,
    /// The earlier changes are unknown, so any object may have changed.
    pub reset: bool,
    /// Namespaces and names.
    pub config_maps: Vec<(String, String)>,
    /// Namespaces and names.
    pub secrets: Vec<(String, String)>,
}
