//! Runs one statement of a session, under the writer lock or as one of the readers.

use super::handle::{Replica, locked};
use super::input::WriterLock;
use super::readers::{Reader, Session};
use super::reads::Reads;
use super::rules::Deferred;
use super::session::Hooks;
use super::{checkpoint, counters, events, text};
use crate::sqlite::database::Database;
use crate::sqlite::{Rows, Value};
use crate::{Charge, Error};
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY as FOREIGN_KEYS;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{Batch, Connection, DEFAULT_NAME, Statement, TransactionState};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The largest value of `PRAGMA max_page_count`.
const PAGES_MAX: u64 = 0xffff_fffe;
/// How long a reader waits for the writer lock to run a checkpoint, before it checks whether that is still needed.
const CHECKPOINT_LOCK_WAIT: Duration = Duration::from_millis(20);
/// A transaction keeps the writer lock at least this long, so that a long queue of short ones causes no conflicts.
const LOCK_TIME_MIN: Duration = Duration::from_millis(100);

pub(super) struct Executor<'a> {
    replica: &'a Arc<Replica>,
    pub(super) database: &'a Database,
    pub(super) hooks: &'a Hooks,
    session: Session,
    /// Held until the job ends outside a transaction.
    pub(super) lock: &'a mut Option<WriterLock>,
    /// Held during a statement or transaction without the lock.
    pub(super) reader: Option<Reader<'a>>,
    pub(super) locked_at: Instant,
    reads: Reads,
    /// The transaction has given up the lock, and has not written since.
    has_yielded: bool,
    /// It cannot continue, usually because its reads have changed. The connection then finds it lost.
    pub(super) must_close: bool,
    /// The session's `max_page_count`.
    pages_max: u64,
    pub(super) caller: Weak<Charge>,
    /// The number of the job's first commit.
    pub(super) commit: Option<u64>,
    /// Whether a script has begun a transaction of its own.
    pub(super) is_in_savepoint: bool,
    /// Whether the job's scripts create or rebuild the database, so that they would set the page size of a plain file.
    pub(super) is_building: bool,
}

