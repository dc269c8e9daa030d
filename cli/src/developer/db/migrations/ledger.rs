//! Applies migrations, and records each in its own transaction. That commits only if the records are still those that were reviewed.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use euston_data::Name;
use euston_data::execute::Value;
use jiff::Timestamp;
use serde::Serialize;

use super::folder::{Folder, Migration};
use super::plan::{self, Plan, Record, State};
use super::review::{Policy, review};
use super::statements::{self, CONFLICT, SQUASHES, TABLE, VIOLATION};
use crate::common::output;
use crate::developer::db::quotes::{self, Finding};
use crate::developer::db::session::target_flags;
use crate::developer::db::{check, client, history};

/// How often other clients may change the records during a command, besides applying its own files.
const CONFLICTS_MAX: usize = 10;
/// For the writer lock, which another client's migration can hold for the whole time limit of a call.
const LOCK_WAIT: Duration = Duration::from_secs(600);
const LOCK_RETRY: Duration = Duration::from_millis(500);
/// SQLite cannot check any foreign key while one refers to a column without a unique index.
const MISMATCH: &str = "foreign key mismatch";

/// The migrations of one database.
pub(crate) struct Ledger<'a> {
    client: &'a kube::Client,
    name: &'a Name,
    /// The arguments that select the database in a suggested command.
    target: String,
    may_create: bool,
    has_tables: bool,
    /// Whether [`TABLE`] is among them.
    has_record_table: bool,
    pub(super) records: Vec<Record>,
    /// The warnings that were printed before the migrations ran.
    pub(crate) printed: Vec<String>,
}

/// The migrations that may run.
pub(crate) struct Reviewed<'a> {
    folder: &'a Folder,
    policy: Policy<'a>,
    pending: VecDeque<&'a Migration>,
}

/// A migration that this process has applied.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Applied {
    migration: String,
    /// The moment before it; `None` if the database keeps no history.
    restore_to: Option<Timestamp>,
}

fn says(error: &anyhow::Error, text: &str) -> bool {
    error.chain().any(|cause| cause.to_string().contains(text))
}

