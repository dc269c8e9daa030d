//! Runs a job's statements under the writer lock, and reports their commits to the gate.
//!
//! SQLite's WAL hook is not used: it misses the commit of a statement that fails (`OR FAIL`) or is not stepped to its end.

use super::handle::{Replica, locked};
use super::input::{Job, WriterLock};
use super::rules::Deferred;
use super::session::Hooks;
use super::{Cause, State, Work, counters, text};
use crate::sqlite::database::Database;
use crate::sqlite::statements::StatementCache;
use crate::sqlite::{Rows, Value, memory};
use crate::{Charge, Error};
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY as FOREIGN_KEYS;
use rusqlite::wal::CheckpointMode;
use rusqlite::{MAIN_DB, Statement};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A checkpoint runs once the WAL has grown by this much.
const CHECKPOINT_BYTES: usize = 8 << 20;
/// How long a checkpoint waits for readers, while writers wait for it.
const CHECKPOINT_PATIENCE: Duration = Duration::from_millis(20);
/// The largest value of `PRAGMA max_page_count`.
const PAGES_MAX: u64 = 0xffff_fffe;

/// The end of a job.
pub(super) struct Outcome {
    pub(super) result: Result<Rows, Error>,
    pub(super) state: State,
    /// The number of its first commit.
    pub(super) commit: Option<u64>,
    /// `false` if the session must close, which rolls back its transaction.
    pub(super) is_usable: bool,
}

pub(super) struct Runner<'a> {
    cache: StatementCache<'a>,
    writer: Writer<'a>,
}

