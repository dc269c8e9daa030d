//! This process's timeline. Like the wall clock that it replaces, it is global.

use std::time::Duration;

use euston_platform::clock::since_boot;
use euston_platform::machine::boot_id;
use jiff::{SignedDuration, Timestamp};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::agreement::{Reading, Vote, agree};
use crate::timeline::Timeline;

static TIMELINE: RwLock<Option<Timeline>> = RwLock::new(None);

/// What a server keeps across restarts.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Saved {
    boot_id: String,
    uptime: Duration,
    timeline: Timeline,
}

/// From now on, only [`synchronize`] moves the time.
pub fn start(saved: Option<Saved>) {
    let (wall, uptime) = (Timestamp::now(), since_boot());
    let resumed = saved.map(|saved| {
        let mut timeline = saved.timeline;
        if saved.boot_id.is_empty() || saved.boot_id != boot_id() || saved.uptime > uptime {
            timeline.reboot(timeline.now(saved.uptime), wall, uptime);
        }
        timeline
    });
    *TIMELINE.write() = Some(resumed.unwrap_or_else(|| Timeline::new(wall, uptime)));
}

/// `None` before [`start`].
pub fn save() -> Option<Saved> {
    let timeline = TIMELINE.read().clone()?;
    Some(Saved {
        boot_id: boot_id(),
        uptime: since_boot(),
        timeline,
    })
}

/// Follows the majority of `servers`, and returns how far the time moved. `own` is this server's ID.
pub fn synchronize(own: u64, peers: &[Vote], servers: usize) -> Option<SignedDuration> {
    let mut timeline = TIMELINE.write();
    let (timeline, wall, uptime) = (timeline.as_mut()?, Timestamp::now(), since_boot());
    let reading = Reading::new(timeline, wall, uptime);
    let own = reading.vote(own, reading.cluster, Duration::ZERO);
    Some(agree(timeline, own, peers, servers, uptime))
}

pub fn reading() -> Reading {
    let (wall, uptime) = (Timestamp::now(), since_boot());
    match &*TIMELINE.read() {
        Some(timeline) => Reading::new(timeline, wall, uptime),
        None => Reading::new(&Timeline::new(wall, uptime), wall, uptime),
    }
}

/// The cluster time.
pub fn now() -> Timestamp {
    match &*TIMELINE.read() {
        Some(timeline) => timeline.now(since_boot()),
        None => Timestamp::now(),
    }
}

/// The time that has really passed between two values of [`now`]. If that is ambiguous, the least.
pub fn age(stamp: Timestamp, now: Timestamp) -> Duration {
    known_age(stamp, now).unwrap_or_default()
}

/// As [`age`], but `None` for a future time from another clock.
pub fn known_age(stamp: Timestamp, now: Timestamp) -> Option<Duration> {
    match &*TIMELINE.read() {
        // The time may have stepped back since the caller read it.
        Some(timeline) => timeline.age(stamp, now.min(timeline.now(since_boot()))),
        None => Timeline::new(now, Duration::ZERO).age(stamp, now),
    }
}

/// How far the cluster time has jumped within the last hour, unless that corrected an earlier jump.
pub fn recent_jump() -> Option<SignedDuration> {
    let timeline = TIMELINE.read();
    let timeline = timeline.as_ref()?;
    timeline.recent_jump(timeline.now(since_boot()))
}
