//! A SQLite database that is not a file of the caller's, such as a replicated one.

use super::{Counters, Rows, Value, database};
use crate::{Charge, Error, Limits};
use futures::future::BoxFuture;
use std::sync::Arc;

/// A database.
pub trait Service: Send + Sync {
    /// A new connection. If the database is not available, its calls fail.
    fn connect(&self, limits: Arc<dyn Limits>) -> Box<dyn ServiceConnection>;
}

/// The implementation of a [`super::Connection`] to a [`Service`].
pub trait ServiceConnection: Send + Sync {
    /// See [`super::Connection::execute`].
    fn execute(&self, sql: String, parameters: Vec<Value>) -> BoxFuture<'_, Result<Rows, Error>>;

    /// See [`super::Connection::counters`].
    fn counters(&self) -> Counters;
}

impl Rows {
    /// A result that was produced elsewhere.
    ///
    /// # Errors
    /// [`Error::Memory`] if it exceeds `limits`.
    pub fn charged(
        columns: Vec<String>,
        rows: Vec<Vec<Value>>,
        limits: &Arc<dyn Limits>,
    ) -> Result<Self, Error> {
        let values = rows.iter().flatten();
        let values = values.map(|value| database::size(value.into()));
        let names = columns.iter().map(|name| size_of::<String>() + name.len());
        let bytes = size_of_val(&rows[..]) + values.chain(names).sum::<usize>();
        Ok(Self {
            columns,
            rows,
            charge: Charge::of(limits, bytes)?,
        })
    }
}
