//! The events of transactions, from their insert into `euston_events` until the servers have them. Pure.

use crate::Error;
use crate::sqlite::Value;
use crate::sqlite::script::{is_any, tokens};

pub(super) const TABLE: &str = "euston_events";
const COLUMNS: [&str; 6] = ["id", "type", "data", "source", "broker", "attributes"];
pub(super) const TRANSACTION_BYTES_MAX: usize = 256 << 10;
/// With more unsent bytes, writers wait for the servers.
const UNSENT_BYTES_MAX: usize = 256 << 10;
pub(super) const TOO_LARGE: &str = "the events of one transaction may have at most 256 KiB";

/// An inserted row: `id`, `type`, `data`, `source`, `broker` and `attributes`.
pub type EventRow = [Value; COLUMNS.len()];

/// Makes events of one caller's rows.
pub trait Publisher: Send + Sync {
    /// The bytes that a row adds to its batch.
    ///
    /// # Errors
    /// If the row is invalid, or the caller may not publish it.
    fn encode(&self, row: EventRow) -> Result<Vec<u8>, Error>;
}

/// The events of one session.
#[derive(Default)]
pub(super) struct Buffer {
    /// Of the open transaction.
    pub(super) open: Vec<u8>,
    /// The length of `open` at each level of savepoints.
    marks: Vec<usize>,
    /// Committed in SQLite by the current statement.
    pub(super) committed: Vec<u8>,
}

impl Buffer {
    /// SQLite reports no savepoint from before the first insert, except for the innermost one.
    pub(super) fn savepoint(&mut self, level: usize) {
        self.marks.resize(level, 0);
        self.marks.push(self.open.len());
    }

    /// `None` is the start of the transaction.
    pub(super) fn roll_back_to(&mut self, level: Option<usize>) {
        let mark = level.and_then(|level| self.marks.get(level));
        self.open.truncate(mark.copied().unwrap_or(0));
    }

    pub(super) fn end(&mut self, is_commit: bool) {
        let mut events = std::mem::take(&mut self.open);
        self.marks.clear();
        if is_commit {
            self.committed.append(&mut events);
        }
    }
}

/// The events of a replica's commits that are not durable.
#[derive(Default)]
pub(super) struct Outgoing {
    /// For the next batch.
    pub(super) unsent: Vec<u8>,
    /// Of the current batch.
    pub(super) sending: Vec<u8>,
    /// The bytes that the servers accept; `None` if they cannot store events.
    pub(super) room: Option<u64>,
}

impl Outgoing {
    pub(super) fn is_congested(&self) -> bool {
        self.unsent.len() > UNSENT_BYTES_MAX
    }

    /// Checks that the open transaction may commit this many bytes.
    pub(super) fn admit(&self, bytes: usize) -> Result<(), Error> {
        let why = match self.room {
            None => "transactions cannot publish until every server is upgraded",
            _ if bytes > TRANSACTION_BYTES_MAX => TOO_LARGE,
            _ if self.is_congested() => "the servers have not stored the earlier events yet",
            Some(room) if (self.unsent.len() + self.sending.len() + bytes) as u64 > room => {
                "too many events of the namespace wait for a Broker, or its quota events.euston.dev/bytes is used up; see `euston status`"
            }
            Some(_) => return Ok(()),
        };
        Err(Error::Query(why.into()))
    }
}

/// Adds `why` to SQLite's error if that is about a missing `euston_events`.
pub fn explain_missing_table(mut error: Error, why: &str) -> Error {
    if let Error::Query(message) = &mut error
        && let Some((_, name)) = message.split_once("no such table: ")
        && tokens(name.trim_start_matches("main.")).next() == Some(TABLE)
    {
        *message = format!("{message}; {why}");
    }
    error
}

/// Whether a `CREATE TABLE` has `type` and otherwise only columns of the virtual table, as that of an ORM's model of it.
pub(super) fn has_event_columns(sql: &str) -> bool {
    let (mut depth, mut previous, mut names) = (0, "", Vec::new());
    for token in tokens(sql) {
        let is_constraint = is_any(
            token,
            &["constraint", "primary", "unique", "check", "foreign"],
        );
        if depth == 1 && matches!(previous, "(" | ",") && !is_constraint {
            names.push(token.trim_matches(['"', '\'', '`', '[', ']']));
        }
        depth += i64::from(token == "(") - i64::from(token == ")");
        previous = token;
    }
    is_any("type", &names) && names.iter().all(|name| is_any(name, &COLUMNS))
}
