//! Applies migrations, and records each in its own transaction. The record's primary key lets only one of two racing clients commit.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_data::Name;
use euston_data::execute::Value;
use jiff::Timestamp;
use serde::Serialize;

use super::folder::{Folder, Migration};
use super::plan::{self, Plan, Record, State};
use crate::developer::db::session::target_flags;
use crate::developer::db::{client, history};

const TABLE: &str = "_euston_migrations";
/// For the writer lock, which another client's migration can hold for the whole time limit of a call.
const LOCK_WAIT: Duration = Duration::from_secs(600);
const LOCK_RETRY: Duration = Duration::from_millis(500);
/// SQLite cannot check any foreign key while one refers to a column without a unique index.
const MISMATCH: &str = "foreign key mismatch";
const VIOLATION: &str = "FOREIGN KEY constraint failed: it leaves rows without their parent in ";

/// The migrations of one database.
pub(crate) struct Ledger<'a> {
    client: &'a kube::Client,
    name: &'a Name,
    may_create: bool,
    has_tables: bool,
    pub(super) records: Vec<Record>,
}

/// A migration that this process has applied.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Applied {
    migration: String,
    /// The moment before it; `None` if the database keeps no history.
    restore_to: Option<Timestamp>,
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn says(error: &anyhow::Error, text: &str) -> bool {
    error.chain().any(|cause| cause.to_string().contains(text))
}

fn record_sql(file: &Migration) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {TABLE} (name TEXT PRIMARY KEY, checksum TEXT NOT NULL, applied_at TEXT NOT NULL);
         INSERT INTO {TABLE} VALUES ({}, '{}', strftime('%Y-%m-%dT%H:%M:%SZ'))",
        quoted(&file.name),
        file.checksum
    )
}

