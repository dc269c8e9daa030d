//! `euston db`.

use std::fs::File;

use anyhow::Context;
use clap::{Args, Subcommand};
use euston_data::execute::{Response, Value};

use super::deletion::{DeleteArgs, UndeleteArgs};
use super::migrations::{self, MigrationsCommand};
use super::restore::RestoreArgs;
use super::session::Session;
use super::transfer::{ExportArgs, ImportArgs};
use super::{check, client};
use crate::common::destination::{self, Access, FirstEdition};
use crate::common::global::Global;
use crate::common::output;
use crate::common::output::{Format, printable};

#[derive(Args, Debug, Clone)]
pub(crate) struct DbArgs {
    /// The namespace [default: that of the kubeconfig's context; with edition 2 and for migrations, first that of euston.toml]
    #[arg(short, long, global = true)]
    namespace: Option<String>,
    #[command(subcommand)]
    command: DbCommand,
}

#[derive(Subcommand, Debug, Clone)]
enum DbCommand {
    /// List databases and blob stores
    List {
        /// List those of all namespaces
        #[arg(short = 'A', long, conflicts_with = "namespace")]
        all_namespaces: bool,
        /// List the deleted ones that can be recovered
        #[arg(long)]
        deleted: bool,
    },
    /// Run SQL as one transaction, and print the last statement's rows
    Execute {
        /// The database, or APP for APP.default
        name: String,
        /// Statements, @FILE, or - for standard input
        sql: String,
        /// Create the database if it does not exist
        #[arg(long)]
        create: bool,
    },
    /// List, apply, mark or squash SQL migrations
    #[command(subcommand)]
    Migrations(MigrationsCommand),
    /// Save a database as a SQLite file, or a blob store as a tar archive, while it stays in use
    Export(ExportArgs),
    /// Create or replace a database or blob store from a file or a backup
    Import(Box<ImportArgs>),
    /// Return a database to an earlier time
    Restore(RestoreArgs),
    /// Delete a database or blob store; it can be recovered for seven days, if history is on and the servers have space
    Delete(DeleteArgs),
    /// Recover a deleted database or blob store
    Undelete(UndeleteArgs),
}

impl DbArgs {
    fn access(&self) -> Access<'_> {
        let namespace = self.namespace.as_deref();
        let access = Access::namespaced(namespace, FirstEdition::Kubeconfig);
        match &self.command {
            DbCommand::List {
                all_namespaces: true,
                ..
            } => Access::cluster(),
            DbCommand::List { .. } | DbCommand::Export(_) => access,
            DbCommand::Execute { sql, .. } => access.destructive(!is_one_select(sql)),
            DbCommand::Migrations(command) => Access::namespaced(namespace, FirstEdition::Project)
                .destructive(!matches!(command, MigrationsCommand::List(_))),
            DbCommand::Restore(args) => access.destructive(true).confirmed(args.yes),
            DbCommand::Import(_) | DbCommand::Delete(_) | DbCommand::Undelete(_) => {
                access.destructive(true)
            }
        }
    }
}

/// False when in doubt, as for a semicolon in a string.
fn is_one_select(sql: &str) -> bool {
    let verb = sql.split_whitespace().next().unwrap_or_default();
    verb.eq_ignore_ascii_case("select") && !sql.trim_end().trim_end_matches(';').contains(';')
}

/// Runs a database command.
///
/// # Errors
/// When the cluster, the database or the file cannot be used.
pub(crate) async fn run(args: DbArgs, global: &Global) -> anyhow::Result<()> {
    let connection = destination::open(global, args.access()).await?;
    let edition = destination::edition(args.access());
    let session = Session {
        namespace: connection.namespace().to_owned(),
        context: connection.named_context().map(str::to_owned),
        client: connection.client,
        format: global.output,
    };
    match args.command {
        DbCommand::List {
            all_namespaces,
            deleted,
        } => {
            let listed = match deleted {
                true => session.list_deleted(all_namespaces).await,
                false => session.list(all_namespaces).await,
            };
            listed.context("cannot list the databases")
        }
        DbCommand::Execute { name, sql, create } => {
            let origin = sql.strip_prefix('@').unwrap_or_default().to_owned();
            let (script, name) = ((origin, script(sql)?), session.resolve(&name).await?);
            let (scripts, context) = (vec![script], || {
                format!("cannot execute on the database {name}")
            });
            check::scripts(&session.client, &name, &scripts, create, edition)
                .await
                .with_context(context)?;
            let response = client::execute(&session.client, &name, scripts, create)
                .await
                .with_context(context)?;
            match session.format {
                Format::Json => output::json(&response),
                Format::Text => output::text(&rows(&response)),
            }
        }
        DbCommand::Migrations(command) => migrations::run(&command, &session, edition).await,
        DbCommand::Export(args) => args.run(&session).await,
        DbCommand::Import(args) => args.run(&session).await,
        DbCommand::Restore(args) => args.run(&session).await,
        DbCommand::Delete(args) => args.run(&session).await,
        DbCommand::Undelete(args) => args.run(&session).await,
    }
}

fn script(argument: String) -> anyhow::Result<String> {
    if argument == "-" {
        return client::read_script(std::io::stdin()).context("cannot read standard input");
    }
    let Some(path) = argument.strip_prefix('@') else {
        return Ok(argument);
    };
    let read = File::open(path)
        .map_err(Into::into)
        .and_then(client::read_script);
    read.with_context(|| format!("cannot read {path}"))
}

/// A table, or the number of changed rows for a statement without columns.
fn rows(response: &Response) -> String {
    if response.columns.is_empty() {
        let plural = if response.changes == 1 { "" } else { "s" };
        return format!("{} row{plural} changed\n", response.changes);
    }
    let cell = |value: &Value| match value {
        Value::Null => "NULL".to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Real(number) => format!("{number:?}"),
        Value::Text(text) => printable(text),
        Value::Blob { hex } => format!("x'{}'", printable(hex)),
    };
    let header = Vec::from_iter(response.columns.iter().map(|name| printable(name)));
    let rows = Vec::from_iter(
        response
            .rows
            .iter()
            .map(|row| row.iter().map(cell).collect()),
    );
    output::table(&Vec::from_iter(header.iter().map(String::as_str)), &rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_printed_as_text() {
        let print = |response| rows(&serde_json::from_value(response).unwrap());
        let values = json!([[1, null], [2.0, "a\n\u{1b}[2J"], [{"hex": "00ff"}, ""]]);
        assert_eq!(
            print(json!({"columns": ["a", "b"], "rows": values, "changes": 0})),
            "a         b\n1         NULL\n2.0       a\\n\\u{1b}[2J\nx'00ff'\n"
        );
        assert_eq!(
            print(json!({"columns": [], "rows": [], "changes": 2})),
            "2 rows changed\n"
        );
        let long = "x".repeat(70_000);
        assert!(print(json!({"columns": ["a"], "rows": [[long]], "changes": 0})).contains(&long));
    }
}
