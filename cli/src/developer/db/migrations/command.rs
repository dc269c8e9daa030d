//! `euston db migrations`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use euston_builder::project::{self, Project};
use euston_data::Name;
use euston_data::names::{APPLICATION_ANNOTATION, Bindings};
use euston_project::Edition;
use serde_json::json;

use super::folder::{Folder, Migration};
use super::ledger::Ledger;
use super::plan::{Plan, State};
use super::review::Policy;
use crate::common::output::{self, Format, printable};
use crate::developer::db::session::Session;

#[derive(Subcommand, Debug, Clone)]
pub(crate) enum MigrationsCommand {
    /// Show which migrations are applied, pending or changed
    List(Source),
    /// Apply the pending migrations without a deployment
    Apply {
        #[command(flatten)]
        source: Source,
        /// Run this migration although it could repeat a missing one, is out of order, or has strings in double quotes; may be repeated
        #[arg(long, value_name = "FILE")]
        allow: Vec<String>,
    },
    /// Record migrations as applied without running them, or accept a change to an applied file
    Mark {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        choice: Choice,
    },
    /// Record that a file replaces applied migrations, without running it
    Squash {
        #[command(flatten)]
        source: Source,
        /// The file that replaces them, by its name or path
        #[arg(long)]
        file: String,
        /// The last migration that it replaces, which the database must have
        #[arg(long, value_name = "LAST")]
        through: String,
    },
}

#[derive(Args, Debug, Clone)]
pub(crate) struct Source {
    /// The database, or APP for APP.default [default: that of the project in this directory]
    name: Option<String>,
    /// The directory of the migrations [default: stores.migrations in euston.toml]
    #[arg(long)]
    dir: Option<PathBuf>,
}

#[derive(Args, Debug, Clone)]
#[group(required = true, multiple = false)]
pub(crate) struct Choice {
    /// This migration, by its name or path; may be repeated
    #[arg(long)]
    file: Vec<String>,
    /// This migration and all before it
    #[arg(long, value_name = "FILE")]
    through: Option<String>,
    /// All migrations
    #[arg(long)]
    all: bool,
}

