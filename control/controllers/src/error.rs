//! Why a reconcile (or the whole run) failed.

use std::time::Duration;

use euston_api::selector::SelectorError;
use euston_client::{Next, errors};

/// A failed reconcile. It is retried with back-off, so it is mostly read in logs.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An API request failed.
    #[error("cannot {attempt}: {source}")]
    Api {
        /// What was attempted, on which object.
        attempt: String,
        /// The client error.
        #[source]
        source: Box<kube::Error>,
    },
    /// An object's selector cannot be read.
    #[error("the selector of {object} cannot be used: {source}")]
    Selector {
        /// Kind and name.
        object: String,
        /// What is wrong with it.
        #[source]
        source: SelectorError,
    },
    /// The options are invalid.
    #[error("the controllers' options are wrong: {0}")]
    Options(String),
    /// A precondition does not hold yet. The reconcile is retried.
    #[error("{0}")]
    NotYet(String),
}

impl Error {
    /// The client error, if an API request failed.
    pub(crate) fn api(&self) -> Option<&kube::Error> {
        match self {
            Self::Api { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// The retry delay after a conflict. Normally the watch delivers the newer object and requeues it
/// sooner.
const CONFLICT_RETRY: Duration = Duration::from_millis(100);

/// Turns a conflict into a retry. It only means that the plan used a stale copy.
pub(crate) fn unless_conflict(result: Result<Next, Error>) -> Result<Next, Error> {
    match result {
        Err(error) if error.api().is_some_and(errors::is_conflict) => {
            tracing::debug!(%error, "the cached object was stale; reconciling again");
            Ok(Next::After(CONFLICT_RETRY))
        }
        result => result,
    }
}

/// Maps NotFound and Conflict to `None`. The object was deleted or replaced, and its watch event
/// triggers another reconcile.
pub(crate) fn unless_gone<T>(result: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match result {
        Ok(done) => Ok(Some(done)),
        Err(error) if errors::is_not_found(&error) || errors::is_conflict(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The server's error message, if it sent one.
pub(crate) fn explain(error: &kube::Error) -> String {
    errors::status(error).map_or_else(|| error.to_string(), |status| status.message.clone())
}

/// Names the attempt in a failed API call.
pub(crate) trait Attempt<T> {
    fn attempting(self, attempt: impl FnOnce() -> String) -> Result<T, Error>;
}

impl<T> Attempt<T> for Result<T, kube::Error> {
    fn attempting(self, attempt: impl FnOnce() -> String) -> Result<T, Error> {
        self.map_err(|source| Error::Api {
            attempt: attempt(),
            source: Box::new(source),
        })
    }
}
