//! A member's thread: drives the [`Core`] with requests, ticks and the results of background tasks.
//!
//! Each turn takes the requests that queued during the last one and passes them to Raft, which
//! sends them to the other members and to the log. In a group, another thread writes the log.
//! Committed entries are then applied in order, and their requests completed. The log's thread and
//! other members' responses wake this thread.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft::Storage as _;

use super::background::{self, BackgroundTasks};
use super::core::{Core, broken, panicked};
use super::dir::DataDir;
use super::frame::Proposal;
use super::fs::DiskHealth;
use super::intake::Intake;
use super::log::{Position, RaftLog};
use super::outlet::TransportOutlet;
use super::reads::Waiting;
use super::reserve;
use super::snapshot::{self, Meta};
use super::{Files, Request, Requests, Scrub, Shared, command};
use crate::config::Config;
use crate::error::{Error, StopCause};
use crate::member::DiskSpace;

/// Bytes of commands per turn. More would delay the first command behind the last.
const TURN_BYTES: usize = 16 << 20;
/// Requests taken up in one turn, for the same reason.
const TURN_REQUESTS: usize = 8192;
/// The number of offsets over which members spread their snapshots. Some may share one by chance.
const SNAPSHOT_TURNS: u64 = 8;
/// While files are being sent, the log may grow to this many times its usual size. Otherwise the receiver would need
/// another snapshot as soon as it has the first.
const TRANSFER_LOG_FACTOR: u64 = 8;
/// The pause before retrying a failed snapshot.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);
/// How often a full disk is checked for free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) type MemberCore = Core<RaftLog, TransportOutlet>;

/// What a driver is made of.
pub(super) struct Parts {
    pub(super) core: MemberCore,
    pub(super) dir: DataDir,
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    pub(super) chores: BackgroundTasks,
    pub(super) config: Config,
    /// Where the log's thread reports to.
    pub(super) requests: Requests,
    pub(super) inbox: Intake,
    pub(super) health: Arc<DiskHealth>,
    /// Bytes of log since the last snapshot.
    pub(super) log_bytes: u64,
    /// The size of the last snapshot.
    pub(super) snapshot_bytes: u64,
}

/// See the module.
pub(super) struct Driver {
    parts: Parts,
    /// Requests that were taken from the inbox but not handled yet.
    taken: VecDeque<Request>,
    began: Instant,
    next_tick: Instant,
    retry_snapshot_at: Option<Instant>,
    next_space_check: Instant,
    /// The log was compacted, and its old files have not been purged yet.
    purge_due: bool,
    /// Requests that wait for a snapshot to begin, and those that wait for the one being written.
    scrubs_waiting: Vec<Scrub>,
    scrubs_running: Vec<Scrub>,
}

impl Driver {
    pub(super) fn new(parts: Parts) -> Self {
        let began = Instant::now();
        Self {
            taken: VecDeque::new(),
            next_tick: began + parts.config.tick,
            began,
            parts,
            retry_snapshot_at: None,
            next_space_check: began,
            purge_due: false,
            scrubs_waiting: Vec::new(),
            scrubs_running: Vec::new(),
        }
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        self.parts.core.shared().clone()
    }

    pub(super) fn health(&self) -> Arc<DiskHealth> {
        self.parts.health.clone()
    }

    /// Serves until it is told to stop, or has to.
    pub(super) fn run(&mut self) {
        // A turn waits for a heartbeat interval at most, also without requests or a quorum.
        let monitored = euston_platform::progress::Monitored::new("raft-store");
        let cause = loop {
            // Raft and raft-engine panic on broken invariants. That must stop the member and fail
            // its pending requests, instead of leaving them waiting.
            match catch_unwind(AssertUnwindSafe(|| monitored.run(|| self.turn()))) {
                Ok(Ok(())) => {}
                Ok(Err(cause)) => break cause,
                Err(panic) => break panicked("the member", &*panic),
            }
        };
        self.stop(cause);
    }

