//! An open database, on the thread of its connection.

use super::cpu::Throttle;
use super::setup::CONFIGURED;
use super::statements::StatementCache;
use super::{Counters, Location, Rows, Value, disk, memory, policy, script, vfs};
use crate::{Charge, Error, Limits};
use cap_std::fs::Dir;
use euston_platform::clock;
use parking_lot::Mutex;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::hooks::AuthContext;
use rusqlite::types::ValueRef;
use rusqlite::{Batch, Connection, ErrorCode, MAIN_DB, OpenFlags, Statement, params_from_iter};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// Virtual machine instructions between two checks of the CPU limit.
const PROGRESS_INSTRUCTIONS: i32 = 200;

/// Runs one prepared statement, given with its text, by way of [`Database::run`].
type Run<'r> = &'r mut dyn FnMut(&mut Statement<'_>, &str, &[Value]) -> Result<Rows, Error>;

pub(super) struct Database {
    pub(super) connection: Connection,
    pub(super) throttle: Arc<Mutex<Throttle>>,
    /// The connection's path refers to this descriptor, so it is dropped after the connection.
    _parent: Dir,
}

impl Database {
    pub(super) fn open(location: &Location, limits: Arc<dyn Limits>) -> Result<Self, Error> {
        let cpu_start = clock::thread_cpu_time();
        let failed = |cause: &str| {
            Error::Connection(format!(
                "cannot open the database {:?}: {cause}",
                location.path
            ))
        };
        if !*CONFIGURED {
            return Err(failed("SQLite could not be configured"));
        }
        let (parent, path) = resolve(location).map_err(|error| failed(&error.to_string()))?;
        memory::charge_thread_to(&limits);
        vfs::confine_thread_to(&path);
        let caller = limits.clone();
        disk::limit_thread(Some(Box::new(move |write| caller.reserve_disk(write))));
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
            | OpenFlags::SQLITE_OPEN_CREATE
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection =
            Connection::open_with_flags_and_vfs(&path, flags, vfs::NAME).map_err(|error| {
                match error.sqlite_error_code() {
                    Some(ErrorCode::CannotOpen) => {
                        failed("it must be a writable regular file, not a link")
                    }
                    _ => error.into(),
                }
            })?;
        // SQLite would map the WAL index of a read-only file; see `vfs`.
        if connection.is_readonly(MAIN_DB)? {
            return Err(failed("the file is read-only"));
        }
        policy::configure(&connection)?;
        super::provide_math(&connection)?;
        let throttle = Arc::new(Mutex::new(Throttle::new(limits, cpu_start)));
        let [progress, busy, pragmas] = [(); 3].map(|()| throttle.clone());
        connection.progress_handler(
            PROGRESS_INSTRUCTIONS,
            Some(move || !progress.lock().proceed_periodically()),
        )?;
        connection.busy_handler(Some(move |attempt| busy.lock().wait_for_lock(attempt)))?;
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            policy::authorize(context.action, &mut pragmas.lock().lock_timeout)
        }))?;
        Ok(Self {
            connection,
            throttle,
            _parent: parent,
        })
    }

    pub(super) fn counters(&self) -> Counters {
        Counters {
            last_insert_rowid: self.connection.last_insert_rowid(),
            changes: self.connection.changes(),
        }
    }

    /// Charges further work to another caller.
    pub(super) fn charge_to(&self, limits: &Arc<dyn Limits>) {
        memory::transfer_thread_to(limits);
        self.throttle.lock().charge_to(limits.clone());
    }

    pub(super) fn execute<'a>(
        &'a self,
        cache: &mut StatementCache<'a>,
        sql: &str,
        parameters: &[Value],
        caller: Weak<Charge>,
    ) -> Result<Rows, Error> {
        let run: Run<'_> = &mut |statement, _, parameters| self.run(statement, parameters);
        self.execute_with(cache, sql, parameters, caller, run)
    }

    pub(super) fn execute_with<'a>(
        &'a self,
        cache: &mut StatementCache<'a>,
        sql: &str,
        parameters: &[Value],
        caller: Weak<Charge>,
        run: Run<'_>,
    ) -> Result<Rows, Error> {
        check_text(sql)?;
        self.throttle.lock().caller = caller;
        let result = self.run_all(cache, sql, parameters, run);
        if matches!(result, Err(Error::Memory(_))) {
            cache.clear();
        }
        self.throttle.lock().charge();
        result
    }

    fn run_all<'a>(
        &'a self,
        cache: &mut StatementCache<'a>,
        sql: &str,
        parameters: &[Value],
        run: Run<'_>,
    ) -> Result<Rows, Error> {
        let mut batch = Batch::new(&self.connection, sql);
        let mut statement = match cache.take(sql) {
            Some(statement) => statement,
            None if parameters.is_empty() => return self.run_script(cache, sql, run),
            None => match (batch.next()?, batch.next()) {
                (Some(statement), Ok(None)) => statement,
                _ => {
                    return Err(Error::Query(
                        "a call with parameters must have exactly one statement".into(),
                    ));
                }
            },
        };
        let result = run(&mut statement, sql, parameters)?;
        cache.put(sql, statement);
        Ok(result)
    }

    /// Prepares each statement after the previous one has run, because it may depend on that.
    fn run_script<'a>(
        &'a self,
        cache: &mut StatementCache<'a>,
        sql: &str,
        run: Run<'_>,
    ) -> Result<Rows, Error> {
        let mut result = self.empty_result();
        let (mut count, mut only) = (0, None);
        for script::Statement { text, .. } in script::statements(sql) {
            let mut batch = Batch::new(&self.connection, text);
            while let Some(mut statement) = batch.next()? {
                result = run(&mut statement, text, &[])?;
                count += 1;
                only = (count == 1).then_some(statement);
            }
        }
        if let Some(statement) = only {
            cache.put(sql, statement);
        }
        Ok(result)
    }

    pub(super) fn empty_result(&self) -> Rows {
        Rows::new(Charge::for_result(&self.throttle.lock().limits))
    }

    pub(super) fn run(
        &self,
        statement: &mut Statement<'_>,
        parameters: &[Value],
    ) -> Result<Rows, Error> {
        Error::check_parameter_count(statement.parameter_count(), parameters.len())?;
        let result = self.step(statement, parameters);
        self.throttle.lock().end_statement();
        result
    }

    fn step(&self, statement: &mut Statement<'_>, parameters: &[Value]) -> Result<Rows, Error> {
        if !self.throttle.lock().begin_statement() {
            return Err(Error::Query("interrupted".into()));
        }
        let mut result = self.empty_result();
        let mut rows = statement.query(params_from_iter(parameters))?;
        while let Some(row) = rows.next()? {
            result.charge.grow(size_of::<Vec<Value>>())?;
            let count = row.as_ref().column_count();
            let mut values = Vec::with_capacity(count);
            for at in 0..count {
                let value = memory::without_failures(|| row.get_ref(at))??;
                result.charge.grow(size(value))?;
                values.push(Value::try_from(value).map_err(|error| {
                    Error::Conversion(format!("cannot convert column {at}: {error}"))
                })?);
            }
            result.rows.push(values);
        }
        drop(rows);
        // Read last: the first step prepares the statement again if the schema has changed.
        for at in 0..statement.column_count() {
            let name = statement.column_name(at)?;
            result.charge.grow(size_of::<String>() + name.len())?;
            result.columns.push(name.to_owned());
        }
        Ok(result)
    }
}

