//! What SQL may do in a replica, beyond `policy`, and which state it leaves in its connection.

use super::events;
use crate::sqlite::script::is_any;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization, TransactionOperation};

/// More settings, or longer ones, are not carried to another session.
const SETTINGS_MAX: usize = 64;
const SETTING_BYTES_MAX: usize = 256;
/// The argument of these pragmas is no setting of the connection.
const STATELESS_PRAGMAS: [&str; 17] = [
    "application_id",
    "busy_timeout",
    "foreign_key_check",
    "foreign_key_list",
    "incremental_vacuum",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "journal_mode",
    "locking_mode",
    "optimize",
    "quick_check",
    "table_info",
    "table_list",
    "table_xinfo",
    "user_version",
];

/// A statement that has no effect in SQLite here, and that the session performs in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deferred {
    Begin,
    Commit,
    Rollback,
    /// `CREATE TABLE euston_events`, which the session only checks.
    CreateEvents,
    ForeignKeys(bool),
    AutoVacuum(bool),
    PageSize(usize),
}

/// The state of a session's authorizer.
#[derive(Default)]
pub(super) struct Rules {
    /// The session itself issues the statement.
    pub(super) is_trusted: bool,
    /// A statement runs, so further ones come from SQLite.
    pub(super) is_running: bool,
    /// Scripts run inside one transaction of the session.
    pub(super) is_in_scripts: bool,
    pub(super) deferred: Option<Deferred>,
    /// Why the last statement was denied.
    pub(super) denial: Option<String>,
    /// Pragmas and their values, in the order in which they were set.
    pub(super) settings: Vec<(String, String)>,
    /// `PRAGMA query_only` has been set, to any value.
    pub(super) may_be_query_only: bool,
    pub(super) has_temporary: bool,
    /// It has a setting that ends with the next transaction.
    pub(super) has_transient: bool,
}

impl Rules {
    /// Decides on an action before `policy` does. `None` leaves it to that.
    pub(super) fn decide(&mut self, action: AuthAction<'_>) -> Option<Authorization> {
        match action {
            _ if self.is_trusted => Some(Authorization::Allow),
            // SQLite would refuse `DROP TABLE IF EXISTS`.
            AuthAction::DropVtable {
                module_name: events::TABLE,
                ..
            } => Some(Authorization::Ignore),
            AuthAction::Transaction { operation } if self.is_in_scripts => {
                self.deferred = Some(match operation {
                    TransactionOperation::Begin => Deferred::Begin,
                    TransactionOperation::Rollback => Deferred::Rollback,
                    _ => Deferred::Commit,
                });
                Some(Authorization::Ignore)
            }
            AuthAction::Pragma {
                pragma_name,
                pragma_value,
            } => self.decide_pragma(&pragma_name.to_ascii_lowercase(), pragma_value),
            _ => None,
        }
    }

    fn decide_pragma(&mut self, name: &str, value: Option<&str>) -> Option<Authorization> {
        let why = match (name, value) {
            ("journal_mode", Some(mode)) if !is_any(mode, &["wal"]) => "it always uses a WAL",
            ("locking_mode", Some(mode)) if !is_any(mode, &["normal"]) => "its locks are shared",
            ("wal_checkpoint", _) | ("wal_autocheckpoint", Some(_)) => "checkpoints are automatic",
            ("max_page_count", Some(_)) => "its Database and the ResourceQuota limit its size",
            // Every level is met: the servers sync each commit.
            ("synchronous", Some(_)) => return Some(Authorization::Ignore),
            // As with `SQLITE_TEMP_STORE=0`, temporary data is in memory until it exceeds the cache.
            ("temp_store", Some(_)) => return Some(Authorization::Ignore),
            ("query_only", Some(_)) => {
                self.may_be_query_only = true;
                return None;
            }
            ("foreign_keys", Some(value)) if self.is_in_scripts => {
                let is_number = value.parse::<u32>().is_ok_and(|number| number != 0);
                let is_on = is_number || is_any(value, &["on", "yes", "true"]);
                self.deferred = Some(Deferred::ForeignKeys(is_on));
                return Some(Authorization::Ignore);
            }
            _ => return None,
        };
        self.denial = Some(format!(
            "PRAGMA {name} cannot be used on a replicated database: {why}"
        ));
        Some(Authorization::Deny)
    }

    /// Notes the effect of an allowed action on the connection.
    pub(super) fn record(&mut self, context: &AuthContext<'_>) {
        match context.action {
            // Creating a temporary object inserts into the schema of `temp`.
            AuthAction::Insert { .. } => {
                self.has_temporary |= context.database_name == Some("temp")
            }
            AuthAction::CreateTable { table_name } if is_any(table_name, &[events::TABLE]) => {
                self.deferred = Some(Deferred::CreateEvents)
            }
            // `VACUUM` attaches a database while it runs.
            AuthAction::Attach { .. } => self.has_temporary |= !self.is_running,
            AuthAction::Pragma {
                pragma_name,
                pragma_value: Some(value),
            } => match &*pragma_name.to_ascii_lowercase() {
                // SQLite ignores it inside a transaction, so the session reads the effective value.
                "foreign_keys" => {}
                "defer_foreign_keys" => self.has_transient = true,
                name if STATELESS_PRAGMAS.contains(&name) => {}
                _ if context
                    .database_name
                    .is_some_and(|of| !is_any(of, &["main"])) =>
                {
                    self.has_temporary = true;
                }
                "page_size" => self.deferred = value.parse().ok().map(Deferred::PageSize),
                name @ "auto_vacuum" => {
                    let is_on = is_any(value, &["1", "2", "full", "incremental"]);
                    self.deferred = Some(Deferred::AutoVacuum(is_on));
                    self.set(name, Some(value));
                }
                name => self.set(name, Some(value)),
            },
            _ => {}
        }
    }

    /// `None` is the default value.
    pub(super) fn set(&mut self, name: &str, value: Option<&str>) {
        self.settings.retain(|(known, _)| known != name);
        let Some(value) = value else { return };
        if self.settings.len() < SETTINGS_MAX && name.len() + value.len() <= SETTING_BYTES_MAX {
            self.settings.push((name.to_owned(), value.to_owned()));
        } else {
            self.has_temporary = true;
        }
    }

    /// Whether the session differs from a new one.
    pub(super) fn has_state(&self) -> bool {
        self.has_temporary || self.has_transient || !self.settings.is_empty()
    }
}