    fn turn(&mut self) -> Result<(), StopCause> {
        self.write_aside_if_in_company()?;
        let shutdown = self.receive()?;
        let now = Instant::now();
        if now >= self.next_tick {
            self.next_tick = now + self.parts.config.tick;
            self.tick(now);
        }
        if shutdown {
            // Finish the pending requests that need no other member.
            self.parts.core.settle()?;
            return Err(StopCause::Shutdown);
        }
        self.parts.core.process()?;
        self.parts.log_bytes += self.parts.core.log_mut().take_added_bytes();
        self.parts.core.keep_house();
        match self.parts.chores.finished() {
            Some(outcome) => self.chore_done(outcome)?,
            None if !self.parts.chores.is_idle() => {}
            None if !self.scrubs_waiting.is_empty() => {
                self.scrubs_running = std::mem::take(&mut self.scrubs_waiting);
                self.snapshot()?;
            }
            None if self.purge_due => self.purge_if_synced()?,
            None => self.snapshot_if_due()?,
        }
        Ok(())
    }

    fn tick(&mut self, now: Instant) {
        self.check_space(now);
        self.parts.core.tick(now - self.began);
    }

    /// Ends the state of a full disk once the reserve fits again.
    fn check_space(&mut self, now: Instant) {
        let reserve = &self.parts.health.reserve;
        if now < self.next_space_check || reserve.space() == DiskSpace::Available {
            return;
        }
        self.next_space_check = now + SPACE_CHECK_INTERVAL;
        if let Err(error) = reserve.fill() {
            tracing::error!(%error, "failed to restore the disk reserve");
            self.next_space_check = now + SNAPSHOT_RETRY;
        }
    }

    fn purge_if_synced(&mut self) -> Result<(), StopCause> {
        let log = self.parts.core.log();
        if !log.is_compaction_synced() {
            return Ok(());
        }
        self.purge_due = false;
        match self.parts.chores.purge(log.engine()) {
            Some(outcome) => self.chore_done(outcome),
            None => Ok(()),
        }
    }

    /// Moves log writes to their own thread once there are other members, so that this one can
    /// communicate during a write. A sole member is faster without it: it could only accept
    /// requests meanwhile, and those can wait in the queue.
    fn write_aside_if_in_company(&mut self) -> Result<(), StopCause> {
        let log = self.parts.core.log_mut();
        if log.is_written_aside() || !log.is_in_company() {
            return Ok(());
        }
        let requests = self.parts.requests.clone();
        let wake = move || {
            // Fails where the member has ended.
            let _ = requests.send(Request::Written);
        };
        log.write_aside(wake)
            .map_err(|error| broken(format!("cannot start the log writer thread: {error}")))
    }

    /// Handles queued requests, waiting for the first until other work is due. Returns whether to
    /// stop.
    fn receive(&mut self) -> Result<bool, StopCause> {
        if self.taken.is_empty() {
            let core = &self.parts.core;
            let deferred = core.deferrable_ticks();
            let wake_at = self.next_tick + self.parts.config.tick * deferred;
            let (until, enough) = match core.patience() {
                _ if core.is_sweeping() => (self.began, 1),
                Some(patience) => (wake_at.min(self.began + patience.until), patience.enough),
                None => (wake_at, 1),
            };
            self.taken = self.parts.inbox.take(until, enough);
            // Before the requests, which arrived later. The count is bounded, so a paused process starts no election.
            let now = Instant::now();
            for _ in 0..deferred {
                if now >= self.next_tick {
                    self.next_tick += self.parts.config.tick;
                    self.tick(now);
                }
            }
        }
        self.parts.core.at(self.began.elapsed());
        let mut bytes = 0;
        for _ in 0..TURN_REQUESTS {
            match self.taken.pop_front() {
                Some(Request::Shutdown) => return Ok(true),
                Some(request) => bytes += self.take_up(request)?,
                None => break,
            }
            if bytes >= TURN_BYTES {
                break;
            }
        }
        Ok(false)
    }

