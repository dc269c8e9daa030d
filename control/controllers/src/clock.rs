//! The clock used for planning.

use jiff::Timestamp;

/// The system clock, or in simulations a clock that follows tokio's paused time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    #[cfg(test)]
    simulated: Option<(Timestamp, tokio::time::Instant)>,
}

impl Clock {
    pub(crate) fn now(self) -> Timestamp {
        #[cfg(test)]
        if let Some((origin, since)) = self.simulated {
            return origin + since.elapsed();
        }
        Timestamp::now()
    }

    /// A clock that reads `origin.0` at the instant `origin.1` and advances with tokio's time.
    #[cfg(test)]
    pub(crate) fn simulated(origin: (Timestamp, tokio::time::Instant)) -> Self {
        Self {
            simulated: Some(origin),
        }
    }
}
