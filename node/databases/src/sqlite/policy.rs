//! What SQL may do: nothing that names a file or affects the process.

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, ffi};
use std::time::Duration;

/// Bytes of one string, blob or row.
const VALUE_BYTES_MAX: i32 = 32 << 20;
/// These set process-wide state, or start threads that no limit counts.
const DENIED_PRAGMAS: [&str; 5] = [
    "data_store_directory",
    "hard_heap_limit",
    "soft_heap_limit",
    "temp_store_directory",
    "threads",
];
/// These load native code or accept a pointer to it.
const DENIED_FUNCTIONS: [&str; 2] = ["fts3_tokenizer", "load_extension"];

pub(super) fn configure(connection: &Connection) -> rusqlite::Result<()> {
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
    connection.execute_batch("PRAGMA temp_store = MEMORY; PRAGMA cell_size_check = ON")
}

/// Decides on one action of a statement. `PRAGMA busy_timeout` is applied to `lock_timeout` instead,
/// because SQLite's own wait cannot be interrupted.
pub(super) fn authorize(action: AuthAction<'_>, lock_timeout: &mut Duration) -> Authorization {
    let is_any =
        |name: &str, names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    let allowed = match action {
        // `VACUUM` attaches "", a temporary database; `VACUUM INTO` attaches its target.
        AuthAction::Attach { filename } => matches!(filename, "" | ":memory:"),
        // The file name is an expression.
        AuthAction::Unknown { code, .. } => code != ffi::SQLITE_ATTACH,
        AuthAction::Function { function_name } => !is_any(function_name, &DENIED_FUNCTIONS),
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } => match (&*pragma_name.to_ascii_lowercase(), pragma_value) {
            ("busy_timeout", Some(millis)) => {
                let Ok(millis) = millis.parse() else {
                    return Authorization::Deny;
                };
                *lock_timeout = Duration::from_millis(millis);
                return Authorization::Ignore;
            }
            ("temp_store", Some(store)) => is_any(store, &["memory", "2"]),
            (name, _) => !DENIED_PRAGMAS.contains(&name),
        },
        _ => true,
    };
    if allowed {
        Authorization::Allow
    } else {
        Authorization::Deny
    }
}
