//! A replica's state, and how it is opened, called and closed.

use super::events::{Outgoing, Publisher};
use super::gate::{Cause, Gate};
use super::input::{Input, Job, Pinned};
use super::output::Output;
use super::readers::Readers;
use super::wal::Wal;
use super::{FILE, Failure, Response, State, Work, file};
use crate::pool::CALL_TIMEOUT;
use crate::sqlite::{Threads, database};
use crate::{Charge, Error, Limits};
use euston_shares::Pool;
use parking_lot::{Condvar, Mutex};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

/// Sessions of a node that may serve further connections. Their memory between calls counts against no pod. Other sessions
/// close after use.
const REUSABLE_MAX: usize = 88;
/// Temporary files may take this multiple of the database's size, since a sort and `VACUUM` each need up to two copies.
const TEMPORARY_FACTOR: u64 = 4;
/// In addition they may take the database's size limit, within these bounds.
const TEMPORARY_BYTES_MIN: u64 = 256 << 20;
const TEMPORARY_BYTES_MAX: u64 = 1 << 30;

/// The threads of all replicas of a node.
pub struct SessionPool {
    pub(super) threads: Arc<Threads>,
    pub(super) reusable: Pool,
}

impl Default for SessionPool {
    fn default() -> Self {
        Self {
            threads: Arc::default(),
            reusable: Pool::new(REUSABLE_MAX),
        }
    }
}

/// An open copy of a database. Call [`Replica::close`] to end its sessions.
pub struct Replica {
    pub(super) directory: PathBuf,
    pub(super) pool: Arc<SessionPool>,
    wal: Wal,
    keeper: Mutex<rusqlite::Connection>,
    pub(super) input: Mutex<Input>,
    pub(super) output: Mutex<Output>,
    pub(super) readers: Readers,
    /// Interrupts all statements.
    pub(super) is_closed: Arc<AtomicBool>,
    pub(super) temporary_bytes: Arc<AtomicU64>,
    pub(super) has_batch: Notify,
    pub(super) needs_renewal: Notify,
    pub(super) is_durable: Condvar,
    pub(super) bytes_max: AtomicU64,
    /// The length of the WAL at the last checkpoint, if readers kept that from completing.
    pub(super) checkpointed_frames: AtomicU32,
    pub(super) next_id: AtomicU64,
    /// Calls in progress, and sessions whose state would be lost.
    uses: AtomicUsize,
}

/// Keeps [`Replica::close_if_idle`] from closing the replica.
pub(super) struct InUse<'a>(&'a Replica);

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        self.0.uses.fetch_sub(1, Ordering::SeqCst);
    }
}

pub(super) fn locked() -> Error {
    Error::Query("database is locked".into())
}

impl Replica {
    /// Opens [`super::FILE`] in a directory that no guest can reach. Results are released for `lease` after each
    /// confirmation, the first of which was sent at `confirmed`, as time since boot. Blocks.
    ///
    /// # Errors
    /// If the file is no SQLite database, or cannot be written.
    pub fn open(
        directory: PathBuf,
        pool: Arc<SessionPool>,
        lease: Duration,
        confirmed: Duration,
    ) -> Result<Arc<Self>, Error> {
        let (keeper, wal) = file::prepare(&directory)?;
        Ok(Arc::new(Self {
            directory,
            pool,
            wal,
            keeper: Mutex::new(keeper),
            input: Mutex::default(),
            output: Mutex::new(Output {
                gate: Gate::new(lease, confirmed),
                held: Vec::new(),
                events: Outgoing::default(),
            }),
            readers: Readers::default(),
            is_closed: Arc::default(),
            temporary_bytes: Arc::default(),
            has_batch: Notify::new(),
            needs_renewal: Notify::new(),
            is_durable: Condvar::new(),
            bytes_max: AtomicU64::new(u64::MAX),
            checkpointed_frames: AtomicU32::new(0),
            next_id: AtomicU64::new(0),
            uses: AtomicUsize::new(0),
        }))
    }

    /// Where the pages of batches are.
    pub fn wal(&self) -> &Wal {
        &self.wal
    }

    /// Whether it has no call, transaction or temporary object, and all commits are durable.
    pub fn is_idle(&self) -> bool {
        self.uses.load(Ordering::SeqCst) == 0
            && !self.input.lock().is_locked
            && self.output.lock().gate.is_durable()
    }

    /// Closes it if it is idle. A call that starts meanwhile fails with [`Failure::Repeat`].
    pub fn close_if_idle(&self) -> bool {
        let mut is_closed = false;
        if self.is_idle() {
            self.update(|gate| {
                is_closed = gate.is_durable();
                if is_closed {
                    gate.close(Cause::Moved);
                }
            });
        }
        if is_closed {
            self.close(Cause::Moved);
        }
        is_closed
    }

