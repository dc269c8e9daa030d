//! Log time, which dates history, deletions and events. No system clock changes its pace.
//!
//! Each server continues the latest tick in the log with its monotonic clock. One that has started requests a tick. If no other
//! server responds, it skips the outage by its system clock, and that gap does not count towards any age. The median of the
//! servers' system clocks relates log time to the calendar.

#[cfg(test)]
mod simulation;
mod timeline;

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use euston_data::Error;
use raft_store::{KeyRange, Store};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::decide::Transaction;
use crate::decide::clock::{self, Sample};
use crate::history::recording::micros;
use crate::history::survey::{self, Item};
use crate::log;
use crate::records::clock::{CLOCK, Clock};
pub(crate) use timeline::Timeline;

/// Earlier servers date changes by their system clocks.
const SINCE_FEATURE_LEVEL: u32 = 8;
/// Between comparisons with the system clock.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a server waits for a tick that it has requested.
const TICK_WAIT: Duration = Duration::from_millis(500);
const TICK_POLL: Duration = Duration::from_millis(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a call waits for the first tick.
const START_WAIT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Starting,
    /// The log has no record of its time.
    Off,
    /// With log time minus the time since boot.
    Running(i64),
}

/// One server's view of log time.
#[derive(Default)]
pub(crate) struct LogClock {
    state: watch::Sender<State>,
    /// The last result of [`LogClock::now`].
    used: AtomicU64,
}

fn system() -> u64 {
    micros(SystemTime::now())
}

fn since_boot() -> u64 {
    euston_platform::clock::since_boot().as_micros() as u64
}

/// For [`State::Running`], if the record's tick has just happened.
fn base(record: &Clock) -> i64 {
    record.now.wrapping_sub(since_boot()).cast_signed()
}

fn local(store: &Store) -> Result<Option<Clock>, Error> {
    log::read_local(store, |tx| clock::peek(tx))
}

impl LogClock {
    /// Uses the system clock, for a log without [`LogClock::run`].
    pub(crate) fn turn_off(&self) {
        self.state.send_replace(State::Off);
    }

    /// Forgets the time, because the next member may have another log.
    pub(crate) fn reset(&self) {
        self.state.send_replace(State::Starting);
        self.used.store(0, Ordering::Relaxed);
    }

    /// Follows and writes ticks.
    pub(crate) async fn run(&self, store: &Store, control: &Store) -> Infallible {
        loop {
            let Err(error) = self.follow(store, control).await;
            tracing::debug!(%error, "cannot record the time in the data log");
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow(&self, store: &Store, control: &Store) -> Result<Infallible, Error> {
        log::barrier(store).await?;
        loop {
            let ticks = store.watch(KeyRange::Key(CLOCK.into()), 0);
            let mut ticks = ticks.map_err(log::store_error)?;
            let is_running = matches!(*self.state.borrow(), State::Running(_));
            if is_running {
                self.tick(store).await?;
            } else if control.feature_level() >= SINCE_FEATURE_LEVEL || local(store)?.is_some() {
                self.state.send_replace(State::Running(start(store).await?));
                continue;
            } else {
                self.turn_off();
            }
            drop(timeout(INTERVAL, ticks.next()).await);
        }
    }

    /// Every tick is a lower bound for the log time, however late it arrives.
    fn sample(&self, record: &Clock) -> Option<Sample> {
        let mut sample = None;
        self.state.send_if_modified(|state| {
            if let State::Running(known) = state {
                *known = base(record).max(*known);
                sample = Some(Sample {
                    measured: since_boot().saturating_add_signed(*known),
                    system: system(),
                });
            }
            false
        });
        sample
    }

    /// Writes a tick if one is due.
    async fn tick(&self, store: &Store) -> Result<(), Error> {
        let members = Vec::from_iter(store.members().iter().map(|member| member.id));
        let (member, used) = (store.status().member_id, self.used.load(Ordering::Relaxed));
        let tick = |tx: &mut Transaction| {
            let mut record: Clock = tx.get(CLOCK.into())?.unwrap_or_default();
            let (before, sample) = (record.offset(), self.sample(&record));
            let is_due = sample.is_some_and(|one| record.tick(member, &members, one, used));
            Ok(is_due.then(|| {
                clock::store(tx, &record);
                before - record.offset()
            }))
        };
        if log::read_local(store, tick)?.is_some()
            && let Some(step) = log::update(store, tick).await?.filter(|step| *step != 0)
        {
            let seconds = step / 1_000_000;
            tracing::warn!(
                seconds,
                "the servers' clocks were changed; the dates of database history follow them"
            );
        }
        Ok(())
    }

    /// The record and the log time.
    async fn read(&self, store: &Store) -> Result<(Clock, u64), Error> {
        if *self.state.borrow() == State::Starting {
            log::barrier(store).await?;
        }
        let mut state = self.state.subscribe();
        loop {
            let is_off = *state.borrow_and_update() == State::Off;
            match local(store)? {
                Some(record) if let Some(sample) = self.sample(&record) => {
                    let now = record.read(sample);
                    return Ok((record, now));
                }
                _ if is_off => {
                    let now = system();
                    return Ok((Clock::after(now), now));
                }
                _ => {}
            }
            let changed = timeout(START_WAIT, state.changed()).await;
            drop(changed.map_err(|_| Error::Unavailable(log::NO_QUORUM.into()))?);
        }
    }

    /// The log time for a change.
    pub(crate) async fn now(&self, store: &Store) -> Result<u64, Error> {
        let (_, now) = self.read(store).await?;
        self.used.store(now, Ordering::Relaxed);
        Ok(now)
    }

    /// With any step that this server's system clock has just made.
    pub(crate) async fn timeline(&self, store: &Store) -> Result<Timeline, Error> {
        log::barrier(store).await?;
        // A lost tick changes nothing that the caller has requested.
        let ticked = Box::pin(self.tick(store)).await;
        ticked.map_err(|error| Error::Unavailable(error.to_string()))?;
        let (record, now) = self.read(store).await?;
        Ok(Timeline::new(&record, now))
    }

    /// Moves log time past a stored time in the future, which only a server that used its system clock can have written.
    pub(crate) async fn skip_past(&self, store: &Store, latest: u64) -> Result<(), Error> {
        log::update(store, |tx| {
            if let Some(mut record) = tx.get::<Clock>(CLOCK.into())?
                && let Some(sample) = self.sample(&record).filter(|one| one.measured < latest)
            {
                record.now = sample.measured;
                record.resume(system(), latest);
                clock::store(tx, &record);
            }
            Ok(())
        })
        .await
    }
}

/// Gets the log time from another server, or else resumes it. Returns the value for [`State::Running`].
async fn start(store: &Store) -> Result<i64, Error> {
    let is_alone = store.members().len() == 1;
    if !is_alone {
        log::update(store, |tx| {
            if let Some(mut record) = tx.get::<Clock>(CLOCK.into())? {
                record.is_requested = true;
                clock::store(tx, &record);
            }
            Ok(())
        })
        .await?;
        let deadline = Instant::now() + TICK_WAIT;
        while Instant::now() < deadline && local(store)?.is_some_and(|one| one.is_requested) {
            sleep(TICK_POLL).await;
        }
    }
    log::update(store, |tx| {
        let mut record = match tx.get::<Clock>(CLOCK.into())? {
            Some(record) if !is_alone && !record.is_requested => return Ok(base(&record)),
            Some(record) => record,
            None => Clock::after(Item::latest_time(&survey::items(tx, None)?)),
        };
        record.resume(system(), 0);
        clock::store(tx, &record);
        Ok(base(&record))
    })
    .await
}