impl<'a> Ledger<'a> {
    /// Reads the records. A database that does not exist has none, and is created if `may_create`. `context` is that of the kubeconfig.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub(crate) async fn open(
        client: &'a kube::Client,
        name: &'a Name,
        context: Option<&str>,
        may_create: bool,
    ) -> anyhow::Result<Self> {
        let mut ledger = Self {
            client,
            name,
            target: format!(
                "{} {}",
                name.name(),
                target_flags(name.namespace(), context)
            ),
            may_create,
            has_tables: false,
            has_record_table: false,
            records: Vec::new(),
            printed: Vec::new(),
        };
        match ledger.refresh().await {
            Err(error) if !may_create && client::is_absent(&error) => {}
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
        let has = |table: &str| tables.contains(&vec![Value::Text(table.to_owned())]);
        self.has_record_table = has(TABLE);
        if !self.has_record_table {
            return Ok(());
        }
        for row in self.query(&statements::read(has(SQUASHES))).await? {
            let Ok(
                [
                    Value::Text(name),
                    Value::Text(checksum),
                    Value::Text(applied_at),
                    is_squashed,
                ],
            ) = <[_; 4]>::try_from(row)
            else {
                bail!("the table {TABLE} has a value that is not text");
            };
            self.records.push(Record {
                name,
                checksum,
                applied_at,
                is_squashed: is_squashed == Value::Integer(1),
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

    /// Prints the warnings about the pending migrations, and returns those.
    ///
    /// # Errors
    /// If an applied file has changed, or the user must decide on a pending one.
    pub(crate) async fn review<'f>(
        &mut self,
        folder: &'f Folder,
        policy: Policy<'f>,
    ) -> anyhow::Result<Reviewed<'f>> {
        for _ in 0..folder.migrations.len() + CONFLICTS_MAX {
            let records = self.records.clone();
            let plan = Plan::new(&folder.migrations, &records);
            let pending = self.check_quotes(plan.pending()?).await?;
            if pending.iter().any(|(_, finding)| finding.is_some()) {
                // The schema may be newer than the records.
                self.refresh().await?;
                if self.records != records {
                    continue;
                }
            }
            let mut warnings = review(&plan, &pending, policy, &self.target).inspect_err(|_| {
                output::warnings(self.advice_on_unrecorded().map(str::to_owned).as_slice());
            })?;
            warnings.retain(|warning| !self.printed.contains(warning));
            output::warnings(&warnings);
            self.printed.extend(warnings);
            let is_pending =
                |file: &&Migration| pending.iter().any(|(one, _)| one.name == file.name);
            let pending = folder.migrations.iter().filter(is_pending).collect();
            return Ok(Reviewed {
                folder,
                policy,
                pending,
            });
        }
        bail!(CONFLICT)
    }

    async fn check_quotes<'f>(
        &self,
        files: Vec<&'f Migration>,
    ) -> anyhow::Result<Vec<(&'f Migration, Option<Finding>)>> {
        if !files
            .iter()
            .any(|file| quotes::needs_check(&file.script.sql))
        {
            return Ok(files.into_iter().map(|file| (file, None)).collect());
        }
        let copy = check::empty_copy(self.client, self.name, true).await?;
        let mut checked = Vec::new();
        for file in files {
            checked.push((file, copy.check(&file.script.sql)));
            copy.end_session()?;
        }
        Ok(checked)
    }

    /// Applies the pending migrations in order, and reports each on standard error with the command that undoes it.
    ///
    /// # Errors
    /// If a migration fails, or is refused after another client's change. Those before it stay applied.
    pub(crate) async fn apply(
        &mut self,
        reviewed: Reviewed<'_>,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Vec<Applied>> {
        let Reviewed {
            folder,
            policy,
            mut pending,
        } = reviewed;
        let (advice, mut applied) = (self.advice_on_unrecorded(), Vec::new());
        let database = self.name.name();
        let mut conflicts = 0..pending.len() + CONFLICTS_MAX;
        while let Some(file) = pending.pop_front() {
            let restore_to = history::restore_point(self.client, self.name).await?;
            if let Err(error) = Box::pin(self.run(file, warnings)).await {
                // Another client was first, or only the response was lost.
                if self.refresh().await.is_ok()
                    && (self.has_applied(file) || says(&error, CONFLICT))
                    && conflicts.next().is_some()
                {
                    if self.has_applied(file) {
                        eprintln!("{} is already applied to {database}", file.name);
                    }
                    pending = self.review(folder, policy).await?.pending;
                    continue;
                }
                warnings.extend(advice.map(str::to_owned));
                let outcome =
                    match says(&error, "may still complete") || says(&error, "may or may not") {
                        true => "was interrupted; running this command again is safe",
                        false => "failed",
                    };
                return Err(error.context(format!("the migration {} {outcome}", file.name)));
            }
            self.has_record_table = true;
            self.records.push(Record {
                name: file.name.clone(),
                checksum: file.checksum.clone(),
                applied_at: Timestamp::now().to_string(),
                is_squashed: false,
            });
            let undo = match restore_to {
                Some(time) => {
                    format!("To undo it: euston db restore {} --to {time}", self.target)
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

    fn guard(&self) -> String {
        statements::guard(self.has_record_table.then_some(self.records.len()))
    }

    fn has_applied(&self, file: &Migration) -> bool {
        self.records
            .iter()
            .any(|record| record.name == file.name && record.checksum == file.checksum)
    }

    async fn run(&self, file: &Migration, warnings: &mut Vec<String>) -> anyhow::Result<()> {
        let path = file.path.display().to_string();
        let mut scripts = vec![
            (TABLE.to_owned(), statements::record(file)),
            (path.clone(), file.script.sql.clone()),
        ];
        if !self.has_tables {
            // `PRAGMA auto_vacuum` must precede the first table.
            scripts.reverse();
        }
        scripts.insert(0, (TABLE.to_owned(), self.guard()));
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
        scripts.push((
            "the check of foreign keys".to_owned(),
            statements::check_foreign_keys(before),
        ));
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

    /// Records files as applied without running them, and what they replace, in one transaction, and returns the names of those that were not.
    pub(super) async fn mark(
        &self,
        files: &[(&Migration, State<'_>)],
        replaced: &[(&Record, &Migration)],
    ) -> anyhow::Result<Vec<String>> {
        let (mut sql, mut names) = (vec![self.guard()], Vec::new());
        for (file, state) in files {
            if let Some(statement) = statements::mark(file, *state) {
                sql.push(statement);
                names.push(file.name.clone());
            }
        }
        sql.extend(
            replaced
                .iter()
                .map(|(record, file)| statements::squash(record, file)),
        );
        self.query(&sql.join(";\n"))
            .await
            .context("nothing was marked")?;
        Ok(names)
    }
}
