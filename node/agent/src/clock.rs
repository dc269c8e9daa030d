//! The agent's clock.

use crate::pod::Now;
use k8s_openapi::jiff::Timestamp;
use std::time::Instant;

/// Measures monotonic time from the agent's start.
#[derive(Clone, Copy)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn now(self) -> Now {
        Now {
            mono: self.0.elapsed(),
            wall: Timestamp::now(),
        }
    }
}
