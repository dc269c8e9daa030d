//! PostgreSQL, through `tokio-postgres`.

mod address;
pub(crate) mod decode;
mod encode;
mod meter;
mod session;
mod tls;

pub(crate) use address::Address;
pub(crate) use session::Session;
pub use tls::Roots;

use crate::pool::Lease;
use crate::value::row_size;
use crate::{Error, Rows, Value};

/// A pooled connection. Dropping it rolls back an open transaction and cancels a running statement.
pub struct Connection(pub(crate) Lease<Session>);

impl Connection {
    /// Runs a statement and returns its rows.
    ///
    /// # Errors
    /// [`Error::Connection`] and [`Error::Memory`] close the connection; after others it stays usable.
    pub async fn query(&self, sql: String, parameters: Vec<Value>) -> Result<Rows, Error> {
        Ok(self.run(sql, parameters, true).await?.0)
    }

    /// Runs a statement and returns the number of affected rows.
    ///
    /// # Errors
    /// As [`Connection::query`].
    pub async fn execute(&self, sql: String, parameters: Vec<Value>) -> Result<u64, Error> {
        Ok(self.run(sql, parameters, false).await?.1)
    }

    async fn run(
        &self,
        sql: String,
        parameters: Vec<Value>,
        keep_rows: bool,
    ) -> Result<(Rows, u64), Error> {
        let (bytes, limits) = (sql.len() + row_size(&parameters), self.0.limits.clone());
        self.0
            .call(bytes, |session| {
                Box::pin(session.run(sql, parameters, keep_rows, limits))
            })
            .await
    }
}

/// The message of a client error with its cause, which its `Display` omits.
fn describe(error: &tokio_postgres::Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
