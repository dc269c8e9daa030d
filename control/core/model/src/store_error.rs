//! The API's form of the store's errors. The orphan rule requires it in this crate.

use raft_store::Error;

use crate::error::ApiError;

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::Compacted { .. } => Self::expired(
                "The provided resource version is too old: the store has compacted it away.",
            ),
            Error::FutureRevision { requested, current } => {
                Self::version_too_large(requested, current)
            }
            Error::TooLarge { max, .. } | Error::TooManySteps { max, .. } => Self::too_large(max),
            Error::Overloaded { .. } => {
                Self::too_many_requests(format!("the store has too many writes waiting: {error}"))
            }
            Error::NoSpace => Self::insufficient_storage(
                "the store exceeded its quota and rejects writes: delete objects or raise --quota-backend-bytes, then run `euston member alarm disarm`",
            ),
            Error::DiskFull { .. } => Self::insufficient_storage(error.to_string()),
            other => Self::unavailable(format!("the store cannot serve this request: {other}")),
        }
    }
}
