//! The cluster time of the simulation on this thread. Without one, it is the wall clock.

use std::cell::RefCell;
use std::sync::{Arc, Weak};
use std::time::Duration;

use euston_clock::Timeline;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock::FirstSeen;

thread_local! {
    static CURRENT: RefCell<Weak<Time>> = const { RefCell::new(Weak::new()) };
}

pub(super) struct Time {
    origin: Timestamp,
    began: Instant,
    timeline: Mutex<Timeline>,
    first_seen: Mutex<FirstSeen>,
}

impl Time {
    pub(super) fn start(origin: Timestamp) -> Arc<Self> {
        let time = Arc::new(Self {
            origin,
            began: Instant::now(),
            timeline: Mutex::new(Timeline::new(origin, Duration::ZERO)),
            first_seen: Mutex::default(),
        });
        CURRENT.set(Arc::downgrade(&time));
        time
    }

    pub(super) fn truth(&self) -> Timestamp {
        self.origin + self.began.elapsed()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.timeline.lock().now(self.began.elapsed())
    }

    /// Sets the clock of a single server, which the cluster time follows.
    pub(super) fn set_skew(&self, skew: SignedDuration) {
        let by = (self.truth() + skew).duration_since(self.now());
        self.timeline.lock().step(by, self.began.elapsed());
    }
}

fn current() -> Option<Arc<Time>> {
    CURRENT.with_borrow(Weak::upgrade)
}

pub(crate) fn now() -> Timestamp {
    current().map_or_else(euston_clock::now, |time| time.now())
}

pub(crate) fn known_age(stamp: Timestamp, now: Timestamp) -> Option<Duration> {
    let Some(time) = current() else {
        return euston_clock::known_age(stamp, now);
    };
    let now = now.min(time.now());
    time.timeline.lock().age(stamp, now)
}

pub(crate) fn with_first_seen<T>(act: impl FnOnce(&mut FirstSeen) -> T) -> T {
    match current() {
        Some(time) => act(&mut time.first_seen.lock()),
        None => act(&mut FirstSeen::new()),
    }
}