/// The index of the migration with this name or path.
fn find(all: &[(&Migration, State<'_>)], text: &str) -> anyhow::Result<usize> {
    let path = text.trim_start_matches("./");
    let is_named = |file: &Migration| file.name == text || file.path.ends_with(path);
    match Vec::from_iter((0..all.len()).filter(|at| is_named(all[*at].0)))[..] {
        [only] => Ok(only),
        _ => bail!("{text:?} does not name one migration; see `euston db migrations list`"),
    }
}

impl Choice {
    fn select<'a>(
        &self,
        all: &[(&'a Migration, State<'a>)],
    ) -> anyhow::Result<Vec<(&'a Migration, State<'a>)>> {
        let find = |text: &String| find(all, text);
        let single = self
            .file
            .iter()
            .map(find)
            .collect::<anyhow::Result<Vec<_>>>()?;
        let last = self.through.as_ref().map(find).transpose()?;
        let chosen =
            (0..all.len()).filter(|at| self.all || Some(*at) <= last || single.contains(at));
        Ok(chosen.map(|at| all[at]).collect())
    }
}

/// The databases that the project in the current directory migrates, with their directories.
fn of_project() -> anyhow::Result<Vec<(String, PathBuf)>> {
    let (Some(Project { file, .. }), Some(name)) =
        (Project::find(Path::new("."))?, project::current_name()?)
    else {
        return Ok(Vec::new());
    };
    let annotations = BTreeMap::from([(APPLICATION_ANNOTATION.to_owned(), name)]);
    let bindings = Bindings::of(&annotations)?.context("the project has no name")?;
    let database = |label: &String| match file.databases.iter().find(|(shared, _)| shared == label)
    {
        Some((_, name)) => name.clone(),
        None => bindings.sqlite(label),
    };
    Ok(file
        .migrations
        .iter()
        .map(|(label, dir)| (database(label), dir.clone()))
        .collect())
}

impl Source {
    async fn resolve(&self, session: &Session) -> anyhow::Result<(Name, Folder)> {
        let known = of_project()?;
        let name = match (&self.name, &known[..]) {
            (Some(name), _) => session.resolve(name).await?,
            (None, [(only, _)]) => Name::new(&session.namespace, only)?,
            (None, []) => bail!(
                "name the database and --dir, or run this in a project whose euston.toml has stores.migrations"
            ),
            (None, all) => bail!(
                "name one of the project's databases: {}",
                Vec::from_iter(all.iter().map(|one| &*one.0)).join(", ")
            ),
        };
        let own = known.iter().find(|(database, _)| database == name.name());
        let dir = self.dir.as_ref().or(own.map(|(_, dir)| dir));
        let dir = dir.with_context(|| {
            format!(
                "no euston.toml here has migrations for {}; use --dir",
                name.name()
            )
        })?;
        Ok((name, Folder::read(dir)?))
    }
}

/// # Errors
/// When the files or the database cannot be used, or a migration fails.
pub(in crate::developer::db) async fn run(
    command: &MigrationsCommand,
    session: &Session,
    edition: Edition,
) -> anyhow::Result<()> {
    use MigrationsCommand::{Apply, List, Mark, Squash};
    let (List(source) | Apply { source, .. } | Squash { source, .. } | Mark { source, .. }) =
        command;
    let (name, folder) = source.resolve(session).await?;
    let mut warnings = folder.warnings.clone();
    let work = async {
        let mut ledger = Ledger::open(
            &session.client,
            &name,
            session.context.as_deref(),
            matches!(command, Apply { .. }),
        )
        .await?;
        let plan = Plan::new(&folder.migrations, &ledger.records);
        anyhow::Ok(match command {
            List(_) => list(&plan),
            Apply { allow, .. } => {
                let name_of =
                    |text: &String| anyhow::Ok(plan.files[find(&plan.files, text)?].0.name.clone());
                let allowed = &allow
                    .iter()
                    .map(name_of)
                    .collect::<anyhow::Result<Vec<_>>>()?;
                let dir = source.dir.as_deref();
                let reviewed = ledger
                    .review(
                        &folder,
                        Policy {
                            edition,
                            allowed,
                            dir,
                        },
                    )
                    .await?;
                let applied = ledger.apply(reviewed, &mut warnings).await?;
                (
                    json!({"applied": applied}),
                    format!("{} is up to date\n", name.name()),
                )
            }
            Squash { file, through, .. } => {
                let (file, state) = plan.files[find(&plan.files, file)?];
                let records = plan.squashed_by((file, state), through)?;
                let replaced = Vec::from_iter(records.iter().map(|record| (*record, file)));
                let marked = ledger.mark(&[(file, state)], &replaced).await?;
                let names = Vec::from_iter(records.iter().map(|record| record.name.clone()));
                (
                    json!({"marked": marked, "squashed": names}),
                    format!(
                        "Squashed into {} in {}: {}\n",
                        file.name,
                        name.name(),
                        joined(&names)
                    ),
                )
            }
            Mark { choice, .. } => {
                let chosen = choice.select(&plan.files)?;
                let marked = ledger.mark(&chosen, &plan.replaced_by(&chosen)).await?;
                let names = joined(&marked);
                (
                    json!({"marked": marked}),
                    format!("Marked as applied to {}: {names}\n", name.name()),
                )
            }
        })
    };
    let result = Box::pin(work).await;
    output::warnings(&warnings);
    let (json, text) = result.with_context(|| format!("the database {name}"))?;
    match session.format {
        Format::Json => output::json(&json),
        Format::Text => output::text(&text),
    }
}

fn joined(names: &[String]) -> String {
    match names {
        [] => "nothing new".to_owned(),
        _ => names.join(", "),
    }
}

/// As JSON, and as a table.
fn list(plan: &Plan<'_>) -> (serde_json::Value, String) {
    let files = plan.files.iter().map(|(file, state)| match *state {
        State::Pending => (&file.name, "pending", None),
        State::Empty => (&file.name, "empty", None),
        State::Applied(record) => (&file.name, "applied", Some(record)),
        State::Changed(record) => (&file.name, "changed", Some(record)),
        State::Renamed(record) => (&file.name, "renamed", Some(record)),
    });
    let all = files.chain(
        plan.missing
            .iter()
            .map(|record| (&record.name, "missing", Some(*record))),
    );
    let squashed = plan
        .squashed
        .iter()
        .map(|record| (&record.name, "squashed", Some(*record)));
    let shown = all.chain(squashed).map(|(name, state, record)| {
        let time = record.map(|record| record.applied_at.as_str());
        let cells = [name, state, time.unwrap_or_default()].map(printable);
        (
            json!({"migration": name, "state": state, "appliedAt": time}),
            cells.to_vec(),
        )
    });
    let (entries, rows): (Vec<_>, Vec<_>) = shown.unzip();
    (
        entries.into(),
        output::table(&["MIGRATION", "STATE", "APPLIED"], &rows),
    )
}
