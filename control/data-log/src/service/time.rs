//! The service's use of log time.

use std::ops::Range;
use std::time::SystemTime;

use euston_data::Error;
use raft_store::Store;
use tokio::runtime::Handle;

use super::Service;
use crate::catalog::Retention;
use crate::clock::Timeline;
use crate::decide::history::Change;
use crate::history::recording::{self, micros, time};
use crate::records::clock::Clock;

/// Log time in milliseconds.
pub struct LogTime {
    /// The present.
    pub now: u64,
    /// The spans that no server has measured, the oldest first.
    pub outages: Vec<Range<u64>>,
    /// Earlier times come from system clocks.
    pub measured_since: u64,
}

/// For the event dispatcher, which continues it with its monotonic clock.
pub async fn log_time(service: &Service) -> Result<LogTime, Error> {
    let timeline = service.timeline().await?;
    let outages = timeline
        .outages()
        .map(|span| span.start / 1000..span.end / 1000);
    Ok(LogTime {
        now: timeline.now / 1000,
        outages: outages.collect(),
        measured_since: timeline.measured_since() / 1000,
    })
}

impl Service {
    /// Runs the clock for each member that the supervisor starts, until the supervisor is dropped.
    pub(super) fn start_clock(&self) {
        let (clock, mut member) = (self.0.clock.clone(), self.0.member.clone());
        let (Some(control), Ok(runtime)) = (self.0.control.clone(), Handle::try_current()) else {
            return clock.turn_off();
        };
        runtime.spawn(async move {
            loop {
                let store = member.borrow_and_update().clone();
                let changed = match store {
                    Ok(store) => tokio::select! {
                        changed = member.changed() => changed,
                        never = Box::pin(clock.run(&store, &control)) => match never {},
                    },
                    Err(_) => member.changed().await,
                };
                clock.reset();
                if changed.is_err() {
                    return;
                }
            }
        });
    }

    pub(super) async fn change(
        &self,
        store: &Store,
        retention: Option<Retention>,
    ) -> Result<Change, Error> {
        let now = match retention {
            Some(_) => self.0.clock.now(store).await?,
            // Nothing is dated.
            None => 0,
        };
        Ok(recording::change(retention, now))
    }

    pub(super) async fn timeline(&self) -> Result<Timeline, Error> {
        match self.store_if_created().await? {
            Some(store) => Box::pin(self.0.clock.timeline(&store)).await,
            None => Ok(Timeline::new(&Clock::default(), micros(SystemTime::now()))),
        }
    }

    /// The date by the median of the servers' clocks, to which the times of history refer.
    pub async fn now(&self) -> Result<SystemTime, Error> {
        let timeline = self.timeline().await?;
        Ok(time(timeline.date(timeline.now)))
    }
}
