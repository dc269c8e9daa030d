//! A session's thread: it runs jobs, and after each decides whether it stays with the connection, serves others or closes.

use super::event_table::{self, Events};
use super::executor::Executor;
use super::handle::Replica;
use super::input::{Job, Pinned};
use super::output::Responder;
use super::rules::Rules;
use super::runner::Runner;
use super::{FILE, Failure, Response, counters};
use crate::sqlite::database::Database;
use crate::sqlite::{Location, THREAD_BYTES, disk, memory, policy, temporary};
use crate::{Charge, Error, Limits, Unlimited};
use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthContext, Authorization};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// A session that serves no connection closes after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A transaction without a call for this long is rolled back, because it blocks writers or checkpoints.
const TRANSACTION_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A session with more memory is not reused. SQLite's default page cache has 2 MB.
const REUSED_BYTES_MAX: usize = 4 << 20;
/// The servers make commits durable, and the session runs checkpoints once they have.
const PRAGMAS: &str = "PRAGMA synchronous = OFF; PRAGMA wal_autocheckpoint = 0; PRAGMA journal_size_limit = 16777216; PRAGMA temp_store = FILE";

/// What a session shares with SQLite's callbacks.
#[derive(Default)]
pub(super) struct Hooks {
    pub(super) rules: Mutex<Rules>,
    pub(super) events: Arc<Mutex<Events>>,
    pub(super) has_lock: AtomicBool,
    /// A statement that SQLite calls read-only tried to commit without the writer lock, and was rolled back.
    pub(super) lacked_lock: AtomicBool,
    /// See [`super::readers::Session`].
    pub(super) is_evicted: Arc<AtomicBool>,
}

/// Runs `first` and then further jobs, until the session closes.
pub(super) fn serve(replica: &Arc<Replica>, id: u64, mut first: Job, jobs: &Receiver<Job>) {
    // These are dropped after the database, so that a transaction is rolled back before the next writer starts.
    let mut lock = first.lock.take();
    let registration = Pinned::new(replica, id);
    let hooks = Arc::new(Hooks::default());
    match open(replica, &hooks, &first) {
        Ok(database) => {
            let runner = Runner::new(Executor::new((replica, id), &database, &hooks, &mut lock));
            run_jobs(replica, id, runner, first, jobs);
        }
        Err(error) => {
            let ticket = replica.ticket(None, false);
            let response = Response {
                result: Err(error),
                state: first.state,
                session: None,
            };
            replica.respond(Some(ticket), response, first.responder);
        }
    }
    memory::release_thread();
    temporary::allow_thread(None);
    drop(registration);
    jobs.try_iter().for_each(|job| replica.refuse(job));
}

fn open(replica: &Arc<Replica>, hooks: &Arc<Hooks>, job: &Job) -> Result<Database, Error> {
    let directory = replica.directory.clone();
    let location = Location {
        directory: Box::new(move || Ok(directory.clone())),
        path: FILE.into(),
    };
    let mut database = Database::open(&location, job.limits.clone())?;
    disk::limit_thread(Some(Box::new(|write| {
        disk::copy_fits(write.file, write.offset + write.bytes).then(|| Box::new(()) as _)
    })));
    let limited = replica.clone();
    temporary::allow_thread(Some(temporary::Space {
        directory: replica.directory.clone(),
        tenant: job.limits.tenant(),
        bytes: replica.temporary_bytes.clone(),
        bytes_max: Box::new(move || limited.temporary_bytes_max()),
    }));
    let throttle = database.throttle.clone();
    let stops = [hooks.is_evicted.clone(), replica.is_closed.clone()];
    throttle.lock().is_stopped =
        Box::new(move || stops.iter().any(|stop| stop.load(Ordering::SeqCst)));
    throttle.lock().caller = job.caller.clone();
    let connection = &mut database.connection;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    let sender = replica.clone();
    let admit = Box::new(move |bytes| sender.output.lock().events.admit(bytes));
    if !counters::install(connection)
        || !event_table::install(connection, hooks.events.clone(), admit)
    {
        return Err(Error::Memory("out of memory".into()));
    }
    let (shared, replica) = (hooks.clone(), replica.clone());
    connection.commit_hook(Some(move || {
        let has_lock = shared.has_lock.load(Ordering::Relaxed);
        match has_lock {
            true => replica.begin_commit(),
            false => shared.lacked_lock.store(true, Ordering::Relaxed),
        }
        !has_lock
    }))?;
    let shared = hooks.clone();
    connection.authorizer(Some(move |context: AuthContext<'_>| {
        let mut rules = shared.rules.lock();
        rules.decide(context.action).unwrap_or_else(|| {
            let decision = policy::authorize(context.action, &mut throttle.lock().lock_timeout);
            if decision == Authorization::Allow {
                rules.record(&context);
            }
            decision
        })
    }))?;
    hooks.rules.lock().is_trusted = true;
    connection.execute_batch(PRAGMAS)?;
    hooks.rules.lock().is_trusted = false;
    Ok(database)
}

