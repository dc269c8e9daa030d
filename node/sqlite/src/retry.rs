//! Calls to the servers, repeated after transient errors.

use crate::config::Config;
use euston_data::log::{Call, Reply};
use euston_data::{DataLog, Error, Name};
use euston_databases::sqlite::replica::Cause;
use euston_retry::Backoff;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const BACKOFF: Backoff = Backoff::exact(Duration::from_millis(10), Duration::from_millis(200));

/// The servers, for one database.
#[derive(Clone)]
pub(crate) struct Servers {
    log: Arc<dyn DataLog>,
    pub(crate) name: Name,
    pub(crate) timeout: Duration,
}

/// The last error of a call.
#[derive(Debug)]
pub(crate) struct Failed {
    error: Error,
    /// Whether an attempt may have taken effect.
    pub(crate) is_uncertain: bool,
}

impl Servers {
    pub(crate) fn new(config: &Config, name: Name) -> Self {
        Self {
            log: config.log.clone(),
            name,
            timeout: config.retry_timeout,
        }
    }

    pub(crate) async fn call(&self, call: Call) -> Result<Reply, Failed> {
        self.call_within(self.timeout, call).await
    }

    pub(crate) async fn call_within(&self, limit: Duration, call: Call) -> Result<Reply, Failed> {
        let deadline = Instant::now() + limit;
        let (mut backoff, mut is_uncertain) = (BACKOFF, false);
        loop {
            let attempt = timeout_at(deadline, self.log.call(&self.name, call.clone())).await;
            let error = match attempt {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) => error,
                Err(_) => Error::Unknown(format!("no response within {limit:?}")),
            };
            is_uncertain |= matches!(error, Error::Unknown(_));
            let pause = backoff.next_delay();
            if !error.is_transient() || Instant::now() + pause >= deadline {
                return Err(Failed {
                    error,
                    is_uncertain,
                });
            }
            sleep(pause).await;
        }
    }
}

impl Failed {
    pub(crate) fn cause(&self) -> Cause {
        match &self.error {
            Error::Fenced => Cause::Moved,
            Error::Full(_) => Cause::Full,
            error if error.is_transient() => Cause::Failed(format!(
                "the database is unavailable, because the servers have no quorum or cannot be reached: {error}"
            )),
            error => Cause::Failed(format!("the database is unavailable: {error}")),
        }
    }
}

impl From<Failed> for Cause {
    fn from(failed: Failed) -> Self {
        failed.cause()
    }
}
