//! Redis commands and subscriptions, on the command encoder and RESP codec of the `redis` crate.

mod session;
mod subscription;

pub(crate) use session::Session;
pub use subscription::{Message, Subscription};

use crate::pool::Lease;
use crate::url::{ServerUrl, unsupported_option};
use crate::{Charge, Error};
use session::{Effect, pack};

/// A successful reply. RESP3 types are converted to their RESP2 form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Nil,
    /// A simple string, such as `OK`.
    Status(String),
    /// An integer.
    Int(i64),
    /// A bulk string.
    Bytes(Vec<u8>),
    /// An array.
    Array(Vec<Reply>),
}

/// A pooled connection. It is not reused if a command changed its state or a transaction is open.
pub struct Connection(pub(crate) Lease<Session>);

impl Connection {
    /// Sends a command, given as its name and arguments.
    ///
    /// # Errors
    /// [`Error::Query`] for an error reply. [`Error::Connection`] and [`Error::Memory`] close the connection.
    pub async fn command(&self, words: &[&[u8]]) -> Result<Reply, Error> {
        let effect = Effect::of(
            words
                .first()
                .ok_or_else(|| Error::Parameter("the command is empty".into()))?,
        );
        let (request, charge) = (pack(words), Charge::for_result(&self.0.limits));
        self.0
            .call(request.len() + size_of_val(words), |session| {
                Box::pin(session.call(request, effect, charge))
            })
            .await
    }
}

/// Validates a URL without connecting.
///
/// # Errors
/// [`Error::Address`].
pub fn check_address(address: &str) -> Result<(), Error> {
    parse_address(address).map(drop)
}

pub(crate) fn parse_address(address: &str) -> Result<ServerUrl, Error> {
    let url = ServerUrl::parse(address, &["redis", "rediss"], 6379)?;
    if !url.database.is_empty() && url.database.parse::<u32>().is_err() {
        return Err(Error::Address("the path must be a database number".into()));
    }
    for (name, value) in &url.options {
        if !matches!((&**name, &**value), ("protocol", "2" | "resp2")) {
            return Err(unsupported_option(name));
        }
    }
    Ok(url)
}
