//! Failures of calls to the data log.

/// Why a call failed. After every error but [`Error::Unknown`], this attempt has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token is not that of the current owner.
    #[error("the database has another owner, or was replaced or deleted")]
    Fenced,
    /// A size limit, a quota or a server's disk does not allow the growth.
    #[error("{0}")]
    Full(String),
    /// The container, object, upload or database does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The caller may not use this database.
    #[error("{0}")]
    Forbidden(String),
    /// The call is invalid, or the database's state rules it out. A retry would fail too.
    #[error("{0}")]
    Invalid(String),
    /// The cluster does not offer replicated data yet, because an upgrade is unfinished.
    #[error("{0}")]
    Disabled(String),
    /// There is no quorum, or the server is overloaded or cannot be reached. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The call may or may not take effect.
    #[error("{0}")]
    Unknown(String),
}

impl Error {
    /// Whether the same call should be sent again, possibly to another server.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Unknown(_))
    }

    /// The HTTP status, which also identifies the variant in a [`crate::log::Response`].
    pub fn code(&self) -> u16 {
        match self {
            Self::Fenced => 409,
            Self::Full(_) => 507,
            Self::NotFound(_) => 404,
            Self::Forbidden(_) => 403,
            Self::Invalid(_) => 422,
            Self::Disabled(_) => 501,
            Self::Unavailable(_) => 503,
            Self::Unknown(_) => 504,
        }
    }

    /// The inverse of [`Error::code`].
    pub fn from_code(code: u32, message: String) -> Self {
        match code {
            409 => Self::Fenced,
            507 => Self::Full(message),
            404 => Self::NotFound(message),
            403 => Self::Forbidden(message),
            422 => Self::Invalid(message),
            501 => Self::Disabled(message),
            503 => Self::Unavailable(message),
            _ => Self::Unknown(message),
        }
    }
}
