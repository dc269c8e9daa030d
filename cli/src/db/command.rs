//! `euston db`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use euston_client::{Api, errors};
use euston_data::Name;
use euston_data::execute::{Response, Value};
use euston_kinds::data::Database;
use kube::api::{DeleteParams, ListParams};
use serde_json::json;

use super::{client, file};
use crate::global::Global;
use crate::output::{Format, printable};
use crate::partial_file::PartialFile;
use crate::{cluster, output};

/// For a request to the Kubernetes API, and for a deletion to finish.
const TIMEOUT: Duration = Duration::from_secs(60);
const DELETE_POLL: Duration = Duration::from_millis(200);

#[derive(Args, Debug, Clone)]
pub(crate) struct DbArgs {
    /// The namespace [default: that of the kubeconfig's context]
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
    /// Save a database as a SQLite file, while it stays in use
    Export {
        /// The database, or APP for APP.default
        name: String,
        /// A new file
        file: PathBuf,
    },
    /// Create or replace a database from a SQLite file
    Import {
        /// The database, or APP for APP.default
        name: String,
        /// The file, with its -wal file beside it if it has one
        file: PathBuf,
        /// Replace the content that the database has
        #[arg(long, alias = "force")]
        replace: bool,
    },
    /// Delete a database or blob store, and its content
    Delete {
        /// The database, or APP for APP.default
        name: String,
    },
}

/// The namespace that a command addresses.
struct Session {
    client: kube::Client,
    namespace: String,
    format: Format,
}

