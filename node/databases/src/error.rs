//! The errors of all database clients.

use std::io;

/// A failed call. Messages never include the connection string, which may hold a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The connection string is malformed or has an unsupported option.
    #[error("invalid address: {0}")]
    Address(String),
    /// The caller may not connect to this `scheme://host:port`.
    #[error("address {0} is not permitted: add it to allowed_outbound_hosts")]
    Denied(String),
    /// No connection of the pool became free in time.
    #[error("too many database connections are open")]
    TooManyConnections,
    /// The connection could not be opened, or is closed.
    #[error("{0}")]
    Connection(String),
    /// A parameter is invalid. The statement was not run.
    #[error("{0}")]
    Parameter(String),
    /// The database rejected the statement or command.
    #[error("{0}")]
    Query(String),
    /// PostgreSQL rejected the statement.
    #[error("{}", .0.text)]
    Server(Box<ServerError>),
    /// A value in the result cannot be represented.
    #[error("{0}")]
    Conversion(String),
    /// The call needs more memory than the caller has.
    #[error("{0}")]
    Memory(String),
    /// The SQLite database or its disk is full.
    #[error("database or disk is full")]
    Full,
}

/// The fields of a PostgreSQL error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerError {
    /// The whole error as one message.
    pub text: String,
    /// `ERROR`, `FATAL` or `PANIC`.
    pub severity: String,
    /// The SQLSTATE.
    pub code: String,
    /// The primary message.
    pub message: String,
    /// The secondary message.
    pub detail: Option<String>,
    /// Other fields by name, such as `constraint` and `table`.
    pub extras: Vec<(String, String)>,
}

impl Error {
    pub(crate) fn protocol(cause: impl std::fmt::Display) -> Self {
        Self::Connection(format!("invalid response from the server: {cause}"))
    }

    pub(crate) fn check_parameter_count(expected: usize, given: usize) -> Result<(), Self> {
        if expected == given {
            return Ok(());
        }
        Err(Self::Query(format!(
            "the statement takes {expected} parameters, but {given} were given"
        )))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Connection(error.to_string())
    }
}
