//! The file in which a running server or agent reports on its reloads.

use std::path::Path;

use euston_tls::files::{self, Access};
use serde::{Deserialize, Serialize};

/// In the data directory, from the time that the process is ready.
const FILE: &str = "process.json";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub pid: u32,
    pub version: String,
    /// The number of reloads that have ended.
    pub reloads: u64,
    pub is_reloading: bool,
    /// Why the last one failed.
    pub failure: Option<String>,
}

impl Status {
    pub fn read(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let text = files::read(&data_dir.join(FILE))?;
        Ok(text.as_deref().map(serde_json::from_str).transpose()?)
    }

    /// A server on a full disk must still run, and reload on SIGHUP.
    pub fn write(&self, data_dir: &Path) {
        let text = serde_json::to_string(self).unwrap_or_default();
        if let Err(error) = files::write(&data_dir.join(FILE), &text, Access::Owner) {
            tracing::warn!(%error, "`euston reload` will not work");
        }
    }

    pub fn remove(data_dir: &Path) {
        // There usually is none.
        let _ = std::fs::remove_file(data_dir.join(FILE));
    }
}
