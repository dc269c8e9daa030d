//! Runs a session's jobs, and carries a connection's state into and out of the session.

use super::executor::Executor;
use super::input::{Job, WriterLock};
use super::{State, Work, counters, scripts};
use crate::Error;
use crate::sqlite::database::Database;
use crate::sqlite::statements::StatementCache;
use crate::sqlite::{Rows, Value};
use rusqlite::Statement;
use rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY as FOREIGN_KEYS;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// How often a transaction that has only read looks for calls that need its lock.
const YIELD_CHECK: Duration = Duration::from_millis(50);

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
    executor: Executor<'a>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(executor: Executor<'a>) -> Self {
        let cache = StatementCache::default();
        Self { cache, executor }
    }

    pub(super) fn database(&self) -> &'a Database {
        self.executor.database
    }

    /// Whether the session differs from a new one.
    pub(super) fn has_state(&self) -> bool {
        self.executor.hooks.rules.lock().has_state()
    }

    /// Gives up the writer lock, unless a transaction is open.
    pub(super) fn unlock(&mut self) -> Option<WriterLock> {
        let is_autocommit = self.database().connection.is_autocommit();
        self.executor.lock.take_if(|_| is_autocommit)
    }

    /// Waits for the next job. A transaction that has only read may give up the writer lock meanwhile.
    pub(super) fn wait(
        &mut self,
        jobs: &Receiver<Job>,
        patience: Duration,
    ) -> Result<Job, RecvTimeoutError> {
        let began = Instant::now();
        while self.executor.may_yield() && began.elapsed() < patience {
            self.executor.yield_if_needed();
            match jobs.recv_timeout(YIELD_CHECK) {
                Err(RecvTimeoutError::Timeout) => {}
                ended => return ended,
            }
        }
        jobs.recv_timeout(patience.saturating_sub(began.elapsed()))
    }

    /// `is_first` if the session has not served the connection's previous call.
    pub(super) fn run(&mut self, job: &mut Job, is_first: bool) -> Outcome {
        let (database, mut state) = (self.database(), job.state.clone());
        let connection = &database.connection;
        (self.executor.caller, self.executor.commit) = (job.caller.clone(), None);
        self.executor.hooks.events.lock().publisher = job.publisher.take();
        if job.lock.is_some() {
            *self.executor.lock = job.lock.take();
            self.executor.locked_at = Instant::now();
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
            Work::Scripts(all) => scripts::run(&mut self.executor, all),
        });
        self.executor.hooks.events.lock().publisher = None;
        let may_continue = is_restored
            && matches!(*job.work, Work::Sql(..))
            && (connection.is_autocommit()
                || self.executor.lock.is_some()
                || self.executor.reader.is_some());
        // The connection then finds its transaction lost.
        let must_close = self.executor.must_close;
        let is_usable =
            may_continue && !must_close && !self.executor.hooks.is_evicted.load(Ordering::SeqCst);
        if is_restored {
            counters::save(connection, &mut state);
            state.lock_timeout = database.throttle.lock().lock_timeout;
            state.in_transaction = must_close || may_continue && !connection.is_autocommit();
            let is_off = connection.db_config(FOREIGN_KEYS).is_ok_and(|is_on| !is_on);
            let mut rules = self.executor.hooks.rules.lock();
            rules.set("foreign_keys", is_off.then_some("off"));
            state.settings.clone_from(&rules.settings);
            state.has_temporary = rules.has_temporary;
        }
        Outcome {
            result,
            state,
            commit: self.executor.commit,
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
        let (database, caller) = (self.database(), self.executor.caller.clone());
        let mut run = |statement: &mut Statement<'_>, sql: &str, parameters: &[Value]| {
            self.executor.run(statement, sql, parameters)
        };
        let result = database.execute_with(&mut self.cache, sql, parameters, caller, &mut run);
        result.map_err(|error| self.executor.explain(error))
    }
}
