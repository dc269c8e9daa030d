//! Checks SQL against a database's schema before it runs.

use anyhow::{Context, bail};
use euston_data::Name;
use euston_data::execute::Value;
use euston_project::Edition;

use super::client;
use super::quotes::{self, EmptyCopy};
use crate::common::output;

/// A virtual table must precede its shadow tables, and a table or view its indexes and triggers.
const SCHEMA: &str = "SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL
    ORDER BY sql NOT LIKE 'CREATE VIRTUAL %', type NOT IN ('table', 'view'), rowid";

/// With `may_be_new`, the database need not exist.
pub(super) async fn empty_copy(
    client: &kube::Client,
    name: &Name,
    may_be_new: bool,
) -> anyhow::Result<EmptyCopy> {
    let query = vec![(String::new(), SCHEMA.to_owned())];
    let rows = match Box::pin(client::execute(client, name, query, false)).await {
        Err(error) if may_be_new && client::is_absent(&error) => Vec::new(),
        response => response?.rows,
    };
    let schema = rows.into_iter().flatten().filter_map(|value| match value {
        Value::Text(sql) => Some(sql),
        _ => None,
    });
    EmptyCopy::new(&Vec::from_iter(schema)).context("cannot copy the schema")
}

/// Checks the names in double quotes, for the same arguments as [`client::execute`]. Prints and returns the warnings.
///
/// # Errors
/// If the schema cannot be read, or the edition refuses a finding.
pub(crate) async fn scripts(
    client: &kube::Client,
    name: &Name,
    scripts: &[(String, String)],
    create: bool,
    edition: Edition,
) -> anyhow::Result<Vec<String>> {
    if !scripts.iter().any(|(_, sql)| quotes::needs_check(sql)) {
        return Ok(Vec::new());
    }
    let copy = empty_copy(client, name, create).await?;
    let findings = Vec::from_iter(scripts.iter().filter_map(|(origin, sql)| {
        let separator = if origin.is_empty() { "" } else { ", " };
        Some(format!("{origin}{separator}{}", copy.check(sql)?))
    }));
    if let Some(first) = findings.first().filter(|_| edition.has_strict_sql()) {
        bail!("{first}");
    }
    output::warnings(&findings);
    Ok(findings)
}
