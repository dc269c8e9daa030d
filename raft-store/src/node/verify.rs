//! Checks the snapshot and the log of a running member, which otherwise reads them only at its next start.

use std::fs;
use std::path::Path;

use super::dir::{LOG_DIR, SNAPSHOTS_DIR};
use super::{audit, floor, snapshot};
use crate::error::OpenError;

/// Reads them completely. A concurrent write can look like damage, so repeat a check that fails. Blocks.
pub fn verify_snapshot_and_log(data_dir: &Path) -> Result<(), OpenError> {
    let (snapshots, log) = (data_dir.join(SNAPSHOTS_DIR), data_dir.join(LOG_DIR));
    let corrupt = |file, what: &str| OpenError::Corrupt {
        file,
        what: what.to_owned(),
    };
    let newest = snapshot::newest(&snapshots)?;
    snapshot::verify(&newest.ok_or_else(|| corrupt(snapshots, "the snapshot is missing"))?)?;
    floor::Floor::check(&log)?;
    for file in fs::read_dir(&log).map_err(OpenError::io("listing", &log))? {
        let path = file.map_err(OpenError::io("listing", &log))?.path();
        if let Some((_, number)) = floor::number(&path) {
            let bytes = fs::read(&path).map_err(OpenError::io("reading", &path))?;
            audit::check(&bytes, number as u32)
                .map_err(|_| corrupt(path, "a checksum does not match"))?;
        }
    }
    Ok(())
}
