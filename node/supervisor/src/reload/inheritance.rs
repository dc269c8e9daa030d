//! What a server or agent passes to the program that replaces it in the same process.
//!
//! The two are of different releases, as in [`crate::parent::protocol`], whose version covers this too.

use std::ffi::OsString;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, anyhow};
use euston_machine::describe;
use euston_platform::{descriptors, files, process};
use rustix::io::{FdFlags, fcntl_setfd};
use serde::{Deserialize, Serialize};

use crate::parent::Detached;
use crate::parent::protocol::Plan;

const VARIABLE: &str = "EUSTON_RELOAD";

/// How the user has started this process.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Program {
    /// An `OsString`, because it need not be UTF-8.
    pub path: OsString,
    /// The first is the program's name.
    pub arguments: Vec<OsString>,
}

impl Program {
    /// Keeps a symbolic link in the path, which an upgrade may point to another file.
    pub fn current() -> Self {
        let arguments: Vec<_> = std::env::args_os().collect();
        let name = PathBuf::from(arguments.first().cloned().unwrap_or_default());
        let resolved = std::env::current_exe().unwrap_or_default();
        let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        let search = std::env::var_os("PATH").filter(|_| name.components().count() == 1);
        let candidates = std::env::split_paths(&search.unwrap_or_default())
            .map(|dir| dir.join(&name))
            .collect::<Vec<_>>();
        let found = candidates
            .into_iter()
            .find(|path| inode(path) == inode(&resolved));
        let path = found.and_then(|path| std::path::absolute(path).ok());
        Self {
            path: path.unwrap_or(resolved).into(),
            arguments,
        }
    }
}

/// The program to return to if the new one cannot start.
#[derive(Serialize, Deserialize)]
pub(super) struct Fallback {
    /// The descriptor of its file, which may have no name any more.
    pub(super) executable: usize,
    /// With the flags of the configuration file as it was.
    pub arguments: Vec<OsString>,
}

/// It names descriptors by their index.
#[derive(Serialize, Deserialize)]
pub(super) struct State {
    pub program: Program,
    pub supervisor: Detached,
    /// The listener of a server's API.
    pub api: Option<usize>,
    pub reloads: u64,
    /// Another SIGHUP has arrived meanwhile.
    pub(super) is_pending: bool,
    pub fallback: Option<Fallback>,
    /// That of the previous program, for its return.
    pub plan: Plan,
    /// Why the new program could not start. This is then the previous one again.
    pub failure: Option<String>,
}

/// The state, and its descriptors.
pub struct Inheritance {
    pub(super) state: State,
    pub(super) descriptors: Vec<OwnedFd>,
}

impl Inheritance {
    /// Takes what the previous program of this process has left, if there was one.
    ///
    /// # Safety
    /// The process must have neither opened a file nor started a thread.
    #[allow(unsafe_code)] // see Safety
    pub unsafe fn take() -> anyhow::Result<Option<Self>> {
        let Ok(text) = std::env::var(VARIABLE) else {
            return Ok(None);
        };
        let (state, numbers): (State, Vec<RawFd>) =
            serde_json::from_str(&text).with_context(|| format!("{VARIABLE} is invalid"))?;
        let open = descriptors::list()?;
        anyhow::ensure!(
            numbers.iter().all(|n| *n > 2 && open.contains(n)),
            "{VARIABLE} is outdated"
        );
        // SAFETY: there is no other thread, and nothing owns a descriptor. These are open.
        let descriptors: Vec<_> = unsafe {
            std::env::remove_var(VARIABLE);
            descriptors::close_inherited(&numbers)?;
            numbers.iter().map(|n| OwnedFd::from_raw_fd(*n)).collect()
        };
        for descriptor in &descriptors {
            fcntl_setfd(descriptor, FdFlags::CLOEXEC)?;
        }
        if state.failure.is_some() {
            // The kernel has named the process after a descriptor.
            process::set_name(c"euston");
        }
        Ok(Some(Self { state, descriptors }))
    }

    /// Replaces this process's program with the new one. Call it on the main thread. Returns only an error.
    pub fn exec(self) -> anyhow::Error {
        let Program { path, arguments } = &self.state.program;
        let error = self.exec_program(path.as_ref(), arguments);
        self.fall_back(error)
    }

    /// Returns to the previous program because of `error`, if that is possible.
    pub fn fall_back(mut self, error: anyhow::Error) -> anyhow::Error {
        let Some(fallback) = self.state.fallback.take() else {
            return error;
        };
        let file = self
            .descriptors
            .get(fallback.executable)
            .map(OwnedFd::try_clone);
        let Some(Ok(file)) = file else {
            return error;
        };
        self.state.failure = Some(describe::sentence(&error));
        let file = std::fs::File::from(file);
        self.exec_program(&files::file_path(&file), &fallback.arguments)
            .context(error)
    }

    fn exec_program(&self, path: &Path, arguments: &[OsString]) -> anyhow::Error {
        let numbers: Vec<_> = self.descriptors.iter().map(AsRawFd::as_raw_fd).collect();
        for descriptor in &self.descriptors {
            // The next program reports one that is missing.
            let _ = fcntl_setfd(descriptor, FdFlags::empty());
        }
        let text = serde_json::to_string(&(&self.state, numbers)).unwrap_or_default();
        process::ignore_hangup();
        let error = Command::new(path)
            .arg0(arguments.first().cloned().unwrap_or_default())
            .args(arguments.iter().skip(1))
            .env(VARIABLE, text)
            .exec();
        anyhow!("cannot run {}: {error}", path.display())
    }
}
