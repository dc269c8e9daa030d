//! The owner's copy of a replicated database. Its caller downloads the file, sends each [`Batch`] to the servers and renews the
//! read lease.
//!
//! A call runs in a session: a SQLite connection on a thread. Between calls, an application's connection is only a [`State`],
//! and sessions are shared. A session is [`Pinned`] to a connection only while it has a transaction, a setting or a temporary
//! object.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `handle` | Opening, calling and closing |
//! | `input`, `output` | Jobs and the writer lock; commits and results that wait for the servers |
//! | `session`, `runner`, `scripts`, `executor` | A session's thread; its jobs; scripts; single statements |
//! | `checkpoint`, `readers` | The size of the WAL; the readers that keep it from starting again |
//! | `reads` | The results that a transaction checks before it writes, if it has given up the lock |
//! | `event_table`, `events` | The virtual table `euston_events`; the events of transactions |
//! | `gate` | When a result may be released |
//! | `wal`, `file` | The pages of commits; preparing the file |
//! | `rules`, `text`, `counters` | Allowed pragmas and connection state; SQL keywords; `changes()` |

mod checkpoint;
mod counters;
mod event_table;
mod events;
mod executor;
mod file;
mod gate;
mod handle;
mod input;
mod output;
mod readers;
mod reads;
mod rules;
mod runner;
mod scripts;
mod session;
mod text;
mod wal;

#[doc(hidden)]
pub use events::{EventRow, Publisher, explain_missing_table};
pub use file::FILE;
pub use gate::{Batch, Cause};
pub use handle::{Replica, SessionPool};
pub use input::Pinned;
pub use text::End;
pub use wal::{Changes, Page, Wal};

use super::cpu::LOCK_TIMEOUT;
use super::{Counters, Rows, Value};
use crate::Error;
use std::fmt::Display;
use std::time::Duration;

/// What a call runs.
#[derive(Debug, Clone, PartialEq)]
pub enum Work {
    /// As for [`super::Connection::execute`].
    Sql(String, Vec<Value>),
    /// One transaction, in which the scripts' own transactions are savepoints. For a new connection only.
    Scripts(Vec<String>),
}

/// What an application's connection keeps between calls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The effects of its latest statements.
    pub counters: Counters,
    /// The rows that all its statements changed.
    pub total_changes: u64,
    /// `PRAGMA busy_timeout`.
    pub lock_timeout: Duration,
    /// Other pragmas and their values, which a new session sets again.
    pub settings: Vec<(String, String)>,
    /// Whether a transaction is open. It ends with its session.
    pub in_transaction: bool,
    /// Whether it has temporary objects or attached databases. They end with its session.
    pub has_temporary: bool,
}

impl Default for State {
    fn default() -> Self {
        Self {
            counters: Counters::default(),
            total_changes: 0,
            lock_timeout: LOCK_TIMEOUT,
            settings: Vec::new(),
            in_transaction: false,
            has_temporary: false,
        }
    }
}

/// The end of a call that SQLite completed or rejected.
pub struct Response<P = Pinned> {
    /// The result of its last statement, or the first error.
    pub result: Result<Rows, Error>,
    /// For the next call.
    pub state: State,
    /// The session for the next call, if it needs this one.
    pub session: Option<P>,
}

impl<P> Response<P> {
    /// Wraps its session.
    pub fn map_session<Q>(self, wrap: impl FnOnce(P) -> Q) -> Response<Q> {
        Response {
            result: self.result,
            state: self.state,
            session: self.session.map(wrap),
        }
    }
}

/// A call without a [`Response`]. Its session is closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// It had no effect, and may succeed in a new session on the current owner.
    Repeat,
    /// The error says if it may have had an effect.
    Failed(Error),
}

impl Failure {
    /// For a call whose outcome is unknown.
    pub fn uncertain(why: impl Display) -> Self {
        Self::Failed(Error::Connection(format!(
            "{why}; the changes may or may not have been committed"
        )))
    }
}
