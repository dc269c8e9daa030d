//! The SQL that keeps the records of migrations.

use super::folder::Migration;
use super::plan::{Record, State};

pub(super) const TABLE: &str = "_euston_migrations";
/// Apart from [`TABLE`], because released clients insert into that without naming its columns.
pub(super) const SQUASHES: &str = "_euston_squashes";
pub(super) const VIOLATION: &str =
    "FOREIGN KEY constraint failed: it leaves rows without their parent in ";
pub(super) const CONFLICT: &str = "another client has changed the applied migrations";

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The fields of each [`Record`], in the order of their insertion.
pub(super) fn read(has_squashes: bool) -> String {
    let is_squashed = match has_squashes {
        true => format!("name IN (SELECT name FROM {SQUASHES})"),
        false => "0".to_owned(),
    };
    format!("SELECT name, checksum, applied_at, {is_squashed} FROM {TABLE} ORDER BY rowid")
}

/// Fails with [`CONFLICT`] unless the table has that many `records`. With `None`, it must not exist.
pub(super) fn guard(records: Option<usize>) -> String {
    let (rows, count) = match records {
        Some(count) => (TABLE.to_owned(), count),
        None => (format!("sqlite_schema WHERE name = '{TABLE}'"), 0),
    };
    format!(
        "CREATE TEMP TABLE _euston_guard (total CONSTRAINT [{CONFLICT}] CHECK (total = {count}));
         INSERT INTO _euston_guard SELECT count(*) FROM {rows}"
    )
}

pub(super) fn record(file: &Migration) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {TABLE} (name TEXT PRIMARY KEY, checksum TEXT NOT NULL, applied_at TEXT NOT NULL);
         INSERT INTO {TABLE} VALUES ({}, '{}', strftime('%Y-%m-%dT%H:%M:%SZ'))",
        quoted(&file.name),
        file.checksum
    )
}

/// Makes the file an applied one; `None` if there is nothing to change.
pub(super) fn mark(file: &Migration, state: State<'_>) -> Option<String> {
    match state {
        State::Applied(_) | State::Empty => None,
        State::Pending => Some(record(file)),
        State::Changed(record) | State::Renamed(record) => Some(format!(
            "UPDATE {TABLE} SET name = {}, checksum = '{}' WHERE name = {}",
            quoted(&file.name),
            file.checksum,
            quoted(&record.name)
        )),
    }
}

/// The record stays in [`TABLE`], so that a checkout from before the squash does not run its file again.
pub(super) fn squash(record: &Record, into: &Migration) -> String {
    let (old, new) = (quoted(&record.name), quoted(&into.name));
    format!(
        "CREATE TABLE IF NOT EXISTS {SQUASHES} (name TEXT NOT NULL PRIMARY KEY, replaced_by TEXT NOT NULL);
         DELETE FROM {SQUASHES} WHERE name = {new};
         REPLACE INTO {SQUASHES} VALUES ({old}, {new})"
    )
}

/// Fails with [`VIOLATION`] if more than `allowed` rows violate a foreign key.
pub(super) fn check_foreign_keys(allowed: i64) -> String {
    format!(
        "CREATE TEMP TABLE _euston_check (total, tables);
         CREATE TEMP TRIGGER _euston_check BEFORE INSERT ON _euston_check WHEN new.total > {allowed}
         BEGIN SELECT RAISE(ABORT, '{VIOLATION}' || new.tables); END;
         INSERT INTO _euston_check SELECT count(*), group_concat(DISTINCT \"table\") FROM pragma_foreign_key_check"
    )
}
