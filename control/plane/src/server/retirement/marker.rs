//! The file that marks a store as that of a retired cluster. It is inside the store's directory, and goes with it.

use std::path::Path;
use std::{fmt, fs, io};

use euston_tls::files::{self, Access};

const FILE: &str = "RETIRED";

/// The error of a server whose cluster was replaced, with the evidence.
#[derive(Debug)]
pub struct Retired(String);

impl fmt::Display for Retired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this server belongs to a retired cluster: {}. To join the new cluster, move everything except `nodes` out \
             of the data directory, and start the server with --join and --token",
            self.0
        )
    }
}

impl std::error::Error for Retired {}

/// Marks the store in `dir`. If that fails, the next start asks the other servers again.
pub fn write(dir: &Path, evidence: String) -> Retired {
    if let Err(error) = files::write(&dir.join(FILE), &evidence, Access::Owner) {
        tracing::warn!(%error, "cannot mark the store as retired");
    }
    Retired(evidence)
}

/// Fails with [`Retired`] if the store in `dir` is marked.
pub fn check(dir: &Path) -> anyhow::Result<()> {
    match files::read(&dir.join(FILE))? {
        Some(evidence) => Err(Retired(evidence).into()),
        None => Ok(()),
    }
}

/// Removes the mark from a store that has become that of a new cluster.
pub fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