/// SQLite would ignore what follows a NUL character.
pub(super) fn check_text(sql: &str) -> Result<(), Error> {
    match sql.contains('\0') {
        true => Err(Error::Query(
            "the statement contains a NUL character".into(),
        )),
        false => Ok(()),
    }
}

/// Opens the file's directory and returns a path through that descriptor, which renames and links
/// cannot redirect.
fn resolve(location: &Location) -> io::Result<(Dir, PathBuf)> {
    let name = location
        .path
        .file_name()
        .ok_or(io::ErrorKind::InvalidFilename)?;
    let mut directory =
        Dir::open_ambient_dir((location.directory)()?, cap_std::ambient_authority())?;
    if let Some(parent) = location
        .path
        .parent()
        .filter(|parent| *parent != Path::new(""))
    {
        directory.create_dir_all(parent)?;
        directory = directory.open_dir(parent)?;
    }
    let path = euston_platform::files::directory_path(&directory)?.join(name);
    Ok((directory, path))
}

/// Approximate host memory of a value in bytes.
pub(super) fn size(value: ValueRef<'_>) -> usize {
    size_of::<Value>() + value.as_bytes().map_or(0, <[u8]>::len)
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => Self::Full,
            Some(ErrorCode::OutOfMemory) => {
                memory::take_refusal().unwrap_or_else(|| Self::Memory(error.to_string()))
            }
            _ => Self::Query(error.to_string()),
        }
    }
}
