//! SQLite, through `rusqlite`.
//!
//! Each connection has its own thread, so that a throttled or blocked statement delays no other pod, and
//! so that SQLite's process-wide hooks can tell connections apart: `memory` charges its allocations, `disk` its writes, and
//! `vfs` confines its file access. `policy` rejects SQL that affects the process. [`replica`] builds replicated databases on these.

mod cpu;
mod database;
mod disk;
mod math;
mod memory;
mod policy;
pub mod replica;
mod script;
mod service;
mod setup;
mod statements;
mod temporary;
mod threads;
mod turns;
mod vfs;

#[doc(hidden)]
pub use disk::copy_fits;
#[doc(hidden)]
pub use math::provide_math;
pub use rusqlite::types::Value;
pub use service::{Service, ServiceConnection};
pub(crate) use threads::Threads;

use crate::pool::{CALL_TIMEOUT, CONNECT_TIMEOUT, bounded};
use crate::{Charge, Error, Limits};
use database::Database;
use parking_lot::Mutex;
use statements::StatementCache;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

/// The typical resident stack of a connection's thread.
const THREAD_BYTES: usize = 64 << 10;

/// A result, with the names of its columns.
pub type Rows = crate::Rows<String, Value>;

/// Where a database is stored.
pub struct Location {
    /// Returns a trusted path to a directory, whose contents may be untrusted. May block. Kept until the
    /// connection is closed.
    pub directory: Box<dyn Fn() -> io::Result<PathBuf> + Send>,
    /// The file, relative to the directory. It cannot resolve to a place outside.
    pub path: PathBuf,
}

/// The effects of a connection's latest statements.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// The row ID of the latest insert.
    pub last_insert_rowid: i64,
    /// The rows that the latest insert, update or delete changed.
    pub changes: u64,
}

/// A connection. Dropping it rolls back an open transaction.
pub struct Connection(Backend);

enum Backend {
    File(FileConnection),
    Service {
        connection: Box<dyn ServiceConnection>,
        _slot: OwnedSemaphorePermit,
    },
}

struct FileConnection {
    jobs: mpsc::Sender<Job>,
    limits: Arc<dyn Limits>,
    counters: Arc<Mutex<Counters>>,
}

struct Job {
    sql: String,
    parameters: Vec<Value>,
    /// Alive while the caller waits.
    caller: Weak<Charge>,
    reply: oneshot::Sender<Result<Rows, Error>>,
}

impl Connection {
    pub(crate) async fn open(
        location: Location,
        limits: Arc<dyn Limits>,
        slot: OwnedSemaphorePermit,
        threads: &Arc<Threads>,
    ) -> Result<Self, Error> {
        let stack = Charge::of(&limits, THREAD_BYTES)?;
        let (jobs, mut queue) = mpsc::channel::<Job>(1);
        let (report, opened) = oneshot::channel();
        let connection = FileConnection {
            jobs,
            limits: limits.clone(),
            counters: Arc::default(),
        };
        let counters = connection.counters.clone();
        // Sending fails only if the caller has stopped waiting.
        threads.run(
            &limits.tenant(),
            Box::new(move || {
                let _held = (slot, stack);
                let database = Database::open(&location, limits);
                let _ = report.send(database.as_ref().map(drop).map_err(Error::clone));
                if let Ok(database) = database {
                    let mut cache = StatementCache::default();
                    while let Some(job) = queue.blocking_recv() {
                        let result =
                            database.execute(&mut cache, &job.sql, &job.parameters, job.caller);
                        *counters.lock() = database.counters();
                        let _ = job.reply.send(result);
                    }
                }
                memory::release_thread();
                disk::limit_thread(None);
            }),
        )?;
        bounded(
            CONNECT_TIMEOUT,
            Box::pin(async { opened.await.map_err(closed)? }),
        )
        .await?;
        Ok(Self(Backend::File(connection)))
    }

    pub(crate) fn to_service(
        connection: Box<dyn ServiceConnection>,
        _slot: OwnedSemaphorePermit,
    ) -> Self {
        Self(Backend::Service { connection, _slot })
    }

    /// Runs a statement. Without parameters, `sql` may hold several; the result is that of the last.
    /// Dropping the future interrupts it.
    ///
    /// # Errors
    /// [`Error::Query`], [`Error::Memory`], [`Error::Full`] or [`Error::Conversion`].
    pub async fn execute(&self, sql: String, parameters: Vec<Value>) -> Result<Rows, Error> {
        match &self.0 {
            Backend::File(file) => file.execute(sql, parameters).await,
            Backend::Service { connection, .. } => connection.execute(sql, parameters).await,
        }
    }

    /// The counters after the last finished call.
    pub fn counters(&self) -> Counters {
        match &self.0 {
            Backend::File(file) => *file.counters.lock(),
            Backend::Service { connection, .. } => connection.counters(),
        }
    }
}

impl FileConnection {
    async fn execute(&self, sql: String, parameters: Vec<Value>) -> Result<Rows, Error> {
        let request = Arc::new(charge_request(&self.limits, &sql, &parameters)?);
        let (reply, result) = oneshot::channel();
        let job = Job {
            sql,
            parameters,
            caller: Arc::downgrade(&request),
            reply,
        };
        let call = async {
            self.jobs.send(job).await.map_err(closed)?;
            result.await.map_err(closed)?
        };
        let result = bounded(CALL_TIMEOUT, Box::pin(call)).await;
        let why = "only a replicated database can publish events, and this one is a local file";
        result.map_err(|error| replica::explain_missing_table(error, why))
    }
}

pub(crate) fn charge_request(
    limits: &Arc<dyn Limits>,
    sql: &str,
    parameters: &[Value],
) -> Result<Charge, Error> {
    let sizes = parameters.iter().map(|value| database::size(value.into()));
    Charge::of(limits, sql.len() + sizes.sum::<usize>())
}

fn closed<E>(_: E) -> Error {
    Error::Connection("the SQLite connection is closed".into())
}