    /// Fails all calls and ends all sessions.
    pub fn close(&self, cause: Cause) {
        self.update(|gate| gate.close(cause));
        self.has_batch.notify_one();
        self.is_closed.store(true, Ordering::SeqCst);
        self.close_input();
    }

    /// Completes the file of a closed replica, and returns its path. `None` unless it then has exactly the durable commits.
    /// Blocks.
    #[doc(hidden)]
    pub fn into_file(self) -> Option<PathBuf> {
        drop(self.keeper);
        let commits = self.output.into_inner().gate.all_if_durable()?;
        let path = self.directory.join(FILE);
        file::apply(&path, &self.wal, &commits).ok()?;
        Some(path)
    }

    /// Runs a call of the connection with this `state`, in the `session` that its previous call returned. Dropping the future
    /// interrupts it.
    ///
    /// # Errors
    /// See [`Failure`].
    pub async fn call(
        self: &Arc<Self>,
        work: &Arc<Work>,
        state: &State,
        session: Option<Pinned>,
        limits: &Arc<dyn Limits>,
    ) -> Result<Response, Failure> {
        self.call_as(None, work, state, session, limits).await
    }

    /// As [`Self::call`]. Inserts into `euston_events` fail without a `publisher`.
    #[doc(hidden)]
    pub async fn call_as(
        self: &Arc<Self>,
        publisher: Option<Arc<dyn Publisher>>,
        work: &Arc<Work>,
        state: &State,
        session: Option<Pinned>,
        limits: &Arc<dyn Limits>,
    ) -> Result<Response, Failure> {
        let _in_use = self.enter();
        let (is_new, bytes_max) = (session.is_none(), self.bytes_max());
        let response = self
            .attempt(publisher, work, state, session, limits)
            .await?;
        // That failure waits for a confirmation, which has the current limit.
        let was_limited =
            matches!(response.result, Err(Error::Full)) && self.bytes_max() > bytes_max;
        match was_limited && is_new && work.is_atomic() {
            true => Err(Failure::Repeat),
            false => Ok(response),
        }
    }

    async fn attempt(
        self: &Arc<Self>,
        publisher: Option<Arc<dyn Publisher>>,
        work: &Arc<Work>,
        state: &State,
        session: Option<Pinned>,
        limits: &Arc<dyn Limits>,
    ) -> Result<Response, Failure> {
        let unstarted = |error, session| Response {
            result: Err(error),
            state: state.clone(),
            session,
        };
        let caller = match Charge::of(limits, size(work)) {
            Ok(charge) => Arc::new(charge),
            Err(error) => return Ok(unstarted(error, session)),
        };
        let may_be_query_only = state.settings.iter().any(|(name, _)| name == "query_only");
        let is_queued = session.is_none() && !may_be_query_only && work.starts_with_write();
        let (responder, mut response) = oneshot::channel();
        let job = Job {
            work: work.clone(),
            state: state.clone(),
            limits: limits.clone(),
            publisher,
            caller: Arc::downgrade(&caller),
            pinned: session,
            lock: None,
            responder,
        };
        let queued = if is_queued {
            self.enqueue(job)
        } else {
            self.dispatch(job);
            None
        };
        let lost = |_| Err(Failure::uncertain("the database's session ended"));
        if let Some(queued) = queued {
            if let Ok(response) = timeout(state.lock_timeout.min(CALL_TIMEOUT), &mut response).await
            {
                return response.unwrap_or_else(lost);
            }
            if self.withdraw(queued.1) {
                return Ok(unstarted(locked(), None));
            }
        }
        match timeout(CALL_TIMEOUT, response).await {
            Ok(response) => response.unwrap_or_else(lost),
            Err(_) => Err(Failure::uncertain(format_args!(
                "the database did not respond within {CALL_TIMEOUT:?}"
            ))),
        }
    }

    pub(super) fn enter(&self) -> InUse<'_> {
        self.uses.fetch_add(1, Ordering::SeqCst);
        InUse(self)
    }

    pub(super) fn temporary_bytes_max(&self) -> u64 {
        let file = self.directory.join(FILE).metadata();
        let size = file.map_or(0, |file| file.len()) + self.wal.file_bytes();
        size * TEMPORARY_FACTOR
            + self
                .bytes_max()
                .clamp(TEMPORARY_BYTES_MIN, TEMPORARY_BYTES_MAX)
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Ordering::SeqCst)
    }
}

/// Approximate host memory in bytes.
fn size(work: &Work) -> usize {
    match work {
        Work::Sql(sql, parameters) => {
            let sizes = parameters.iter().map(|value| database::size(value.into()));
            sql.len() + sizes.sum::<usize>()
        }
        Work::Scripts(scripts) => scripts.iter().map(String::len).sum(),
    }
}