    /// Hands a request to the core. Returns the bytes that it will write.
    fn take_up(&mut self, request: Request) -> Result<usize, StopCause> {
        let core = &mut self.parts.core;
        match request {
            Request::Propose { entry, reply, room } => {
                let bytes = entry.len();
                core.propose(command(entry), reply, Some(room));
                return Ok(bytes);
            }
            Request::Change {
                change,
                reply,
                room,
            } => {
                let change = Proposal::Change(change.encode().into());
                core.propose(change, reply, Some(room));
            }
            Request::ReadIndex { reply, room } => core.read_index(Waiting {
                reply,
                _room: Some(room),
            }),
            Request::Ask {
                question,
                reply,
                room,
            } => core.ask(question, reply, Some(room)),
            Request::Scrub(scrub) => self.scrubs_waiting.push(scrub),
            Request::Frames {
                from,
                frames,
                _room,
            } => {
                for frame in frames {
                    core.receive(from, frame)?;
                }
            }
            Request::Snapshot { arrived, done } => {
                let bytes = arrived.bytes;
                if core.snapshot_arrived(*arrived)? {
                    self.parts.snapshot_bytes = bytes;
                    self.parts.log_bytes = 0;
                }
                // Fails where the sender has stopped waiting.
                let _ = done.try_send(());
            }
            Request::SnapshotSent { to, taken } => core.snapshot_sent(to, taken),
            Request::Unreachable(member) => core.unreachable(member),
            Request::ToldRemoved { by } => core.told_removed(by),
            // Only a wake-up: the core checks for finished writes itself.
            Request::Written => {}
            // Handled where it is dequeued.
            Request::Shutdown => {}
        }
        Ok(0)
    }

    /// The log size at which a snapshot is due. It varies by member, because all have the same log
    /// and would otherwise write snapshots at the same time.
    fn snapshot_due_bytes(&self) -> u64 {
        let config = &self.parts.config;
        let due = config.snapshot_log_bytes.max(self.parts.snapshot_bytes / 2);
        due + due / 2 / SNAPSHOT_TURNS * (self.parts.member_id % SNAPSHOT_TURNS)
    }

    fn snapshot_if_due(&mut self) -> Result<(), StopCause> {
        let wait = self.retry_snapshot_at.is_some_and(|at| Instant::now() < at);
        let (log_bytes, due) = (self.parts.log_bytes, self.snapshot_due_bytes());
        if log_bytes < due || wait {
            return Ok(());
        }
        let files = self.parts.core.shared().files.as_deref();
        if log_bytes < due * TRANSFER_LOG_FACTOR && files.is_some_and(Files::is_transferring) {
            return Ok(());
        }
        self.snapshot()
    }

    fn snapshot(&mut self) -> Result<(), StopCause> {
        let log = self.parts.core.log();
        let group = log
            .initial_state()
            .map_err(|error| broken(format!("cannot read the membership from the log: {error}")))?;
        let meta = Meta {
            cluster_id: self.parts.cluster_id,
            position: self.parts.core.applied(),
            conf_state: group.conf_state,
        };
        let state = self.parts.core.shared().state.read().clone();
        self.retry_snapshot_at = None;
        self.parts.log_bytes = 0;
        let (dir, files) = (self.parts.dir.snapshots(), self.shared().files.clone());
        match self.parts.chores.snapshot(dir, meta, state, files) {
            Some(outcome) => self.chore_done(outcome),
            None => Ok(()),
        }
    }

