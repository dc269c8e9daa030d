//! One process of a node, as its parent sees it.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::time::{Instant, sleep, sleep_until};

use super::channel::Channel;
use super::liveness::{CHECK_EVERY, Silence};
use super::protocol::{Credentials, FromNode, NODE, NodePlan, SPEC_VARIABLE, ToNode};

const EXIT_POLL: Duration = Duration::from_millis(1);
/// A killed process runs no more code, but may wait for a disk for any time.
const EXIT_MAX: Duration = Duration::from_secs(30);

/// What a process did.
pub(super) enum Event {
    Message(FromNode),
    Exited(Exit),
}

/// The end of a process.
#[derive(Clone)]
pub(super) struct Exit {
    /// Completes the sentence "The node's process ...".
    pub(super) how: String,
    /// The error that it has reported.
    pub(super) error: Option<String>,
    pub(super) is_fatal: bool,
}

/// It is killed when this is dropped, unless it is [`Self::kept`].
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) channel: Channel,
    pub(super) activity: Option<File>,
    pub(super) since: Instant,
    /// It is killed at this time.
    pub(super) deadline: Option<Instant>,
    /// The last that it was sent.
    pub(super) credentials: Option<Credentials>,
    pub(super) stage: Stage,
    /// It must survive an `exec` of this process.
    pub(super) kept: bool,
    silence: Silence,
    next_check: Instant,
    error: Option<(String, bool)>,
    /// When it was killed, and whether for its deadline.
    killed: Option<(Instant, bool)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Spawned,
    /// It was sent [`ToNode::Run`].
    Starting,
    Started,
    Resumed,
    Drained,
}

impl Process {
    /// Call it on the main thread: the kernel kills the child when the thread that has started it ends.
    pub(super) fn spawn(program: &Path, plan: &NodePlan) -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        let channel = Channel::new(socket.into())?;
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            let is_hidden =
                |hidden: &String| name.as_encoded_bytes().starts_with(hidden.as_bytes());
            if plan.hidden_variables.iter().any(is_hidden) {
                command.env_remove(name);
            }
        }
        let child = command
            .arg0(std::env::args_os().next().unwrap_or_default())
            .arg(NODE)
            .env(SPEC_VARIABLE, &plan.spec)
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .spawn()?;
        Ok(Self::new(Pid::from_child(&child), channel))
    }

    pub(super) fn new(pid: Pid, channel: Channel) -> Self {
        Self {
            pid,
            channel,
            activity: None,
            since: Instant::now(),
            deadline: None,
            credentials: None,
            stage: Stage::Spawned,
            kept: false,
            silence: Silence::default(),
            next_check: Instant::now() + CHECK_EVERY,
            error: None,
            killed: None,
        }
    }

    pub(super) fn send(&self, message: &ToNode) {
        self.channel.sender.send(message);
    }

    /// Kills it unless the deadline is moved within `time`.
    pub(super) fn allow(&mut self, time: Duration) {
        self.deadline = Instant::now().checked_add(time);
    }

    /// Its next message, or its exit. Cancel safe, and not to be called after the exit.
    pub(super) async fn next(&mut self) -> Event {
        while self.killed.is_none() {
            let deadline = self.deadline;
            let received = tokio::select! {
                biased;
                received = self.channel.receive() => received.map_err(|_| false),
                () = sleep_until(deadline.unwrap_or(self.since)), if deadline.is_some() => Err(true),
                () = sleep_until(self.next_check), if self.stage >= Stage::Starting => {
                    self.check();
                    continue;
                }
            };
            (self.silence, self.next_check) = (Silence::default(), Instant::now() + CHECK_EVERY);
            match received {
                Ok(FromNode::Failed { message, is_fatal }) => {
                    self.error = Some((message, is_fatal))
                }
                Ok(message) => {
                    if message == FromNode::Activity {
                        self.activity = self.channel.descriptor().map(File::from);
                    }
                    return Event::Message(message);
                }
                Err(is_late) => self.kill(is_late),
            }
        }
        Event::Exited(self.end().await)
    }

    /// Kills a silent process if it hangs.
    fn check(&mut self) {
        let pid = self.pid.as_raw_pid();
        let is_busy = euston_platform::process::is_busy(pid);
        self.next_check = Instant::now() + CHECK_EVERY;
        if self.silence.check(is_busy) {
            self.kill(true);
        } else if self.silence.is_notable() {
            tracing::warn!(pid, is_busy, "the node's process does not respond");
        }
    }

    /// A process that is exiting keeps its status.
    fn kill(&mut self, is_late: bool) {
        if self.killed.is_none() {
            let _ = kill_process(self.pid, Signal::KILL);
        }
        self.killed.get_or_insert((Instant::now(), is_late));
    }

    /// Kills it, and waits for its exit. Cancel safe.
    pub(super) async fn end(&mut self) -> Exit {
        self.kill(false);
        let (killed_at, is_late) = self.killed.unwrap_or((self.since, false));
        let status = loop {
            match waitpid(Some(self.pid), WaitOptions::NOHANG) {
                Ok(None) if killed_at.elapsed() < EXIT_MAX => sleep(EXIT_POLL).await,
                Ok(Some((_, status))) => break Some(ExitStatus::from_raw(status.as_raw())),
                _ => break None,
            }
        };
        let (error, is_fatal) = self.error.take().unzip();
        let how = match (&error, status.filter(|_| !is_late)) {
            (Some(error), _) => format!("failed: {error}"),
            (None, Some(status)) if status.signal() == Some(Signal::SYS.as_raw()) => format!(
                "ended with {status}, because a filter such as systemd's SystemCallFilter= forbids a system call; \
                 `journalctl _TRANSPORT=audit` has its number"
            ),
            (None, Some(status)) => format!("ended with {status}"),
            (None, None) => "stopped responding".to_owned(),
        };
        let is_fatal = is_fatal == Some(true);
        Exit {
            how,
            error,
            is_fatal,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.kept {
            self.kill(false);
        }
    }
}