struct Writer<'a> {
    replica: &'a Arc<Replica>,
    database: &'a Database,
    hooks: &'a Hooks,
    /// Held until the job ends outside a transaction.
    lock: &'a mut Option<WriterLock>,
    /// The session's `max_page_count`.
    pages_max: u64,
    caller: Weak<Charge>,
    commit: Option<u64>,
    /// Whether a script has begun a transaction of its own.
    is_in_savepoint: bool,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        replica: &'a Arc<Replica>,
        database: &'a Database,
        hooks: &'a Hooks,
        lock: &'a mut Option<WriterLock>,
    ) -> Self {
        let writer = Writer {
            replica,
            database,
            hooks,
            lock,
            pages_max: PAGES_MAX,
            caller: Weak::new(),
            commit: None,
            is_in_savepoint: false,
        };
        Self {
            cache: StatementCache::default(),
            writer,
        }
    }

    pub(super) fn database(&self) -> &'a Database {
        self.writer.database
    }

    /// Whether the session differs from a new one.
    pub(super) fn has_state(&self) -> bool {
        self.writer.hooks.rules.lock().has_state()
    }

    /// Gives up the writer lock, unless a transaction is open.
    pub(super) fn unlock(&mut self) -> Option<WriterLock> {
        let is_autocommit = self.database().connection.is_autocommit();
        self.writer.lock.take_if(|_| is_autocommit)
    }

    /// `is_first` if the session has not served the connection's previous call.
    pub(super) fn run(&mut self, job: &mut Job, is_first: bool) -> Outcome {
        let (database, mut state) = (self.database(), job.state.clone());
        let connection = &database.connection;
        (self.writer.caller, self.writer.commit) = (job.caller.clone(), None);
        if job.lock.is_some() {
            *self.writer.lock = job.lock.take();
        }
        {
            let mut throttle = database.throttle.lock();
            (throttle.caller, throttle.lock_timeout) = (job.caller.clone(), state.lock_timeout);
        }
        let restored = match is_first {
            true => self.restore(&state),
            false => Ok(()),
        };
        let is_restored = restored.is_ok();
        let result = restored.and_then(|()| match &*job.work {
            Work::Sql(sql, parameters) => self.execute(sql, parameters),
            Work::Scripts(scripts) => match &scripts[..] {
                [only] if text::is_only_vacuum(only) => self.execute(only, &[]),
                _ => self.execute_scripts(scripts),
            },
        });
        let may_continue = matches!(*job.work, Work::Sql(..))
            && (connection.is_autocommit() || self.writer.lock.is_some());
        let is_usable = is_restored && may_continue;
        if is_restored {
            counters::save(connection, &mut state);
            state.lock_timeout = database.throttle.lock().lock_timeout;
            state.in_transaction = is_usable && !connection.is_autocommit();
            let is_off = connection.db_config(FOREIGN_KEYS).is_ok_and(|is_on| !is_on);
            let mut rules = self.writer.hooks.rules.lock();
            rules.set("foreign_keys", is_off.then_some("off"));
            state.settings.clone_from(&rules.settings);
            state.has_temporary = rules.has_temporary;
        }
        Outcome {
            result,
            state,
            commit: self.writer.commit,
            is_usable,
        }
    }

    fn restore(&mut self, state: &State) -> Result<(), Error> {
        counters::restore(&self.database().connection, state);
        for (name, value) in &state.settings {
            let (name, value) = (name.replace('"', "\"\""), value.replace('\'', "''"));
            self.execute(&format!("PRAGMA \"{name}\" = '{value}'"), &[])?;
        }
        Ok(())
    }

    fn execute(&mut self, sql: &str, parameters: &[Value]) -> Result<Rows, Error> {
        let (database, writer) = (self.writer.database, &mut self.writer);
        let (caller, mut may_vacuum) = (writer.caller.clone(), None);
        let mut run = |statement: &mut Statement<'_>, parameters: &[Value]| {
            let is_write = !statement.readonly();
            if is_write {
                writer.acquire()?;
            }
            // VACUUM commits without calling the commit hook.
            if is_write
                && database.connection.is_autocommit()
                && *may_vacuum.get_or_insert_with(|| text::may_vacuum(sql))
            {
                writer.replica.begin_commit();
            }
            let result = writer.run(statement, parameters);
            if is_write && database.connection.changes() == 0 && text::may_change_rows(sql) {
                counters::note_write(&database.connection);
            }
            result
        };
        let result = database.execute_with(&mut self.cache, sql, parameters, caller, &mut run);
        let denial = self.writer.hooks.rules.lock().denial.take();
        result.map_err(|error| denial.map_or(error, Error::Query))
    }

    /// After a failure the transaction stays open, and ends with the session.
    fn execute_scripts(&mut self, scripts: &[String]) -> Result<Rows, Error> {
        let rules = &self.writer.hooks.rules;
        let mut result = self.execute("BEGIN IMMEDIATE", &[])?;
        rules.lock().is_in_scripts = true;
        for script in scripts {
            result = self.execute(script, &[])?;
        }
        rules.lock().is_in_scripts = false;
        if self.writer.is_in_savepoint {
            return Err(Error::Query("the script has BEGIN without COMMIT".into()));
        }
        self.execute("COMMIT", &[])?;
        Ok(result)
    }
}

