//! The data log's files on a server.
//!
//! ```text
//! data-log/SERVER   the cluster and server that the member belongs to, and the member's name
//! data-log/store/   the member
//! data-log/SCRUB    the position of the scrub
//! data-log.damaged/ a damaged directory, until its replacement is complete
//! data-log.old/     a directory that was of no use to the cluster; further ones are numbered
//! ```

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use euston_platform::replace::replace_file;
use raft_store::OpenError;

/// The name of the directory in a server's data directory.
pub const DIRECTORY: &str = "data-log";
const IDENTITY: &str = "SERVER";
/// The cluster of a directory from a backup. No cluster has this ID.
pub(crate) const RESTORED: u64 = 0;

/// IDs in the control plane's store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerId {
    pub(crate) cluster: u64,
    pub(crate) server: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) of: ServerId,
    /// The member's name in the data log, which stays when a new cluster adopts the directory.
    pub(crate) name: String,
}

#[derive(Clone)]
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn in_data_dir(data_dir: &Path) -> Self {
        Self(data_dir.join(DIRECTORY))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.0.join("store")
    }

    pub(crate) fn is_begun(&self) -> bool {
        raft_store::Config::new("", self.store()).is_begun()
    }

    pub(crate) fn scrub_cursor(&self) -> PathBuf {
        self.0.join("SCRUB")
    }

    /// Whether a directory of a running member has disappeared.
    pub(crate) fn is_incomplete(&self) -> bool {
        let is_missing = |part| matches!(self.store().join(part).try_exists(), Ok(false));
        ["log", "snapshots", "files"].into_iter().any(is_missing)
    }

    /// Fails with [`ErrorKind::InvalidData`] if it is damaged.
    pub(crate) fn identity(&self) -> io::Result<Option<Identity>> {
        let path = self.0.join(IDENTITY);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound && !self.is_begun() => {
                return Ok(None);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => String::from_utf8_lossy(&read?).into_owned(),
        };
        let id = |hex| u64::from_str_radix(hex, 16).ok();
        let parse = || match text.split_whitespace().collect::<Vec<_>>()[..] {
            [cluster, server, name] => Some(Identity {
                of: ServerId {
                    cluster: id(cluster)?,
                    server: id(server)?,
                },
                name: name.to_owned(),
            }),
            _ => None,
        };
        let damaged = || {
            io::Error::new(
                ErrorKind::InvalidData,
                format!("{} is damaged", path.display()),
            )
        };
        parse().ok_or_else(damaged).map(Some)
    }

    pub(crate) fn set_identity(&self, Identity { of, name }: &Identity) -> io::Result<()> {
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&self.0)?;
        let path = self.0.join(IDENTITY);
        replace_file(&path, &path.with_extension("tmp"), 0o666, |file| {
            writeln!(file, "{:016x} {:016x} {name}", of.cluster, of.server)
        })?;
        self.sync_parent()
    }

    /// See [`force_new`].
    pub(crate) fn force_new(&self) -> Result<Option<u64>, OpenError> {
        match raft_store::force_new_group(&self.store()) {
            // There is no member, or it has received nothing since it joined.
            Err(OpenError::Config { .. }) => Ok(None),
            forced => forced.map(|group| Some(group.revision)),
        }
    }

    /// Moves the directory away, and returns where it is now.
    pub(crate) fn set_aside(&self) -> io::Result<PathBuf> {
        self.keep_as_old(&self.0)
    }

    pub(crate) fn keep_as_old(&self, dir: &Path) -> io::Result<PathBuf> {
        // An earlier one may be the last copy of its data.
        let (mut old, mut number) = (self.0.with_extension("old"), 1);
        while old.exists() {
            number += 1;
            old = self.0.with_extension(format!("old.{number}"));
        }
        fs::rename(dir, &old)?;
        self.sync_parent().map(|()| old)
    }

    pub(crate) fn damaged(&self) -> PathBuf {
        self.0.with_extension("damaged")
    }

    /// Moves the directory to [`Directory::damaged`].
    pub(crate) fn set_aside_damaged(&self) -> io::Result<()> {
        if self.damaged().exists() {
            self.keep_as_old(&self.damaged())?;
        }
        fs::rename(&self.0, self.damaged())?;
        self.sync_parent()
    }

    fn sync_parent(&self) -> io::Result<()> {
        File::open(self.0.with_file_name("."))?.sync_all()
    }
}

/// Creates the data log of a new cluster in `data_dir` from the bytes of [`crate::Service::backup`]. Blocks.
///
/// # Errors
/// If the backup is damaged or cannot be written. The directory must then be removed.
pub fn restore(backup: impl Read, data_dir: &Path) -> io::Result<()> {
    let directory = Directory::in_data_dir(data_dir);
    let identity = Identity {
        of: ServerId {
            cluster: RESTORED,
            server: 0,
        },
        name: "restored".to_owned(),
    };
    directory.set_identity(&identity)?;
    let config = raft_store::Config::new(identity.name, directory.store());
    raft_store::restore_with_files(backup, &config).map_err(io::Error::other)?;
    Ok(())
}

/// Makes the data log in `data_dir` a group of its own, and returns its revision; `None` if the server has no copy. Of two servers
/// of one cluster, that with the higher revision has the newer data. Blocks.
///
/// # Errors
/// If the log is in use or damaged.
pub fn force_new(data_dir: &Path) -> Result<Option<u64>, OpenError> {
    Directory::in_data_dir(data_dir).force_new()
}

/// Moves the data log in `data_dir` away, and returns where it is now. Blocks.
///
/// # Errors
/// If it cannot be renamed.
pub fn set_aside(data_dir: &Path) -> io::Result<PathBuf> {
    Directory::in_data_dir(data_dir).set_aside()
}