impl<'a> Executor<'a> {
    pub(super) fn new(
        (replica, id): (&'a Arc<Replica>, u64),
        database: &'a Database,
        hooks: &'a Hooks,
        lock: &'a mut Option<WriterLock>,
    ) -> Self {
        let is_evicted = hooks.is_evicted.clone();
        Self {
            replica,
            database,
            hooks,
            session: Session { id, is_evicted },
            lock,
            reader: None,
            locked_at: Instant::now(),
            reads: Reads::default(),
            has_yielded: false,
            must_close: false,
            pages_max: PAGES_MAX,
            caller: Weak::new(),
            commit: None,
            is_in_savepoint: false,
            is_building: false,
        }
    }

    /// Runs `statement`, which was prepared from `sql`.
    pub(super) fn run(
        &mut self,
        statement: &mut Statement<'_>,
        sql: &str,
        parameters: &[Value],
    ) -> Result<Rows, Error> {
        let deferred = self.hooks.rules.lock().deferred.take();
        if let Some(deferred) = deferred.filter(|_| statement.is_explain() == 0) {
            self.perform(deferred, sql)?;
        }
        let (connection, is_query_only) = (&self.database.connection, self.is_query_only());
        let is_write = !is_query_only && !statement.readonly();
        if connection.is_autocommit() {
            (self.reads, self.has_yielded) = (Reads::default(), false);
        }
        let is_reader = is_query_only || self.has_yielded && !is_write;
        // A transaction that is no longer read-only keeps its snapshot. SQLite refuses to write if that is stale.
        if is_write || !is_reader && self.reader.is_some() {
            self.acquire()?;
        }
        if is_write && std::mem::take(&mut self.has_yielded) {
            self.repeat_reads()
                .inspect_err(|_| self.must_close = true)?;
        }
        // VACUUM commits without calling the commit hook.
        if is_write && connection.is_autocommit() && text::may_vacuum(sql) {
            self.replica.begin_commit();
        }
        self.begin_reading()?;
        let mut result = match is_reader && !is_query_only {
            true => self.step_read_only(statement, parameters),
            false => self.step(statement, parameters),
        };
        if connection.is_autocommit() || !is_reader {
            self.reader = None;
        }
        match is_write || connection.is_autocommit() {
            true => self.reads.abandon(),
            false => self.reads.record(sql, parameters, &result),
        }
        if self.hooks.lacked_lock.swap(false, Ordering::Relaxed) {
            // FTS3 commits by releasing a savepoint, and SQLite stays in a transaction if that fails.
            if !connection.is_autocommit() {
                self.execute_trusted("ROLLBACK")?;
            }
            self.acquire()?;
            result = self.step(statement, parameters);
        }
        if is_write && connection.changes() == 0 && text::may_change_rows(sql) {
            counters::note_write(connection);
        }
        self.end_statement(is_reader)?;
        result
    }

    /// Whether it holds the writer lock for a transaction that has only read.
    pub(super) fn may_yield(&self) -> bool {
        let state = || self.database.connection.transaction_state(DEFAULT_NAME);
        self.lock.is_some()
            && !self.reads.is_abandoned
            && state().is_ok_and(|state| state != TransactionState::Write)
    }

    /// Gives up that lock if another call would otherwise fail. Doing so sooner could fail a transaction that succeeds by
    /// making the other wait.
    pub(super) fn yield_if_needed(&mut self) {
        if self.locked_at.elapsed() >= LOCK_TIME_MIN && self.replica.has_expiring_writer() {
            self.reader = Some(self.replica.readers.enter_now(&self.session));
            (*self.lock, self.has_yielded) = (None, true);
        }
    }

    /// Starts the transaction again on the latest commit, and fails unless it has the same results.
    fn repeat_reads(&mut self) -> Result<(), Error> {
        // It has read too much since it gave up the lock, so its reads cannot be checked.
        if self.reads.is_abandoned {
            return Err(locked());
        }
        self.execute_trusted("ROLLBACK")?;
        for read in &self.reads.all {
            let prepared = Batch::new(&self.database.connection, &read.sql).next();
            let mut statement = prepared.ok().flatten().ok_or_else(locked)?;
            if self
                .reads
                .digest(&self.step(&mut statement, &read.parameters))
                != read.digest
            {
                return Err(locked());
            }
        }
        Ok(())
    }

    /// A query can write through a function of FTS3, which it must not do without the lock.
    fn step_read_only(
        &mut self,
        statement: &mut Statement<'_>,
        parameters: &[Value],
    ) -> Result<Rows, Error> {
        self.execute_trusted("PRAGMA query_only = ON")?;
        let result = self.step(statement, parameters);
        let restored = self.execute_trusted("PRAGMA query_only = OFF");
        self.must_close |= restored.is_err();
        restored.and(result)
    }

    /// Runs one statement of the session itself, under the same rules.
    pub(super) fn run_own(&mut self, sql: &str) -> Result<Rows, Error> {
        match Batch::new(&self.database.connection, sql).next()? {
            Some(mut statement) => self.run(&mut statement, sql, &[]),
            None => Ok(self.database.empty_result()),
        }
    }

    fn end_statement(&mut self, is_reader: bool) -> Result<(), Error> {
        let connection = &self.database.connection;
        match (connection.is_autocommit(), self.lock.is_some()) {
            (true, true) => self.settle()?,
            // A deferred transaction has no snapshot yet. With the lock, that cannot become stale.
            (false, false) if !is_reader => self.acquire().inspect_err(|_| {
                // If this fails, the session closes.
                let _ = self.execute_trusted("ROLLBACK");
            })?,
            (false, true) => {
                self.replica.cancel_commit();
                if is_reader
                    && connection.transaction_state(DEFAULT_NAME)? != TransactionState::Write
                {
                    self.reader = Some(self.replica.readers.enter_now(&self.session));
                    *self.lock = None;
                }
            }
            (_, false) => {}
        }
        Ok(())
    }

    /// Takes the writer lock unless it is held, and applies the size limit.
    fn acquire(&mut self) -> Result<(), Error> {
        if self.lock.is_none() {
            let patience = self.database.throttle.lock().lock_timeout;
            let is_wanted = || self.database.throttle.lock().is_wanted();
            *self.lock = Some(self.replica.lock(patience, is_wanted).ok_or_else(locked)?);
            (self.reader, self.locked_at) = (None, Instant::now());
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

    fn begin_reading(&mut self) -> Result<(), Error> {
        while self.lock.is_none() && self.reader.is_none() {
            self.reader = self.replica.readers.enter(&self.session);
            if self.reader.is_some() {
                break;
            }
            if !self.database.throttle.lock().is_wanted() {
                return Err(Error::Query("interrupted".into()));
            }
            if let Some(_lock) = self.replica.lock(CHECKPOINT_LOCK_WAIT, || true) {
                self.settle()?;
            }
        }
        Ok(())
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

    fn settle(&mut self) -> Result<(), Error> {
        let events = std::mem::take(&mut self.hooks.events.lock().buffer.committed);
        let commit = checkpoint::settle(self.replica, self.database, &events)?;
        self.commit = self.commit.or(commit);
        Ok(())
    }

    /// Ends the open transaction, if any.
    pub(super) fn roll_back(&mut self) -> Result<(), Error> {
        self.is_in_savepoint = false;
        if self.database.connection.is_autocommit() {
            return Ok(());
        }
        self.execute_trusted("ROLLBACK")?;
        self.reader = None;
        self.end_statement(false)
    }

    fn perform(&mut self, statement: Deferred, text: &str) -> Result<(), Error> {
        let sql = match (statement, self.is_in_savepoint) {
            (Deferred::CreateEvents, _) => return self.check_event_table(text),
            (Deferred::PageSize(bytes), _) => return self.check_page_size(bytes),
            (Deferred::AutoVacuum(is_on), _) => return self.apply_auto_vacuum(is_on),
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

    /// An ORM's migration would hide the virtual table, and its inserts would then publish nothing.
    fn check_event_table(&self, sql: &str) -> Result<(), Error> {
        let stored =
            "SELECT count(*) FROM sqlite_schema WHERE name = 'euston_events' COLLATE NOCASE";
        if !events::has_event_columns(sql) || self.number(stored)? > 0 {
            return Ok(());
        }
        let why = "euston_events is built in, and a table of that name would store events instead of publishing them: leave it out of migrations, or, for an ordinary table, create it under another name and rename it";
        Err(Error::Query(why.into()))
    }

    /// WAL mode fixes the page size. On a database with content, the pragma has no effect in any mode.
    fn check_page_size(&self, bytes: usize) -> Result<(), Error> {
        let current = self.replica.wal().page_bytes();
        if bytes == current || !(self.is_building || self.is_new()?) {
            return Ok(());
        }
        Err(Error::Query(format!(
            "PRAGMA page_size cannot change a replicated database, whose pages have {current} bytes; `euston db import` can"
        )))
    }

    /// SQLite applies the pragma only to a file without pages or by `VACUUM`, and a new database already has one page.
    fn apply_auto_vacuum(&mut self, is_on: bool) -> Result<(), Error> {
        if !self.is_new()? || is_on == (self.number("PRAGMA auto_vacuum")? != 0) {
            return Ok(());
        }
        if !self.database.connection.is_autocommit() {
            let why = "PRAGMA auto_vacuum must precede the transaction";
            return Err(Error::Query(why.into()));
        }
        self.run_own("VACUUM").map(drop)
    }

    pub(super) fn is_new(&self) -> Result<bool, Error> {
        Ok(self.number("PRAGMA page_count")? == 1)
    }

    fn is_query_only(&self) -> bool {
        let was_set = self.hooks.rules.lock().may_be_query_only;
        was_set && self.number("PRAGMA query_only") == Ok(1)
    }

    fn number(&self, sql: &str) -> Result<i64, Error> {
        self.trusted(|connection| connection.query_row(sql, [], |row| row.get(0)))
    }

    fn execute_trusted(&self, sql: &str) -> Result<(), Error> {
        self.trusted(|connection| connection.execute_batch(sql))
    }

    fn trusted<T>(&self, run: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, Error> {
        self.hooks.rules.lock().is_trusted = true;
        let result = run(&self.database.connection);
        self.hooks.rules.lock().is_trusted = false;
        Ok(result?)
    }

    /// Replaces SQLite's message where the session knows the cause.
    pub(super) fn explain(&self, error: Error) -> Error {
        let mut rules = self.hooks.rules.lock();
        rules.deferred = None;
        if self.hooks.is_evicted.load(Ordering::SeqCst) {
            let why = "the read was interrupted, because the writes since its start filled the database's WAL";
            return Error::Query(why.into());
        }
        rules.denial.take().map_or(error, Error::Query)
    }
}

impl Drop for Executor<'_> {
    /// Closing the connection would roll back too, but leave the transaction's frames in the WAL.
    fn drop(&mut self) {
        let _ = self.roll_back();
    }
}