fn run_jobs(
    replica: &Arc<Replica>,
    id: u64,
    mut runner: Runner<'_>,
    mut job: Job,
    jobs: &Receiver<Job>,
) {
    let database = runner.database();
    let (mut reusable, mut _stack, mut _in_use) = (None, None, None);
    // The first job has paid for opening the database.
    let mut is_bound = true;
    loop {
        if !is_bound {
            database.charge_to(&job.limits);
        }
        let is_continued = job.pinned.is_some();
        let outcome = runner.run(&mut job, !is_continued);
        let (result, state) = (outcome.result, outcome.state);
        let is_pinned = outcome.is_usable && (state.in_transaction || runner.has_state());
        if is_pinned && !is_continued {
            match Charge::of(&job.limits, THREAD_BYTES) {
                Ok(charge) => _stack = Some(charge),
                Err(error) => return fail(job.responder, error, outcome.commit),
            }
        }
        // Inside a transaction, a success without a result reveals nothing that its commit does not check.
        let is_silent = state.in_transaction
            && outcome.commit.is_none()
            && result.as_ref().is_ok_and(|rows| rows.columns.is_empty());
        // The size limit may have been raised since the last confirmation.
        let is_full = matches!(result, Err(Error::Full));
        let ticket = replica.ticket(outcome.commit, is_full);
        let session = match (is_pinned, job.pinned.take()) {
            (true, pinned) => Some(pinned.unwrap_or_else(|| Pinned::new(replica, id))),
            (false, pinned) => {
                pinned.into_iter().for_each(Pinned::detach);
                None
            }
        };
        _in_use = (state.has_temporary || state.in_transaction).then(|| replica.enter());
        let patience = match (is_pinned, state.in_transaction) {
            (true, true) => TRANSACTION_IDLE_TIMEOUT,
            (true, false) => Duration::MAX,
            (false, _) => IDLE_TIMEOUT,
        };
        let is_reused = !is_pinned
            && outcome.is_usable
            && !runner.has_state()
            && !database.throttle.lock().has_low_priority()
            && memory::thread_bytes() <= REUSED_BYTES_MAX
            && {
                let acquire = || replica.pool.reusable.try_acquire(&job.limits.tenant(), 1);
                reusable = reusable.or_else(acquire);
                reusable.is_some()
            };
        is_bound = !is_reused;
        if is_reused {
            _stack = None;
            database.charge_to(&(Arc::new(Unlimited) as Arc<dyn Limits>));
            // Before the lock is released, so that the next queued job comes to this session.
            replica.make_idle(id);
        }
        drop(runner.unlock());
        let response = Response {
            result,
            state,
            session,
        };
        replica.respond((!is_silent).then_some(ticket), response, job.responder);
        drop((job.work, job.limits));
        if !is_pinned && !is_reused {
            return;
        }
        job = match runner.wait(jobs, patience) {
            Ok(next) => next,
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => match replica.expire_session(id, jobs) {
                Some(next) => next,
                None => return,
            },
        };
    }
}

fn fail(responder: Responder, error: Error, commit: Option<u64>) {
    let failure = match commit {
        Some(_) => Failure::uncertain(error),
        None => Failure::Failed(error),
    };
    let _ = responder.send(Err(failure));
}