/// Runs a database command.
///
/// # Errors
/// When the cluster, the database or the file cannot be used.
pub(crate) async fn run(args: DbArgs, global: &Global) -> anyhow::Result<()> {
    let (client, _) = cluster::connect(global).await?;
    let namespace = (args.namespace).unwrap_or_else(|| client.default_namespace().to_owned());
    let is_valid = euston_api::names::dns1123_label(&namespace).is_empty();
    ensure!(is_valid, "{namespace:?} is not a valid name of a namespace");
    let session = Session {
        client,
        namespace,
        format: global.output,
    };
    match args.command {
        DbCommand::List { all_namespaces } => {
            let listed = session.list(all_namespaces).await;
            listed.context("cannot list the databases")
        }
        DbCommand::Execute { name, sql, create } => {
            let (script, name) = (script(sql)?, session.resolve(&name).await?);
            let response = client::execute(&session.client, &name, vec![script], create).await;
            let response =
                response.with_context(|| format!("cannot execute on the database {name}"))?;
            match session.format {
                Format::Json => output::json(&response),
                Format::Text => output::text(&rows(&response)),
            }
        }
        DbCommand::Export { name, file } => {
            let name = session.resolve(&name).await?;
            let exported = session.export(&name, &file).await;
            exported
                .with_context(|| format!("cannot export the database {name} to {}", file.display()))
        }
        DbCommand::Import {
            name,
            file,
            replace,
        } => {
            let name = session.resolve(&name).await?;
            let imported = session.import(&name, &file, replace).await;
            imported.with_context(|| format!("cannot import into the database {name}"))
        }
        DbCommand::Delete { name } => {
            let name = session.resolve(&name).await?;
            let deleted = session.delete(&name).await;
            deleted.with_context(|| format!("cannot delete the database {name}"))
        }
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

async fn request<T>(work: impl Future<Output = kube::Result<T>>) -> anyhow::Result<T> {
    let result = tokio::time::timeout(TIMEOUT, Box::pin(work)).await;
    let result = result.map_err(|_| anyhow!("no response within {TIMEOUT:?}"))?;
    result.map_err(|error| match errors::status(&error) {
        Some(status) => anyhow!("{}", status.message),
        None => error.into(),
    })
}

impl Session {
    fn api(&self) -> Api<Database> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// A name without a dot is an application's, unless a database has exactly that name.
    async fn resolve(&self, text: &str) -> anyhow::Result<Name> {
        let name = Name::new(&self.namespace, text)?;
        let exists = async {
            match self.api().get_opt(text).await {
                // The user may have rights to a database's content alone.
                Err(error) if errors::status(&error).is_some_and(|status| status.code == 403) => {
                    Ok(false)
                }
                found => found.map(|found| found.is_some()),
            }
        };
        if text.contains('.') || request(exists).await? {
            return Ok(name);
        }
        Ok(Name::new(&self.namespace, &format!("{text}.default"))?)
    }

    async fn list(&self, all_namespaces: bool) -> anyhow::Result<()> {
        let api = match all_namespaces {
            true => Api::all(self.client.clone()),
            false => self.api(),
        };
        let databases = request(api.list(&ListParams::default())).await?.items;
        if self.format == Format::Json {
            let entry = |one: &Database| {
                json!({
                    "namespace": one.metadata.namespace, "name": one.metadata.name, "type": one.data_kind(), "bytes": one.size(),
                    "owner": one.owner(), "ready": one.ready().is_some_and(|ready| ready.status == "True"),
                    "reason": one.ready().map(|ready| &ready.reason),
                })
            };
            return output::json(&Vec::from_iter(databases.iter().map(entry)));
        }
        let skipped = usize::from(!all_namespaces);
        let row = |one: &Database| {
            let cells = [
                one.metadata.namespace.clone().unwrap_or_default(),
                one.metadata.name.clone().unwrap_or_default(),
                format!("{:?}", one.data_kind()),
                output::size(one.size()),
                one.owner().unwrap_or("<none>").to_owned(),
                one.readiness(),
            ];
            cells[skipped..].to_vec()
        };
        let header = ["NAMESPACE", "NAME", "TYPE", "SIZE", "OWNER", "READY"];
        output::text(&output::table(
            &header[skipped..],
            &Vec::from_iter(databases.iter().map(row)),
        ))
    }

    async fn export(&self, name: &Name, path: &Path) -> anyhow::Result<()> {
        let (partial, mut file) = PartialFile::create(path)?;
        let size = client::export(&self.client, name, &mut file).await?;
        partial.persist()?;
        self.print_transfer(name, ("Exported", "to"), path, size)
    }

    async fn import(&self, name: &Name, path: &Path, replace: bool) -> anyhow::Result<()> {
        let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
        let (source, directory) = (path.to_owned(), scratch.path().to_owned());
        let copy =
            tokio::task::spawn_blocking(move || file::checked_copy(&source, &directory)).await?;
        let copy = copy.with_context(|| format!("cannot use {}", path.display()))?;
        let size = client::import(&self.client, name, &copy, replace).await?;
        self.print_transfer(name, ("Imported", "from"), path, size)
    }

    fn print_transfer(
        &self,
        name: &Name,
        (verb, direction): (&str, &str),
        path: &Path,
        size: u64,
    ) -> anyhow::Result<()> {
        let (name, path) = (name.name(), path.display().to_string());
        match self.format {
            Format::Json => output::json(
                &json!({"namespace": self.namespace, "name": name, "file": path, "bytes": size}),
            ),
            Format::Text => output::text(&format!(
                "{verb} {name} {direction} {path}: {}\n",
                output::size(size)
            )),
        }
    }

    async fn delete(&self, name: &Name) -> anyhow::Result<()> {
        let (api, name) = (self.api(), name.name());
        let waiting = request(api.delete(name, &DeleteParams::default())).await?;
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        if let Some(uid) = waiting.map(|object| object.metadata.uid) {
            // A running pod may create a new database of this name at once.
            while request(api.get_opt(name))
                .await?
                .is_some_and(|now| now.metadata.uid == uid)
            {
                if tokio::time::Instant::now() > deadline {
                    bail!("it is marked for deletion, which has not finished after {TIMEOUT:?}");
                }
                tokio::time::sleep(DELETE_POLL).await;
            }
        }
        match self.format {
            Format::Json => {
                output::json(&json!({"namespace": self.namespace, "name": name, "deleted": true}))
            }
            Format::Text => output::text(&format!("Deleted {name}\n")),
        }
    }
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