/// Fails if more than `allowed` rows violate a foreign key.
fn check_sql(allowed: i64) -> String {
    format!(
        "CREATE TEMP TABLE _euston_check (total, tables);
         CREATE TEMP TRIGGER _euston_check BEFORE INSERT ON _euston_check WHEN new.total > {allowed}
         BEGIN SELECT RAISE(ABORT, '{VIOLATION}' || new.tables); END;
         INSERT INTO _euston_check SELECT count(*), group_concat(DISTINCT \"table\") FROM pragma_foreign_key_check"
    )
}

impl<'a> Ledger<'a> {
    /// Reads the records. A database that does not exist has none, and is created if `may_create`.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub(crate) async fn open(
        client: &'a kube::Client,
        name: &'a Name,
        may_create: bool,
    ) -> anyhow::Result<Self> {
        let mut ledger = Self {
            client,
            name,
            may_create,
            has_tables: false,
            records: Vec::new(),
        };
        match ledger.refresh().await {
            Err(error) if !may_create && says(&error, "it does not exist") => {}
            read => read?,
        }
        Ok(ledger)
    }

    async fn execute(&self, scripts: Vec<(String, String)>) -> anyhow::Result<Vec<Vec<Value>>> {
        let deadline = Instant::now() + LOCK_WAIT;
        loop {
            match Box::pin(client::execute(
                self.client,
                self.name,
                scripts.clone(),
                self.may_create,
            ))
            .await
            {
                Err(error) if says(&error, "database is locked") && Instant::now() < deadline => {
                    tokio::time::sleep(LOCK_RETRY).await
                }
                result => return Ok(result?.rows),
            }
        }
    }

    async fn query(&self, sql: &str) -> anyhow::Result<Vec<Vec<Value>>> {
        self.execute(vec![(String::new(), sql.to_owned())]).await
    }

    async fn refresh(&mut self) -> anyhow::Result<()> {
        let tables = self
            .query(
                "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'",
            )
            .await?;
        (self.has_tables, self.records) = (!tables.is_empty(), Vec::new());
        if !tables.contains(&vec![Value::Text(TABLE.to_owned())]) {
            return Ok(());
        }
        for row in self
            .query(&format!(
                "SELECT name, checksum, applied_at FROM {TABLE} ORDER BY rowid"
            ))
            .await?
        {
            let Ok(
                [
                    Value::Text(name),
                    Value::Text(checksum),
                    Value::Text(applied_at),
                ],
            ) = <[_; 3]>::try_from(row)
            else {
                bail!("the table {TABLE} has a value that is not text");
            };
            self.records.push(Record {
                name,
                checksum,
                applied_at,
            });
        }
        Ok(())
    }

    /// What to do if the tables were created without migrations.
    fn advice_on_unrecorded(&self) -> Option<&'static str> {
        let advice = "The database has tables but no recorded migrations. Mark the files that it already has with `euston db migrations mark --through FILE`";
        (self.has_tables && self.records.is_empty()).then_some(advice)
    }

    /// # Errors
    /// If a migration may have run before without a record, and would change rows again.
    pub(crate) fn check_baseline(&self, folder: &Folder) -> anyhow::Result<()> {
        if let Some(advice) = self.advice_on_unrecorded()
            && let Some(place) = plan::first_change_of_rows(&folder.migrations)
        {
            bail!(
                "{place} may have run before. {advice}, or run all with `euston db migrations apply`"
            );
        }
        Ok(())
    }

    /// Applies the pending migrations in order, and reports each on standard error with the command that undoes it in the kubeconfig `context`.
    ///
    /// # Errors
    /// If an applied file has changed, or a migration fails. Those before it stay applied.
    pub(crate) async fn apply(
        &mut self,
        folder: &Folder,
        context: Option<&str>,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Vec<Applied>> {
        let (records, advice) = (self.records.clone(), self.advice_on_unrecorded());
        let plan = Plan::new(&folder.migrations, &records);
        let (pending, mut applied) = (plan.pending()?, Vec::new());
        warnings.extend(plan.warnings());
        let (namespace, database) = (self.name.namespace(), self.name.name());
        let flags = target_flags(namespace, context);
        for file in pending {
            if self.has_applied(file) {
                continue;
            }
            let restore_to = history::restore_point(self.client, self.name).await?;
            if let Err(error) = Box::pin(self.run(file, warnings)).await {
                // Another client was first, or only the response was lost.
                if self.refresh().await.is_ok() && self.has_applied(file) {
                    eprintln!("{} is already applied to {database}", file.name);
                    continue;
                }
                Plan::new(&folder.migrations, &self.records).pending()?;
                warnings.extend(advice.map(str::to_owned));
                let outcome =
                    match says(&error, "may still complete") || says(&error, "may or may not") {
                        true => "was interrupted; running this command again is safe",
                        false => "failed",
                    };
                return Err(error.context(format!("the migration {} {outcome}", file.name)));
            }
            let undo = match restore_to {
                Some(time) => {
                    format!("To undo it: euston db restore {database} {flags} --to {time}")
                }
                None => "The database keeps no history to undo it".to_owned(),
            };
            eprintln!("Applied {} to {database}. {undo}", file.name);
            applied.push(Applied {
                migration: file.name.clone(),
                restore_to,
            });
            if file.script.vacuums
                && let Err(error) = self.query("VACUUM").await
            {
                warnings.push(format!(
                    "the VACUUM of {} failed: {error:#}",
                    file.path.display()
                ));
            }
        }
        Ok(applied)
    }

    fn has_applied(&self, file: &Migration) -> bool {
        self.records
            .iter()
            .any(|record| record.name == file.name && record.checksum == file.checksum)
    }

    async fn run(&self, file: &Migration, warnings: &mut Vec<String>) -> anyhow::Result<()> {
        let path = file.path.display().to_string();
        let mut scripts = vec![
            (TABLE.to_owned(), record_sql(file)),
            (path.clone(), file.script.sql.clone()),
        ];
        if !self.has_tables {
            // `PRAGMA auto_vacuum` must precede the first table.
            scripts.reverse();
        }
        if file.script.disables_foreign_keys {
            match self.run_and_check(scripts.clone()).await {
                Err(error) if says(&error, MISMATCH) => warnings.push(format!(
                    "foreign keys are not checked after {path}: the schema has a {MISMATCH}"
                )),
                result => return result,
            }
        }
        self.execute(scripts).await.map(drop)
    }

    /// Rolls back if the scripts add violations of foreign keys.
    async fn run_and_check(&self, mut scripts: Vec<(String, String)>) -> anyhow::Result<()> {
        let before = self
            .query("SELECT count(*) FROM pragma_foreign_key_check")
            .await?;
        let [Value::Integer(before)] = before.concat()[..] else {
            bail!("the check of foreign keys has no result");
        };
        scripts.push(("the check of foreign keys".to_owned(), check_sql(before)));
        let Err(error) = self.execute(scripts).await else {
            return Ok(());
        };
        // The position would be that of the check's statement.
        match error
            .to_string()
            .split_once(VIOLATION)
            .and_then(|(_, rest)| rest.split(", in: ").next())
        {
            Some(tables) => bail!("{VIOLATION}{tables}"),
            None => Err(error),
        }
    }

    /// Records files as applied without running them, in one transaction, and returns the names of those that were not.
    pub(super) async fn mark(
        &self,
        files: &[(&Migration, State<'_>)],
    ) -> anyhow::Result<Vec<String>> {
        let (mut sql, mut names) = (Vec::new(), Vec::new());
        for (file, state) in files {
            sql.push(match state {
                State::Applied(_) | State::Empty => continue,
                State::Pending => record_sql(file),
                State::Changed(record) | State::Renamed(record) => {
                    let (old, new) = (quoted(&record.name), quoted(&file.name));
                    format!(
                        "UPDATE {TABLE} SET name = {new}, checksum = '{}' WHERE name = {old}",
                        file.checksum
                    )
                }
            });
            names.push(file.name.clone());
        }
        self.query(&sql.join(";\n"))
            .await
            .context("nothing was marked")?;
        Ok(names)
    }
}
