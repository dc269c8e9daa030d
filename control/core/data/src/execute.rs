//! SQL that a server forwards to a node, which runs it on the database's owner. The messages are JSON.

use serde::{Deserialize, Serialize};

use crate::Name;

/// The node's route, which only servers may call, with `POST`.
pub const ROUTE: &str = "/databases/{namespace}/{name}/execute";
/// The largest request, and the largest response.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// The message of a node that stops or reloads. The request had no effect, and may be sent again.
#[doc(hidden)]
pub const STOPPING: &str = "the node is stopping";

/// The path of [`ROUTE`] for a database.
pub fn path(name: &Name) -> String {
    format!("/databases/{name}/execute")
}

/// Scripts that run in order on one connection, as one transaction: if a statement fails, none has an effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// Each may have several statements.
    pub scripts: Vec<String>,
}

/// The result of the last statement. A failure is instead a status of 400 or above, with a message in plain text; 422 if
/// SQLite rejected a statement. The message for one statement begins with `script N, line L: `, both counted from 1.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Response {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The rows.
    pub rows: Vec<Vec<Value>>,
    /// The rows that the last insert, update or delete changed.
    pub changes: u64,
}

/// A SQLite value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    /// `NULL`, and an infinite real, which JSON cannot represent.
    Null,
    /// `INTEGER`.
    Integer(i64),
    /// `REAL`.
    Real(f64),
    /// `TEXT`.
    Text(String),
    /// `BLOB`.
    Blob {
        /// Its bytes in hexadecimal.
        hex: String,
    },
}
