//! Runs the scripts of `euston db execute` and of migrations.

use super::executor::Executor;
use super::text;
use crate::Error;
use crate::sqlite::script::{Statement, statements};
use crate::sqlite::{Rows, database};
use rusqlite::Batch;
use rusqlite::fallible_iterator::FallibleIterator;

/// SQLite's message for a write under `PRAGMA query_only`.
const READ_ONLY: &str = "attempt to write a readonly database";

/// A statement, and where it is from.
#[derive(Clone, Copy)]
struct Step<'a> {
    /// Of the script, from 1.
    number: usize,
    script: &'a str,
    statement: Statement<'a>,
}

fn steps(scripts: &[String]) -> impl Iterator<Item = Step<'_>> {
    scripts.iter().zip(1..).flat_map(|(script, number)| {
        statements(script).map(move |statement| Step {
            number,
            script,
            statement,
        })
    })
}

/// After a failure the transaction stays open, and ends with the session.
pub(super) fn run(executor: &mut Executor<'_>, scripts: &[String]) -> Result<Rows, Error> {
    scripts
        .iter()
        .try_for_each(|sql| database::check_text(sql))?;
    executor.database.throttle.lock().is_in_script = true;
    let texts = || steps(scripts).map(|step| step.statement.text);
    if text::is_only_vacuum(texts()) {
        executor.is_building = true;
        return run_steps(executor, steps(scripts));
    }
    executor.is_building = executor.is_new()?;
    if executor.is_building {
        let is_early = |step: &Step<'_>| text::is_pragma(step.statement.text, &["auto_vacuum"]);
        run_steps(executor, steps(scripts).filter(is_early))?;
    }
    if texts().all(text::may_only_read) {
        executor.run_own("PRAGMA query_only = ON")?;
        match run_transaction(executor, "BEGIN", scripts) {
            Err(Error::Query(why)) if why.contains(READ_ONLY) => executor.roll_back()?,
            result => return result,
        }
        executor.run_own("PRAGMA query_only = OFF")?;
    }
    run_transaction(executor, "BEGIN IMMEDIATE", scripts)
}

fn run_transaction(
    executor: &mut Executor<'_>,
    begin: &str,
    scripts: &[String],
) -> Result<Rows, Error> {
    executor.run_own(begin)?;
    executor.hooks.rules.lock().is_in_scripts = true;
    let result = run_steps(executor, steps(scripts));
    executor.hooks.rules.lock().is_in_scripts = false;
    let result = result?;
    if executor.is_in_savepoint {
        return Err(Error::Query("the script has BEGIN without COMMIT".into()));
    }
    executor.run_own("COMMIT")?;
    Ok(result)
}

fn run_steps<'a>(
    executor: &mut Executor<'_>,
    steps: impl Iterator<Item = Step<'a>>,
) -> Result<Rows, Error> {
    let database = executor.database;
    let mut result = database.empty_result();
    for step in steps {
        let sql = step.statement.text;
        let mut batch = Batch::new(&database.connection, sql);
        while let Some(prepared) = batch.next().transpose() {
            let (next, at) = match prepared {
                Ok(mut statement) => (executor.run(&mut statement, sql, &[]), 0),
                Err(rusqlite::Error::SqlInputError { msg, offset, .. }) => {
                    (Err(Error::Query(msg)), offset as usize)
                }
                Err(error) => (Err(error.into()), 0),
            };
            result = next.map_err(|error| step.locate(executor.explain(error), at))?;
        }
    }
    Ok(result)
}

impl Step<'_> {
    /// Clients replace the start of the message, `script N`, with the name of their file.
    fn locate(&self, mut error: Error, at: usize) -> Error {
        if let Error::Query(why) | Error::Memory(why) | Error::Conversion(why) = &mut error {
            let located = self.statement.describe((self.script, 1), why, at);
            *why = format!("script {}, {located}", self.number);
        }
        error
    }
}