impl Writer<'_> {
    /// Takes the writer lock unless it is held, and applies the size limit.
    fn acquire(&mut self) -> Result<(), Error> {
        if self.lock.is_none() {
            let patience = self.database.throttle.lock().lock_timeout;
            let is_wanted = || self.caller.strong_count() > 0;
            *self.lock = Some(self.replica.lock(patience, is_wanted).ok_or_else(locked)?);
        }
        let page_bytes = self.replica.wal().page_bytes() as u64;
        let pages_max = (self.replica.bytes_max() / page_bytes).clamp(1, PAGES_MAX);
        if pages_max != self.pages_max {
            // SQLite raises it to the current size.
            self.execute_trusted(&format!("PRAGMA max_page_count = {pages_max}"))?;
            self.pages_max = pages_max;
        }
        Ok(())
    }

    fn run(&mut self, statement: &mut Statement<'_>, parameters: &[Value]) -> Result<Rows, Error> {
        let deferred = self.hooks.rules.lock().deferred.take();
        if let Some(deferred) = deferred.filter(|_| statement.is_explain() == 0) {
            self.perform(deferred)?;
        }
        let mut result = self.step(statement, parameters);
        if self.hooks.lacked_lock.swap(false, Ordering::Relaxed) {
            // FTS3 commits by releasing a savepoint, and SQLite stays in a transaction if that fails.
            if !self.database.connection.is_autocommit() {
                self.execute_trusted("ROLLBACK")?;
            }
            self.acquire()?;
            result = self.step(statement, parameters);
        }
        match (
            self.database.connection.is_autocommit(),
            self.lock.is_some(),
        ) {
            (true, true) => self.settle()?,
            // A deferred transaction has no snapshot yet. With the lock, that cannot become stale.
            (false, false) => self.acquire().inspect_err(|_| {
                // If this fails, the session closes.
                let _ = self.execute_trusted("ROLLBACK");
            })?,
            (false, true) => self.replica.cancel_commit(),
            (true, false) => {}
        }
        result
    }

    fn step(&self, statement: &mut Statement<'_>, parameters: &[Value]) -> Result<Rows, Error> {
        let has_lock = self.lock.is_some();
        self.hooks.has_lock.store(has_lock, Ordering::Relaxed);
        self.hooks.rules.lock().is_running = true;
        let result = self.database.run(statement, parameters);
        self.hooks.has_lock.store(false, Ordering::Relaxed);
        let mut rules = self.hooks.rules.lock();
        // The statement may have been prepared again.
        (rules.is_running, rules.deferred) = (false, None);
        result
    }

    fn perform(&mut self, statement: Deferred) -> Result<(), Error> {
        let sql = match (statement, self.is_in_savepoint) {
            // As in SQLite, it has no effect inside the script's transaction.
            (Deferred::ForeignKeys(_), true) => return Ok(()),
            (Deferred::ForeignKeys(is_on), false) => {
                self.database
                    .connection
                    .set_db_config(FOREIGN_KEYS, is_on)?;
                return Ok(());
            }
            (Deferred::Begin, false) => "SAVEPOINT euston_script",
            (Deferred::Commit, true) => "RELEASE euston_script",
            (Deferred::Rollback, true) => "ROLLBACK TO euston_script; RELEASE euston_script",
            (Deferred::Begin, true) => {
                let why = "cannot start a transaction within a transaction";
                return Err(Error::Query(why.into()));
            }
            (_, false) => return Err(Error::Query("no transaction is active".into())),
        };
        self.is_in_savepoint = statement == Deferred::Begin;
        self.execute_trusted(sql)
    }

    fn execute_trusted(&self, sql: &str) -> Result<(), Error> {
        self.hooks.rules.lock().is_trusted = true;
        let result = self.database.connection.execute_batch(sql);
        self.hooks.rules.lock().is_trusted = false;
        Ok(result?)
    }

    /// Reports the end of the WAL, and runs a checkpoint if one is due.
    fn settle(&mut self) -> Result<(), Error> {
        let end = self.checkpoint(CheckpointMode::NOOP).and_then(|frames| {
            let position = self.replica.wal().position(frames);
            position.map_err(Error::from)
        });
        let end = end.inspect_err(|error| {
            // No commit can follow one whose frames are unknown.
            let why = format!("cannot read the WAL of the database's owner: {error}");
            self.replica.close(Cause::Failed(why));
        })?;
        let commit = self.replica.settle(end);
        self.commit = self.commit.or(commit);

        let incomplete = &self.replica.checkpointed_frames;
        let last = incomplete.load(Ordering::Relaxed);
        let grown = end.frames().checked_sub(last).unwrap_or(end.frames());
        // SQLite may overwrite the WAL after a checkpoint, so the servers must have all of it.
        if grown as usize * self.replica.wal().page_bytes() >= CHECKPOINT_BYTES
            && self.replica.wait_until_durable()
        {
            let throttle = &self.database.throttle;
            let patience =
                std::mem::replace(&mut throttle.lock().lock_timeout, CHECKPOINT_PATIENCE);
            let restarted = self.checkpoint(CheckpointMode::RESTART);
            throttle.lock().lock_timeout = patience;
            incomplete.store(restarted.map_or(end.frames(), |_| 0), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the number of frames in the WAL. The caller's memory limit cannot make it fail.
    fn checkpoint(&self, mode: CheckpointMode) -> Result<u32, Error> {
        let mut result = Ok((0, 0));
        let connection = &self.database.connection;
        let _ =
            memory::without_failures(|| result = connection.wal_checkpoint_v2(Some(MAIN_DB), mode));
        u32::try_from(result?.0).map_err(|_| Error::Connection("it is not in WAL mode".into()))
    }
}
