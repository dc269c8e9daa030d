//! Keeps `force-new` from giving up a cluster's databases, blobs and events.

use std::path::Path;

use anyhow::{Context, ensure};

use crate::common::output;

/// Fails, and changes nothing, unless this server has the cluster's whole data log or the loss is accepted. Blocks.
pub(super) fn check(data_dir: &Path, store: &Path, accept_loss: bool) -> anyhow::Result<()> {
    // First, because it fails while the server runs.
    let is_expected = euston_data_log::exists_in_cluster(store)?;
    let found = euston_data_log::check(data_dir);
    let problem = match &found {
        Ok(None) if !is_expected => return Ok(()),
        Ok(Some((_, damaged))) if damaged.is_empty() => return Ok(()),
        Ok(None) => {
            "this server has no copy of the cluster's databases, blobs and events".to_owned()
        }
        Ok(Some((_, damaged))) => {
            let names = Vec::from_iter(damaged.iter().map(ToString::to_string));
            format!("this server's copy of {} is damaged", names.join(", "))
        }
        Err(error) => {
            format!("this server's copy of the databases, blobs and events cannot be read: {error}")
        }
    };
    ensure!(
        accept_loss,
        "{problem}; nothing was changed. Replace {} with that of another stopped server, restore a backup, or give up \
         this data with --accept-data-loss",
        data_dir.join(euston_data_log::DIRECTORY).display()
    );
    output::warnings(&[problem]);
    if found.is_err() {
        let moved =
            euston_data_log::set_aside(data_dir).context("cannot move the data log away")?;
        output::warnings(&[format!("the data log was moved to {}", moved.display())]);
    }
    Ok(())
}