    fn chore_done(&mut self, outcome: background::Outcome) -> Result<(), StopCause> {
        match outcome {
            background::Outcome::Snapshot { position, bytes } => {
                tracing::debug!(index = position.index, bytes, "wrote a snapshot");
                self.parts.snapshot_bytes = bytes;
                if !self.scrubs_running.is_empty() {
                    return self.scrub(position);
                }
                let mut kept = self.parts.config.log_entries_kept;
                if self.parts.config.files {
                    // A member that lags behind the log needs a copy of all files, so one more interval is kept.
                    let previous = self.parts.core.log().snapshot_index();
                    kept = kept.max(position.index.saturating_sub(previous));
                }
                self.parts.core.log_mut().compact(position, kept)?;
                self.purge_due = true;
            }
            background::Outcome::SnapshotFailed(error) if reserve::is_full(&error) => {
                tracing::error!(%error, "no disk space for a snapshot; the log grows until space is available");
                self.retry_snapshot();
            }
            // Any other error may be a failed sync, after which the disk's content is unknown.
            background::Outcome::SnapshotFailed(error) => {
                return Err(StopCause::Disk {
                    what: format!(
                        "writing a snapshot to {}",
                        self.parts.dir.snapshots().display()
                    ),
                    error: error.to_string().into(),
                });
            }
            background::Outcome::Purged(result) => {
                if let Some(error) = self.parts.health.failure() {
                    return Err(StopCause::Disk {
                        what: "syncing the log".to_owned(),
                        error,
                    });
                }
                if let Err(error) = result {
                    tracing::error!(%error, "removing old log files failed; retrying after the next snapshot");
                }
            }
            background::Outcome::Lost(what) => {
                tracing::error!(what, "a background task was lost; retrying");
                self.retry_snapshot();
            }
        }
        Ok(())
    }

    /// Leaves only the snapshot at `position` and the entries after it in the files.
    fn scrub(&mut self, position: Position) -> Result<(), StopCause> {
        let log = self.parts.core.log_mut();
        log.compact(position, 0)?;
        // Rewriting creates files, and raft-engine panics if it cannot.
        if self.parts.health.reserve.space() != DiskSpace::Available {
            let members = vec![self.parts.config.name.clone()];
            self.end_scrubs(&Err(Error::DiskFull { members }));
            return Ok(());
        }
        log.rewrite_files()?;
        let dir = self.parts.dir.snapshots();
        snapshot::remove_unfinished(&dir).map_err(|error| StopCause::Disk {
            what: format!("removing unfinished snapshots from {}", dir.display()),
            error: error.to_string().into(),
        })?;
        self.end_scrubs(&Ok(()));
        Ok(())
    }

    fn end_scrubs(&mut self, outcome: &Result<(), Error>) {
        for scrub in self.scrubs_running.drain(..) {
            drop(scrub.reply.send(outcome.clone()));
        }
    }

    fn retry_snapshot(&mut self) {
        let what = "a snapshot could not be written; check the disk's free space";
        self.end_scrubs(&Err(Error::Unavailable { what }));
        self.retry_snapshot_at = Some(Instant::now() + SNAPSHOT_RETRY);
        self.parts.log_bytes = self.snapshot_due_bytes();
    }

    fn stop(&mut self, cause: StopCause) {
        match &cause {
            StopCause::Shutdown => tracing::debug!("the store has stopped"),
            cause => tracing::error!(%cause, "the store has stopped"),
        }
        // First, so that new requests fail instead of queueing.
        self.parts.core.shared().stop(cause.clone());
        let error = Error::Stopped { cause };
        self.parts.core.fail_all(&error);
        self.taken.append(&mut self.parts.inbox.take(self.began, 1));
        for request in self.taken.drain(..) {
            match request {
                Request::Propose { reply, .. } | Request::Change { reply, .. } => {
                    reply.fail(error.clone());
                }
                Request::ReadIndex { reply, .. } => drop(reply.send(Err(error.clone()))),
                Request::Ask { reply, .. } => drop(reply.send(Err(error.clone()))),
                Request::Scrub(scrub) => self.scrubs_waiting.push(scrub),
                Request::Frames { .. }
                | Request::Snapshot { .. }
                | Request::SnapshotSent { .. }
                | Request::Unreachable(_)
                | Request::ToldRemoved { .. }
                | Request::Written
                | Request::Shutdown => {}
            }
        }
        self.scrubs_running.append(&mut self.scrubs_waiting);
        self.end_scrubs(&Err(error));
        self.parts.health.reserve.set_waiting(false);
        self.parts.chores.cancel();
    }
}
