//! MySQL and MariaDB. Framing, packets, values and authentication plugins come from `mysql_common`, the
//! protocol crate of `mysql_async`. That client can only open host sockets, so this module sends the commands.

mod address;
mod login;
mod packets;
mod session;
mod values;

pub(crate) use address::Address;
pub(crate) use session::Session;

use crate::pool::Lease;
use crate::value::row_size;
use crate::{Charge, Error, Rows, Value};

/// A pooled connection. Dropping it rolls back an open transaction.
pub struct Connection(pub(crate) Lease<Session>);

impl Connection {
    /// Runs a statement and returns its first result set, which is empty if it has none.
    ///
    /// # Errors
    /// [`Error::Connection`] and [`Error::Memory`] close the connection; after others it stays usable.
    pub async fn query(&self, sql: String, parameters: Vec<Value>) -> Result<Rows, Error> {
        let (bytes, charge) = (
            sql.len() + row_size(&parameters),
            Charge::for_result(&self.0.limits),
        );
        self.0
            .call(bytes, |session| {
                Box::pin(session.query(sql, parameters, charge))
            })
            .await
    }
}
